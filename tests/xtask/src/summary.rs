//! Records steps and test results, and prints them together at the end.

use std::io::{BufRead as _, BufReader};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::run::run;

const MESSAGE_CHARS_MAX: usize = 300;

static SUMMARY: Mutex<Summary> = Mutex::new(Summary::EMPTY);

struct Summary {
    steps: Vec<String>,
    /// How many test runs have finished building.
    started: u64,
    passed: u64,
    failed: u64,
    failures: Vec<String>,
    /// The location of each test panic, with the first line of its message. The panics are printed
    /// again at the end, so that they survive if the start of the log is cut off.
    panics: Vec<String>,
    awaits_message: bool,
}

impl Summary {
    const EMPTY: Self = Self {
        steps: Vec::new(),
        started: 0,
        passed: 0,
        failed: 0,
        failures: Vec::new(),
        panics: Vec::new(),
        awaits_message: false,
    };

    /// Parses one output line of nextest or `cargo test`. nextest indents a failed test's output.
    fn parse_output_line(&mut self, line: &str) {
        self.read_panic(line.trim());
        let words: Vec<&str> = line
            .split([' ', ',', ';'])
            .filter(|word| !word.is_empty())
            .collect();
        let count = |what| {
            words
                .windows(2)
                .find(|pair| pair[1] == what)
                .and_then(|pair| pair[0].parse().ok())
        };
        match words[..] {
            ["test", ..] if line.starts_with(' ') => {}
            ["Starting" | "running", ..] => self.started += 1,
            ["Summary", ..] | ["test", "result:", ..] => {
                self.passed += count("passed").unwrap_or(0);
                self.failed += count("failed").unwrap_or(0) + count("timed").unwrap_or(0);
            }
            ["FAIL" | "TIMEOUT" | "SIGABRT" | "SIGSEGV", .., name]
            | ["test", name, .., "FAILED"]
                if !self.failures.iter().any(|known| known == name) =>
            {
                self.failures.push(name.into());
            }
            _ => {}
        }
    }

    fn read_panic(&mut self, line: &str) {
        if std::mem::take(&mut self.awaits_message)
            && let Some(last) = self.panics.last_mut()
        {
            last.push(' ');
            last.extend(line.chars().take(MESSAGE_CHARS_MAX));
        }
        let is_known = self.panics.iter().any(|known| known.starts_with(line));
        if line.starts_with("thread '") && line.contains(" panicked at ") && !is_known {
            self.panics.push(line.into());
            self.awaits_message = true;
        }
    }
}

fn lock_summary() -> MutexGuard<'static, Summary> {
    SUMMARY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs one step under a heading, and records how long it took.
pub fn step(name: &str, work: impl FnOnce() -> bool) -> bool {
    println!("== {name}");
    #[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
    let began = std::time::Instant::now();
    let done = work();
    let result = if done { "ok" } else { "FAILED" };
    let seconds = began.elapsed().as_secs();
    println!("== {name}: {result} after {seconds} s");
    lock_summary()
        .steps
        .push(format!("{result:8}{seconds:5} s  {name}"));
    done
}

pub fn record_skip(name: &str, why: &str) {
    lock_summary()
        .steps
        .push(format!("{:17}{name}: {why}", "skipped"));
}

/// Runs Rust tests, passing their output on and counting them.
pub fn run_tests(mut command: Command) -> bool {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    command
        .stdout(writer.try_clone().expect("a descriptor"))
        .stderr(writer)
        .env("CARGO_TERM_COLOR", "never");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line);
                println!("{line}");
                lock_summary().parse_output_line(&line);
            }
        });
        // Move the command into this call: dropping it closes the pipe, which ends the reader.
        run(&mut { command })
    })
}

pub fn runs_started() -> u64 {
    lock_summary().started
}

pub fn tests_run() -> u64 {
    let summary = lock_summary();
    summary.passed + summary.failed
}

pub fn print(done: bool) {
    let Summary {
        steps,
        passed,
        failed,
        failures,
        panics,
        ..
    } = &*lock_summary();
    if steps.len() < 2 {
        return;
    }
    println!("\n== summary\n{}", steps.join("\n"));
    failures
        .iter()
        .for_each(|name| println!("failed test: {name}"));
    if !failures.is_empty() {
        panics.iter().for_each(|line| println!("{line}"));
    }
    if passed + failed > 0 {
        println!("Rust: {passed} passed, {failed} failed");
    }
    println!("{}", if done { "PASSED" } else { "FAILED" });
}

#[test]
fn summary_counts_each_cargo_test_and_nextest_result_once() {
    let output = "test a::b ... FAILED
test result: FAILED. 3 passed; 1 failed; 2 ignored; 0 measured
        FAIL [   0.1s] (2/9) quorate-cli::blackbox c::d
    thread 'c::d' (7) panicked at c.rs:1:5:
    it is wrong
    test c::d ... FAILED
    thread 'c::d' (7) panicked at c.rs:1:5:
    it is wrong
    test result: FAILED. 0 passed; 1 failed; 0 ignored
     Summary [   1.0s] 9 tests run: 7 passed (1 slow), 1 failed, 1 timed out, 4 skipped
        FAIL [   0.1s] (2/9) quorate-cli::blackbox c::d";
    let mut summary = Summary::EMPTY;
    output
        .lines()
        .for_each(|line| summary.parse_output_line(line));
    assert_eq!((summary.passed, summary.failed), (10, 3));
    assert_eq!(summary.failures, ["a::b", "c::d"]);
    let panic = "thread 'c::d' (7) panicked at c.rs:1:5: it is wrong";
    assert_eq!(summary.panics, [panic]);
}
