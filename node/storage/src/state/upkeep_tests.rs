//! Tests of compaction and scrubbing.

use std::assert_matches;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use quorate_machine::store::Store as _;
use quorate_machine::tables::Table;

use super::tests::{all, open, states};
use super::*;
use crate::log::{Log, LogOptions, Record};
use crate::testing::{counting_on_fatal, id, member, open_log, record, runner, runtime};

const ROW: u8 = Table::Queue as u8;

/// Applies an entry that stores `payload` under `key`, or deletes the key if the payload is empty.
fn apply(log: &Log, state: &State, key: &[u8], payload: &[u8]) {
    let index = log.last().map_or(0, |id| id.index + 1);
    let payload = Bytes::copy_from_slice(payload);
    log.append(
        vec![Record {
            payload: payload.clone(),
            ..record(1, index, 0)
        }],
        Box::new(drop),
    )
    .unwrap();
    let mut writer = state.write_entry(index, &payload);
    if payload.is_empty() {
        writer.delete(key)
    } else {
        writer.put(key, payload)
    }
    .unwrap();
    writer.commit(id(1, index), None).unwrap();
}

#[test]
fn compaction_releases_free_pages_and_preserves_data() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let log = open_log(&dir, 0, true);
        let state = open(&dir, &log, true, 1 << 30);
        apply(&log, &state, &[Table::Body as u8, 1], &[7; 50_000]);
        (0..200).for_each(|n| apply(&log, &state, &[ROW, n], &vec![n; 100_000]));
        state.flush().await.unwrap();
        (50..200).for_each(|n| apply(&log, &state, &[ROW, n], b""));
        let rows = all(&state.read());
        let before = state.file_bytes();
        let mut snapshot = state.snapshot().await.unwrap();
        state.compact().await.unwrap();
        assert!(
            state.file_bytes() < before / 3,
            "{} of {before}",
            state.file_bytes()
        );
        assert_eq!(states(tmp.path()), ["state-0.1"]);
        assert!(all(&state.read()) == rows);
        assert!(
            snapshot.next_chunk().unwrap().is_some(),
            "whoever reads the old file goes on"
        );
        drop(snapshot);
        let applied = state.applied();
        state.close().await.unwrap();
        let state = open(&dir, &log, true, 1 << 30);
        assert!(all(&state.read()) == rows);
        assert_eq!(
            (state.applied(), state.needed_from(), state.bytes_in_log()),
            (applied, 0, 50_000)
        );
    });
}

#[test]
fn compaction_does_not_use_reserved_space() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let options = LogOptions {
            reserve_bytes: 1 << 50,
            ..LogOptions::default()
        };
        let log = Log::open(&dir, 0, options, &runner(true)).unwrap();
        let state = open(&dir, &log, true, 1 << 20);
        assert_matches!(state.compact().await, Err(Error::NotCompacted { .. }));
        assert_eq!(states(tmp.path()), ["state-0"]);
    });
}

async fn scrub(state: &State) -> Result<u64, Error> {
    let mut so_far = Scrub::default();
    while !so_far.is_done() {
        so_far = state.scrub(so_far).await?;
    }
    Ok(so_far.bytes)
}

/// Corrupts the first occurrence of `bytes` in each file of the directory.
fn corrupt_files(dir: &Path, bytes: &[u8]) {
    for path in std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        let content = std::fs::read(&path).unwrap_or_default();
        if let Some(at) = content.windows(bytes.len()).position(|here| here == bytes) {
            std::fs::File::options()
                .write(true)
                .open(path)
                .unwrap()
                .write_all_at(b"?", at as u64)
                .unwrap();
        }
    }
}

#[test]
fn scrub_finds_corruption_in_unread_data() {
    for (part, named) in [("log", "30"), ("state-0", "the record ")] {
        runtime().block_on(async {
            let tmp = tempfile::tempdir().unwrap();
            let dir = member(tmp.path());
            let log = open_log(&dir, 0, true);
            let (on_fatal, ended) = counting_on_fatal();
            let options = StateOptions {
                on_fatal,
                ..StateOptions::default()
            };
            let state = State::open(&dir, &log, options, &runner(true)).unwrap();
            (0..30).for_each(|n| apply(&log, &state, &[ROW, n], &vec![n; 100_000]));
            apply(&log, &state, &[ROW, 30], b"the last of all");
            state.flush().await.unwrap();
            assert_eq!(
                scrub(&state).await.unwrap() / 100_000,
                60,
                "each value in the log and in its row"
            );
            corrupt_files(&tmp.path().join(part), b"the last of all");
            let found = scrub(&state).await.unwrap_err();
            assert_matches!(&found, Error::Corrupt { place, .. } if place.contains(named),
                "{found}");
            assert_eq!(ended.load(Ordering::SeqCst), 1);
            assert!(DataDir::damage(tmp.path()).is_some());
        });
    }
}
