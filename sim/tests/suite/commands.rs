//! Tests the `quorate-sim` command: that it is deterministic, validates its arguments, passes the
//! scenarios in `regressions.txt`, and runs the examples in the documentation.

use std::assert_matches;
use std::path::{Path, PathBuf};

use libtest_mimic::Trial;

use crate::child::{listed, run, sim, sim_ok, slow_test, test, text};

pub fn tests() -> Vec<Trial> {
    let mut tests = vec![
        test("determinism::short", || {
            sim_ok("meta --seeds 100..103 --seconds 5")
        }),
        slow_test(
            "determinism::same_seed_gives_identical_output_in_long_simulations",
            || sim_ok("meta --seeds 0..10"),
        ),
        // With 20 or more seeds, a sweep also fails if one of its checks never examined anything.
        slow_test("sweep::twenty_seeds_pass_and_exercise_every_check", || {
            sim_ok("sweep --seeds 0..20 --seconds 30")
        }),
        test(
            "commands::a_wrong_command_line_is_refused",
            a_wrong_command_line_is_refused,
        ),
        test(
            "commands::plan_can_be_printed_and_faults_omitted",
            plan_can_be_printed_and_faults_omitted,
        ),
        test(
            "commands::failing_seed_is_minimised",
            failing_seed_is_minimised,
        ),
        slow_test(
            "commands::the_documented_commands_work",
            the_documented_commands_work,
        ),
    ];
    for line in listed(include_str!("../../regressions.txt")) {
        let name = line[0];
        let args = format!(
            "--seconds {} --profile plain {}",
            line[1],
            line[2..].join(" ")
        );
        let one = format!("run --seed 0 {args}");
        let more = format!("sweep --seeds 1..6 --jobs 1 {args}");
        tests.push(test(format!("regressions::{name}"), move || sim_ok(&one)));
        tests.push(slow_test(
            format!("regressions::{name}_scenario_passes_with_more_seeds"),
            move || sim_ok(&more),
        ));
    }
    // The seed decides whether a run uses exchanges and whether it runs an upgrade. Six consecutive
    // seeds cover every combination.
    for seed in 0..6 {
        let args = format!("run --seed {seed} --seconds 20");
        tests.push(test(
            format!("sweep::random_simulation_passes_with_seed_{seed}"),
            move || sim_ok(&args),
        ));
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
        "run --seed 1 --profile plain faults=no-such-fault",
        "run --seed 1 --profile faults=crash",
        "mutants --bugs no-such-bug",
    ] {
        let output = sim(args);
        assert_eq!(output.status.code(), Some(2), "{args}: {}", text(&output));
    }
}

fn plan_can_be_printed_and_faults_omitted() {
    let faults = |plan: &str| {
        plan.lines()
            .filter(|line| line.contains(" to ") && line.contains(": "))
            .count()
    };
    let whole = sim_ok("run --seed 3 --plan --profile plain faults=crash");
    assert_eq!(
        whole,
        sim_ok("run --seed 3 --plan --profile plain faults=crash")
    );
    assert_eq!(
        faults(&sim_ok(
            "run --seed 3 --plan --without 0,1 --profile plain faults=crash"
        )) + 2,
        faults(&whole),
        "{whole}"
    );
}

fn failing_seed_is_minimised() {
    let output = sim(
        "minimise --seed 0 --seconds 5 --plant nondeterministic-apply --profile plain faults=clock",
    );
    assert_matches!(output.status.code(), Some(10..=12), "{}", text(&output));
    assert!(
        text(&output).contains("faults are needed"),
        "{}",
        text(&output)
    );
}

/// The program and arguments of a documented command; `None` for other lines.
fn parse_documented_command(line: &str) -> Option<(PathBuf, &str)> {
    let sim = Path::new(env!("CARGO_BIN_EXE_quorate-sim"));
    if let Some(args) = ["target/debug/quorate-sim ", "cargo sim "]
        .iter()
        .find_map(|p| line.strip_prefix(p))
    {
        return Some((sim.into(), args));
    }
    let (name, args) = line
        .strip_prefix("cargo run --manifest-path sim/Cargo.toml --example ")?
        .split_once(" -- ")?;
    Some((sim.with_file_name("examples").join(name), args))
}

fn the_documented_commands_work() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/simulation.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let commands: Vec<_> = page.lines().filter_map(parse_documented_command).collect();
    assert!(commands.len() >= 11, "{commands:?}");
    for (program, args) in commands {
        let output = run(&program, args);
        let wanted = i32::from(args.starts_with("broken"));
        assert_eq!(
            output.status.code(),
            Some(wanted),
            "{args}: {}",
            text(&output)
        );
    }
}
