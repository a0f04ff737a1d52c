//! Replays the seed and regression inputs of the fuzz targets in `tests/fuzz`.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use quorate_machine::command::{Batch, Command, Op, Tick};
use quorate_machine::{ApplyError, MemoryStore, apply, check};

fn corpus_inputs(target: &str) -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/fuzz/corpus")
        .join(target);
    let files = fs::read_dir(dir)
        .expect("the inputs")
        .map(|file| file.expect("a file").path());
    // Inputs that the fuzzer generated are named by a hash, and are not checked in.
    let kept = files.filter(|file| file.file_name().is_some_and(|name| name.len() < 40));
    kept.map(|file| fs::read(file).expect("an input")).collect()
}

#[test]
fn fuzz_corpus_entries_preserve_invariants() {
    let mut entries = corpus_inputs("entry");
    entries.sort();
    assert!(!entries.is_empty());
    for entry in entries {
        let mut store = MemoryStore::new();
        match apply(&mut store, &Bytes::from(entry)) {
            Ok(_) => check::check(&store).expect("the state is sound"),
            Err(ApplyError::Unreadable(_)) => assert!(store.is_empty()),
            Err(ApplyError::Store(error)) => panic!("memory works: {error}"),
        }
    }
}

/// The fuzz input `held-by-nobody` is a regression test for a tick that looped forever on one row.
#[test]
fn applying_a_log_entry_to_corrupt_snapshots_from_the_fuzz_corpus_does_not_panic() {
    let inputs = corpus_inputs("snapshot");
    assert!(inputs.len() > 1);
    for input in inputs {
        let mut rest = &input[..];
        let mut rows = Vec::new();
        let mut part = || {
            let (length, after) = rest.split_first()?;
            let (part, after) = after.split_at_checked((*length).into())?;
            rest = after;
            Some(part.to_vec())
        };
        while let Some(row) = part().and_then(|key| Some((key, Bytes::from(part()?)))) {
            rows.push(row);
        }
        let mut store: MemoryStore = rows
            .into_iter()
            .filter(|(key, _)| !key.is_empty())
            .collect();
        let tick = Batch::new(9, vec![Command::from(Op::Tick(Tick {}))]);
        drop(apply(&mut store, &tick.encode()));
    }
}
