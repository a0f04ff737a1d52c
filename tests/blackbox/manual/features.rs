//! Runs the commands in `docs/features.md` and checks their documented output.

use std::fs;

use crate::harness::Cluster;
use crate::harness::pages::{command_blocks, create_bin_dir};
use crate::harness::root;

const PAGE: &str = "docs/features.md";

#[test]
fn feature_examples_print_their_documented_output() {
    let page = fs::read_to_string(root().join(PAGE)).expect(PAGE);
    let blocks = command_blocks(&page);
    assert!(
        blocks.len() >= 10 && blocks.iter().all(|block| !block.prints.is_empty()),
        "blocks that print"
    );
    let cluster = Cluster::start(3, &[]);
    let bin = create_bin_dir(cluster.dir());
    let wrong: Vec<String> = blocks
        .iter()
        .filter_map(|block| block.run(PAGE, &cluster.endpoints(), &bin))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn feature_table_references_existing_tests() {
    let page = fs::read_to_string(root().join("docs/internals/invariants.md")).expect("the page");
    let (_, table) = page
        .split_once("| Feature | Test |\n|---|---|\n")
        .expect("the table");
    let rows: Vec<&str> = table
        .lines()
        .take_while(|line| line.starts_with('|'))
        .collect();
    assert!(rows.len() >= 50, "{} rows", rows.len());
    let is_run = |row: &str| {
        let quoted: Vec<String> = row
            .split('`')
            .skip(1)
            .step_by(2)
            .map(|one| one.replace("\\|", "|"))
            .collect();
        match &quoted[..] {
            [file, name] => {
                let source = fs::read_to_string(root().join(file)).unwrap_or_default();
                let test = source.split_once(&format!("fn {name}("));
                test.is_some_and(|(before, _)| {
                    // The simulator's tests are listed by hand, without an attribute.
                    let attributes = before.rsplit("\n\n").next().unwrap_or_default();
                    file.starts_with("sim/tests/") || attributes.contains("test]")
                })
            }
            _ => false,
        }
    };
    let missing: Vec<&str> = rows.into_iter().filter(|row| !is_run(row)).collect();
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
