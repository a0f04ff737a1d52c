//! The `quorate-sim` command: determinism, regression seeds, its arguments and its documented uses.

use std::path::{Path, PathBuf};
use std::process::Command;

use libtest_mimic::Trial;

use crate::child::{listed, sim, sim_ok, slow_test, test, text};

pub fn tests() -> Vec<Trial> {
    let mut tests = vec![
        test("determinism::short", || sim_ok("meta --seeds 100..103 --seconds 5")),
        slow_test("determinism::long", || sim_ok("meta --seeds 0..10")),
        // With 20 seeds, a sweep also fails if a check never had any input.
        slow_test("sweep::every_check_has_input", || sim_ok("sweep --seeds 0..20 --seconds 30")),
        test("commands::a_wrong_command_line_is_refused", a_wrong_command_line_is_refused),
        test("commands::a_plan_can_be_read_and_left_out_in_part", a_plan_can_be_read_and_left_out_in_part),
        test("commands::a_failing_seed_is_made_smaller", a_failing_seed_is_made_smaller),
        slow_test("commands::the_documented_commands_work", the_documented_commands_work),
    ];
    let seeds: Vec<_> = listed(include_str!("../../regressions.txt")).collect();
    assert!(seeds.len() >= 5, "{seeds:?}");
    for (nth, line) in seeds.into_iter().enumerate() {
        let args = format!("run --seed {} --seconds {}", line[0], line[1]);
        let (name, run) = (format!("regressions::seed_{}", line[0]), move || sim_ok(&args));
        // CI has time for a third of them.
        tests.push(if nth % 3 == 0 { test(name, run) } else { slow_test(name, run) });
    }
    tests
}

fn a_wrong_command_line_is_refused() {
    for args in [
        "run",
        "run --seed x",
        "run --seed 1 --plant no-such-bug",
        "sweep --seeds 5..5",
        "meta",
        "mutants --bugs no-such-bug",
    ] {
        let output = sim(args);
        assert_eq!(output.status.code(), Some(2), "{args}: {}", text(&output));
    }
}

fn a_plan_can_be_read_and_left_out_in_part() {
    let faults =
        |plan: &str| plan.lines().filter(|line| line.contains(" to ") && line.contains(": ")).count();
    let whole = sim_ok("run --seed 3 --plan");
    assert_eq!(whole, sim_ok("run --seed 3 --plan"));
    assert_eq!(faults(&sim_ok("run --seed 3 --plan --without 0,1")) + 2, faults(&whole), "{whole}");
}

fn a_failing_seed_is_made_smaller() {
    let output = sim("minimise --seed 0 --seconds 20 --plant token-reused");
    assert!(matches!(output.status.code(), Some(10..=12)), "{}", text(&output));
    assert!(text(&output).contains("faults are needed"), "{}", text(&output));
}

/// The program and arguments of a documented command; `None` for other lines.
fn documented(line: &str) -> Option<(PathBuf, &str)> {
    let sim = Path::new(env!("CARGO_BIN_EXE_quorate-sim"));
    if let Some(args) = ["target/debug/quorate-sim ", "cargo sim "].iter().find_map(|p| line.strip_prefix(p))
    {
        return Some((sim.into(), args));
    }
    let (name, args) =
        line.strip_prefix("cargo run --manifest-path sim/Cargo.toml --example ")?.split_once(" -- ")?;
    Some((sim.with_file_name("examples").join(name), args))
}

fn the_documented_commands_work() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/simulation.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let commands: Vec<_> = page.lines().filter_map(documented).collect();
    assert!(commands.len() >= 11, "{commands:?}");
    for (program, args) in commands {
        let output = Command::new(program).args(args.split(' ')).output().expect("it runs");
        let wanted = i32::from(args.starts_with("broken"));
        assert_eq!(output.status.code(), Some(wanted), "{args}: {}", text(&output));
    }
}
