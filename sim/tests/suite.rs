//! The `quorate-sim` command, as it is used: seeds repeat themselves, many seeds are clean, deliberate bugs
//! are caught.

mod abreast;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use abreast::abreast;

fn quorate_sim(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate-sim")).args(args).output().expect("quorate-sim runs")
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Examples are built beside the tests.
fn example(name: &str) -> PathBuf {
    let exe = std::env::current_exe().expect("a test has a path");
    exe.parent().and_then(Path::parent).expect("target/debug").join("examples").join(name)
}

#[test]
fn seeds_repeat_themselves_byte_for_byte() {
    let output = quorate_sim(&["meta", "--seeds", "100..103", "--seconds", "5"]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn seeds_that_found_something_stay_clean() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions.txt");
    let text_of = std::fs::read_to_string(file).expect("the list");
    let lines: Vec<&str> = text_of.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(lines.len() >= 5, "{lines:?}");
    abreast(&lines, |line| {
        let parts: Vec<&str> = line.splitn(3, ' ').collect();
        let [seed, seconds, what] = parts[..] else { panic!("seed seconds what: {line}") };
        let output = quorate_sim(&["run", "--seed", seed, "--seconds", seconds]);
        assert!(output.status.success(), "seed {seed}, once {what}: {}", text(&output));
    });
}

#[test]
fn a_wrong_command_line_is_refused() {
    for args in [
        &["run"][..],
        &["run", "--seed", "x"],
        &["run", "--seed", "1", "--plant", "no-such-bug"],
        &["sweep", "--seeds", "5..5"],
        &["meta"],
        &["mutants", "--bugs", "no-such-bug"],
    ] {
        let output = quorate_sim(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {}", text(&output));
    }
}

#[test]
fn a_plan_can_be_read_and_left_out_in_part() {
    let plan = |more: &[&str]| text(&quorate_sim(&[&["run", "--seed", "3", "--plan"], more].concat()));
    let faults =
        |plan: &str| plan.lines().filter(|line| line.contains(" to ") && line.contains(": ")).count();
    let whole = plan(&[]);
    assert_eq!(whole, plan(&[]));
    assert_eq!(faults(&plan(&["--without", "0,1"])) + 2, faults(&whole), "{whole}");
}

#[test]
fn a_failing_seed_is_made_smaller() {
    let args = ["minimise", "--seed", "0", "--seconds", "20", "--plant", "token-reused"];
    let output = quorate_sim(&args);
    assert!(matches!(output.status.code(), Some(10..=12)), "{}", text(&output));
    assert!(text(&output).contains("faults are needed"), "{}", text(&output));
}

/// The program of a documented command, and what is given to it; nothing for other lines.
fn documented(line: &str) -> Option<(PathBuf, &str)> {
    let sim = || PathBuf::from(env!("CARGO_BIN_EXE_quorate-sim"));
    for prefix in ["target/debug/quorate-sim ", "cargo sim "] {
        if let Some(args) = line.strip_prefix(prefix) {
            return Some((sim(), args));
        }
    }
    let (name, args) =
        line.strip_prefix("cargo run --manifest-path sim/Cargo.toml --example ")?.split_once(" -- ")?;
    Some((example(name), args))
}

/// Every command of the documents, as written, with the programs that are built already. Among them is the
/// sweep over many seeds.
#[test]
fn the_documented_commands_work() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the root");
    let read = |document: &str| std::fs::read_to_string(root.join(document)).expect("the document");
    let documents = ["docs/simulation.md", "README.md"].map(read).concat();
    let commands: Vec<_> = documents.lines().filter_map(documented).collect();
    assert!(commands.len() >= 11, "{commands:?}");
    abreast(&commands, |(program, args)| {
        let output = Command::new(program).args(args.split(' ')).output().expect("it runs");
        let wanted = i32::from(args.starts_with("broken"));
        assert_eq!(output.status.code(), Some(wanted), "{args}: {}", text(&output));
    });
}

/// A harness that finds nothing in a broken product finds nothing at all. One seed that is known to catch
/// each bug would be worth little after the next change, so each has the same few to be caught in.
#[test]
fn deliberate_bugs_are_caught() {
    let bugs =
        "ack-before-sync,dedup-ignored,two-holders,token-reused,half-a-flush,client-forgets-unanswered";
    let output = quorate_sim(&["mutants", "--bugs", bugs, "--seeds", "0..20", "--seconds", "20", "--first"]);
    assert!(output.status.success(), "{}", text(&output));
    assert_eq!(text(&output).lines().count(), 2 + bugs.split(',').count(), "{}", text(&output));
}

#[test]
fn drills_are_clean_and_catch_their_bugs() {
    let drills = [
        ("restore", &["backup-of-flushed", "half-restore-starts", "lost-numbers-reused"][..]),
        ("recover", &["lost-numbers-reused"]),
        ("founder", &["member-says-new"]),
        ("compact", &["compaction-forgets-log", "compaction-without-sync"]),
        ("drain", &["drain-ignored"]),
        ("relocate", &["new-address-ignored"]),
        ("upgrade", &["raised-too-early"]),
        ("clock", &["own-clock-believed"]),
        ("snapshot", &["snapshot-begins-again"]),
    ];
    abreast(&drills, |(drill, bugs)| {
        let mut uncaught = bugs.to_vec();
        for seed in ["0", "1", "2", "3"] {
            let run = |more: &[&str]| quorate_sim(&[&["drill", drill, "--seed", seed], more].concat());
            let output = run(&[]);
            assert!(output.status.success(), "{drill}, seed {seed}: {}", text(&output));
            uncaught.retain(|bug| matches!(run(&["--plant", bug]).status.code(), Some(0 | 2)));
            if uncaught.is_empty() {
                return;
            }
        }
        panic!("{drill} does not catch {uncaught:?}");
    });
}
