//! Compares what the product offers with the lists of released names in this folder.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Fails if a line of `tests/released/NAME.txt` is missing from `found`. Additions pass, and
/// `QUORATE_GOLDEN=write` records them. Lines are never removed.
pub fn assert_kept(name: &str, found: impl IntoIterator<Item = String>) {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let root = folders.find(|folder| folder.join("tests/released").is_dir());
    let path = root
        .expect("the repository")
        .join(format!("tests/released/{name}.txt"));
    let found = BTreeSet::from_iter(found);
    let released = fs::read_to_string(&path).expect("the list is there");
    let gone: Vec<&str> = released
        .lines()
        .filter(|line| !found.contains(*line))
        .collect();
    assert!(
        gone.is_empty(),
        "released programs depend on these; keep them, or add an alias: {gone:#?}"
    );
    if std::env::var("QUORATE_GOLDEN").as_deref() == Ok("write") {
        let lines: String = found.into_iter().map(|line| line + "\n").collect();
        fs::write(&path, lines).expect("the list can be written");
    }
}
