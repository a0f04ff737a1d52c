//! Tests the Helm chart's rendering and validation. `tests/kubernetes` deploys it.

mod access;
mod alerts;
mod amqp;
mod hooks;
mod image;
mod kafka;
mod lookup;
mod matrix;
mod monitoring;
mod nodes;
mod object_rules;
mod pages;
mod promql;
mod promql_cases;
mod readme;
mod refusals;
mod relays;
mod scaling;

use std::path::PathBuf;

use chart::root;

/// The example values files. They are in `ci/`, where third-party tools look for them too.
fn examples() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root().join("helm/quorate/ci")).expect("the examples");
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    files.sort();
    assert!(files.len() >= 8, "the examples are found: {files:?}");
    files
}
