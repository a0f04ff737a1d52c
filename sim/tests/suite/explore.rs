//! Tests the API with which users simulate their own applications: the search for a failing seed,
//! and the template project.

use std::path::Path;
use std::process::{Command, ExitCode, Output};
use std::time::Duration;

use libtest_mimic::Trial;
use quorate_sim::{Explorer, Failure};

use crate::child::{scenario_output, slow_test, test, text};

pub fn tests() -> Vec<Trial> {
    vec![
        test("explore::seed_that_prints_a_megabyte_does_not_hang", || {
            let output = text(&scenario_output("explore loud"));
            assert!(output.contains("seed 1 fails: check: too loud"), "{output}");
            assert!(output.lines().count() < 200);
        }),
        test("explore::seed_that_blocks_is_killed_at_its_timeout", || {
            let output = scenario_output("explore blocked");
            assert!(
                text(&output).contains("seed 1 fails: it did not end within"),
                "{}",
                text(&output)
            );
            assert_eq!(output.status.code(), Some(1));
        }),
        test(
            "explore::template_project_finds_its_double_charge_bug_and_passes_when_fixed",
            || {
                let program = Path::new(env!("CARGO_BIN_EXE_quorate-sim"))
                    .with_file_name("examples/template");
                finds_the_bug_and_passes_when_fixed(|| Command::new(&program));
            },
        ),
        slow_test(
            "explore::template_works_outside_the_checkout_as_the_guide_says",
            check_template_in_empty_directory,
        ),
    ]
}

/// Runs a search over two seeds, the second of which fails in the way that `case` selects.
pub fn run(case: &str) -> ExitCode {
    let timeout = Duration::from_secs(if case == "blocked" { 5 } else { 120 });
    Explorer::new(0..2)
        .timeout(timeout)
        .run(|seed| match (seed, case) {
            (0, _) => Ok(()),
            (_, "loud") => {
                (0..20_000).for_each(|line| println!("{line:50}"));
                Err(Failure::Program {
                    name: "check".into(),
                    error: "too loud".into(),
                })
            }
            _ => loop {
                std::thread::park();
            },
        })
}

fn finds_the_bug_and_passes_when_fixed(program: impl Fn() -> Command) {
    let run = |command: &mut Command| -> Output { command.output().expect("it runs") };
    let found = run(&mut program());
    let output = String::from_utf8_lossy(&found.stdout).into_owned();
    assert!(
        output.contains("\n1 of ") && output.contains("must be charged once"),
        "{}",
        text(&found)
    );
    assert_eq!(
        output.matches("cashier: killed at the crash point").count(),
        1,
        "{output}"
    );

    let (_, variables) = output
        .trim_end()
        .rsplit_once("see it again: ")
        .expect("how to repeat it");
    let again = run(program().envs(variables.split(' ').filter_map(|word| word.split_once('='))));
    let history = String::from_utf8_lossy(&again.stdout);
    assert!(
        !again.status.success() && history.lines().all(|line| output.contains(line)),
        "{history}"
    );

    let fixed = run(program().arg("fixed"));
    assert!(text(&fixed).contains("10 seeds passed"), "{}", text(&fixed));
}

fn check_template_in_empty_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let guide = std::fs::read_to_string(format!("{root}/docs/chaos.md")).expect("the guide");
    let mut blocks = guide
        .split("```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let script = blocks
        .find(|block| block.contains("sim/template"))
        .expect("the template's commands");
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", &script.replace("DIR", root)])
        .current_dir(dir.path())
        .env_remove("CARGO_TARGET_DIR");
    let output = text(&shell.output().expect("a shell"));
    assert!(output.contains("must be charged once"), "{output}");
    finds_the_bug_and_passes_when_fixed(|| {
        Command::new(dir.path().join("my-simulation/target/debug/my-simulation"))
    });
}
