//! Checks compatibility with earlier releases: the client's API, metric names, and the golden files
//! of each format version.

#[path = "../../../released/check.rs"]
mod check;

use std::fs;

use super::client_api;
use crate::run::root;

#[test]
fn client_api_keeps_every_public_item_from_earlier_releases() {
    check::assert_kept(
        "client-api",
        client_api::list_public_api(&root().join("client/src")),
    );
}

/// Reading `docs/metrics.md` is enough, because a black-box test checks that page against the
/// metrics that a node serves.
#[test]
fn every_metric_and_label_from_earlier_releases_is_still_documented() {
    let page = fs::read_to_string(root().join("docs/metrics.md")).expect("the page");
    let rows = page
        .lines()
        .filter(|line| line.starts_with("| `quorate_"))
        .map(|row| row.replace('`', ""));
    let lines = rows.flat_map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let labels = cells[3].split(", ").filter(|label| !label.is_empty());
        labels
            .chain([cells[2]])
            .map(|what| format!("{} {what}", cells[1]))
            .collect::<Vec<_>>()
    });
    check::assert_kept("metrics", lines);
}

#[test]
fn the_golden_files_of_released_formats_are_unchanged() {
    let lines = ["node/machine/tests/golden", "tests/blackbox/golden"]
        .into_iter()
        .flat_map(|folder| {
            fs::read_dir(root().join(folder))
                .expect("the folder")
                .map(move |file| {
                    let file = file.expect("a file");
                    let fnv = |hash: u64, byte: u8| {
                        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
                    };
                    let hash = fs::read(file.path())
                        .expect("its bytes")
                        .into_iter()
                        .fold(0xcbf2_9ce4_8422_2325, fnv);
                    format!("{folder}/{} {hash:016x}", file.file_name().display())
                })
        });
    check::assert_kept("files", lines);
}
