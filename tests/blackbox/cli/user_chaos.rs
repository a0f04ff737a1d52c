//! Tests `quorate chaos`, with shell scripts as its workers and checks. `tests/chaos/` has workers
//! in other languages.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal, test_kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Command, QUORATE, poll_until, s};

const SETUP: &str = "$Q queue create orders --max-length 100";
/// A worker that records each order before acknowledging it. The `timeout` command puts the worker
/// in a different process group from its shell.
const WORKER: &str = r#"timeout 600 $Q receive orders >> "$QUORATE_CHAOS_DIR/charged"; exit"#;
/// Publishes four orders, and waits until they are acknowledged.
const WORK: &str = r#"set -e
for n in 1 2 3 4; do until $Q publish orders "<b>order-$n" --id $n; do sleep 0.2; done; sleep 0.3; done
until $Q stat orders -o json | grep -q '"length":0'; do sleep 0.1; done
charged() { grep -o 'order-[0-9]' "$QUORATE_CHAOS_DIR/charged"; }
"#;

fn chaos_command(dir: &TempDir, args: &[&str]) -> Command {
    let command = Command::new("http://127.0.0.1:1", &[&["chaos"], args].concat());
    command
        .env("Q", Path::new(QUORATE))
        .current_dir(dir.path())
        .timeout(s(300))
}

fn chaos_with_orders(dir: &TempDir, flags: &[&str], verdict: &str) -> Command {
    let check = format!("{WORK}{verdict}");
    chaos_command(
        dir,
        &[
            flags,
            &[
                "--setup", SETUP, "--worker", WORKER, "--", "sh", "-c", &check,
            ],
        ]
        .concat(),
    )
}

fn temp_directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

#[test]
fn chaos_run_minimises_a_double_charge_bug_to_a_single_injected_fault() {
    let dir = temp_directory();
    let once = r#"[ "$(charged | wc -l)" = 4 ] || exit 42"#;
    let run = chaos_with_orders(&dir, &["--only", "kill-before-ack"], once).run();
    assert_eq!(run.code, 42, "{}", run.stderr);
    let at = |text| {
        run.stdout
            .find(text)
            .unwrap_or_else(|| panic!("no {text:?} in {}", run.stdout))
    };
    assert!(at("published") < at("delivered to"));
    assert!(
        at("delivered to") < at("FAULT: workers killed just before")
            && at("FAULT") < at("delivered again")
    );

    let file =
        |name| fs::read_to_string(dir.path().join("quorate-chaos").join(name)).expect("a report");
    assert!(
        file("report.html").contains("&lt;b&gt;order-") && !file("report.html").contains("<b>")
    );
    let report: Value = serde_json::from_str(&file("report.json")).expect("JSON");
    let keys = "affected command events_omitted exited faults output passed seed status timed_out timeline";
    assert!(
        keys.split(' ').all(|key| report.get(key).is_some()),
        "{report}"
    );
    assert_eq!(
        report["faults"].as_array().map(Vec::len),
        Some(1),
        "{report}"
    );
    let again = report["command"]
        .as_str()
        .expect("a command")
        .replacen("quorate", "$Q", 1);
    let again = Command::of("sh", "", &["-c", &again])
        .env("Q", Path::new(QUORATE))
        .current_dir(dir.path());
    assert_eq!(again.timeout(s(300)).run().code, 42);
}

#[test]
fn idempotent_worker_passes_under_every_kind_of_injected_fault() {
    let dir = temp_directory();
    for kind in [
        "kill-before-ack",
        "kill-after-ack",
        "lose-response",
        "pause-worker",
        "kill-leader",
        "isolate-leader",
        "fill-queue",
    ] {
        let flags = ["--faults", &format!("{kind}@2:500ms"), "-o", "json"];
        let run = chaos_with_orders(&dir, &flags, r#"[ "$(charged | sort -u | wc -l)" = 4 ]"#)
            .run()
            .ok();
        let summary: Value = serde_json::from_str(&run.stdout).expect("JSON");
        assert_eq!(summary["faults_injected"], 1, "{kind}: {}", run.stderr);
    }
}

#[test]
fn injected_kill_fault_terminates_a_worker_in_another_process_group() {
    let dir = temp_directory();
    let worker = "setsid -w sh -c 'echo $$ >> pids; exec $Q receive orders'; exit";
    let verdict = r#"until [ "$(wc -l < pids)" = 2 ]; do sleep 0.1; done
        ! grep -qs 'State:.[RST]' "/proc/$(head -n 1 pids)/status""#;
    let check = format!("{WORK}{verdict}");
    chaos_command(
        &dir,
        &[
            "--faults",
            "kill-after-ack:0",
            "--setup",
            SETUP,
            "--worker",
            worker,
            "--",
            "sh",
            "-c",
            &check,
        ],
    )
    .run()
    .ok();
}

#[test]
fn broken_setup_worker_or_check_command_is_reported_with_its_cause() {
    let dir = temp_directory();
    for (args, code, phrase) in [
        (
            &["--worker", "no-such-worker", "--", "sleep", "100"][..],
            2,
            "no-such-worker",
        ),
        (
            &["--worker", "echo typo; exit 1", "--", "sleep", "100"],
            2,
            "keeps exiting with status 1",
        ),
        (&["--", "sleep 1"], 127, "without quotes"),
        (&["--", "no-such-check"], 127, "no-such-check"),
        (
            &["--setup", "echo no database; exit 1", "--", "true"],
            2,
            "no database",
        ),
        (
            &["--timeout", "1s", "--", "sleep", "100"],
            3,
            "timed out without any fault",
        ),
        (
            &["--worker", "sleep 100", "--", "true"],
            0,
            "nothing was tested",
        ),
    ] {
        let run = chaos_command(&dir, args).run();
        assert!(
            run.code == code && run.stderr.contains(phrase),
            "{args:?}: {} {}",
            run.code,
            run.stderr
        );
    }
}

#[test]
fn interrupted_or_killed_chaos_run_leaves_no_process_or_directory_behind() {
    for signal in [Signal::INT, Signal::KILL] {
        let dir = temp_directory();
        let worker = "(setsid sleep 600 & echo $! $$ > tmp); mv tmp pids; exec sleep 600";
        let command = chaos_command(&dir, &["--worker", worker, "--", "sleep", "600"]);
        let running = command.env("TMPDIR", dir.path()).start();
        let pids = poll_until("the worker starts", s(60), || {
            fs::read_to_string(dir.path().join("pids")).ok()
        });
        running.signal(signal);
        running.wait();
        let files = || fs::read_dir(dir.path()).expect("a directory").count();
        poll_until("the run's directory is deleted", s(30), || {
            (files() == 1).then_some(())
        });
        for pid in pids.split_whitespace() {
            let is_zombie = || {
                fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|it| it.contains(") Z"))
            };
            let id = pid
                .parse()
                .ok()
                .and_then(Pid::from_raw)
                .expect("a process id");
            poll_until("the process ends", s(30), || {
                (test_kill_process(id).is_err() || is_zombie()).then_some(())
            });
        }
    }
}

#[test]
fn test_cluster_command_answers_each_input_line_and_exits_at_eof() {
    let input = b"\xef\xbb\xbfleader\r\nadvance 24h\npartition n9\nexplode\nkill-leader";
    let run = Command::new("", &["test-cluster"]).stdin(input).run().ok();
    let lines: Vec<Value> = run
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    for (line, key) in lines
        .iter()
        .zip(["amqp_url", "node", "now_ms", "error", "error", "node"])
    {
        assert!(line.get(key).is_some(), "no {key} in {line}");
    }
    assert_eq!(lines.len(), 6);
}
