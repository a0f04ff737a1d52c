//! Checks the example program's output against its README.
#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::process::Command;

use quorate_testing::TestCluster;

/// Splits into lines without digits, since the date changes every day.
fn lines_without_digits(text: &str) -> Vec<String> {
    text.lines()
        .map(|line| line.replace(|c: char| c.is_ascii_digit(), ""))
        .collect()
}

#[tokio::test]
async fn example_output_matches_the_readme() {
    let cluster = TestCluster::start().await;
    let mut tour = Command::new(env!("CARGO_BIN_EXE_quorate-workflow"));
    let done = tour
        .env("QUORATE_ENDPOINT", cluster.endpoints().join(","))
        .output()
        .unwrap();
    let shown = String::from_utf8(done.stdout).unwrap();
    let errors = String::from_utf8(done.stderr).unwrap();
    assert!(done.status.success(), "{shown}{errors}");
    let (_, after) = include_str!("../../README.md")
        .split_once("```text\n")
        .unwrap();
    assert_eq!(
        lines_without_digits(&shown),
        lines_without_digits(after.split_once("```").unwrap().0)
    );
}
