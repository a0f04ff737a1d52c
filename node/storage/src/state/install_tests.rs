//! Tests of snapshot installation: the state at each step, and the cleanup afterwards.

use std::assert_matches;
use std::fs;
use std::path::Path;

use bytes::Bytes;

use super::tests::{Rows, all, open, put, states, transfer};
use super::*;
use crate::log::{Log, LogOptions};
use crate::map::MapSize;
use crate::testing::{Quick, id, member, open_log, record, runner, runtime, wait_until_closed};

/// A node's directory whose state has `rows` rows of 20 kB.
struct Node {
    _tmp: tempfile::TempDir,
    dir: DataDir,
    log: Log,
    state: State,
}

impl Node {
    fn new(rows: u64, options: StateOptions, runner: &Arc<dyn DiskRunner>) -> Node {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let log = Log::open(&dir, 0, LogOptions::default(), runner).unwrap();
        let state = State::open(&dir, &log, options, runner).unwrap();
        for index in 0..rows {
            log.append(vec![record(1, index, 10)], Box::new(|r| r.unwrap()))
                .unwrap();
            put(&state, index, &index.to_be_bytes(), 20_000);
        }
        Node {
            _tmp: tmp,
            dir,
            log,
            state,
        }
    }

    fn of(rows: u64) -> Node {
        Node::new(rows, StateOptions::default(), &runner(true))
    }

    fn states(&self) -> Vec<String> {
        states(self.dir.path())
    }

    /// Waits until the flush actor has finished all earlier jobs, by queueing one that does
    /// nothing.
    async fn wait_for_jobs(&self) {
        self.state.bring_in(0).await.unwrap();
    }
}

/// Sends all chunks to an installer. Returns it with the row count and the last applied id.
async fn send_all_chunks(from: &State, to: &State) -> (Installer, u64, LogId) {
    let mut snapshot = from.snapshot().await.unwrap();
    let mut installer = to.install(snapshot.bytes()).await.unwrap();
    let mut rows = 0;
    while let Some(chunk) = snapshot.next_chunk().unwrap() {
        installer.chunk(chunk.bytes).await.unwrap();
        rows += chunk.rows;
    }
    (installer, rows, snapshot.applied().unwrap())
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.as_ref().unwrap().path();
        let to = to.join(entry.unwrap().file_name());
        if path.is_dir() {
            copy(&path, &to);
        } else if !["LOCK", "lock.mdb"].contains(&path.file_name().unwrap().to_str().unwrap()) {
            fs::copy(&path, &to).unwrap();
        }
    }
}

/// Opens a copied directory as a restarted node would. Returns its rows, last applied id and state
/// directories.
async fn reopen_copy(dir: &Path) -> (Rows, Option<LogId>, Vec<String>) {
    let dir = DataDir::open(dir).unwrap();
    let log = open_log(&dir, 0, true);
    let state = open(&dir, &log, true, 1 << 20);
    let found = (all(&state.read()), state.applied().last, states(dir.path()));
    state.close().await.unwrap();
    log.close().await;
    found
}

#[test]
fn snapshot_install_is_atomic_across_crashes() {
    runtime().block_on(async {
        let from = Node::of(400);
        let to = Node::of(3);
        to.state.flush().await.unwrap();
        let before = all(&to.state.read());
        let after = all(&from.state.read());
        let crash = |name: &str| {
            let copied = to
                .dir
                .path()
                .parent()
                .unwrap()
                .join(format!("{name}-{}", std::process::id()));
            copy(to.dir.path(), &copied);
            copied
        };
        // A crash during the transfer, with some rows written.
        let (installer, rows, last) = send_all_chunks(&from.state, &to.state).await;
        assert_eq!(to.states(), ["state-0", "state-0.1.new"]);
        let arriving = crash("arriving");
        assert!(
            fs::metadata(arriving.join("state-0.1.new/data.mdb"))
                .unwrap()
                .len()
                > 4 << 20
        );
        assert_eq!(all(&to.state.read()), before, "it is read meanwhile");
        let old = to
            .dir
            .path()
            .parent()
            .unwrap()
            .join(format!("old-{}", std::process::id()));
        copy(&to.dir.path().join("state-0"), &old);
        installer
            .end(rows)
            .await
            .unwrap()
            .install(last, Bytes::new())
            .await
            .unwrap();
        assert_eq!(
            (to.states(), all(&to.state.read())),
            (vec!["state-0.1".to_owned()], after.clone())
        );
        let done = crash("done");
        // A crash after the rename, with the old state not yet deleted or only partly deleted.
        let both = crash("both");
        let half = crash("half");
        copy(&old, &both.join("state-0"));
        fs::create_dir(half.join("state-0")).unwrap();
        assert_eq!(
            reopen_copy(&arriving).await,
            (before, Some(id(1, 2)), vec!["state-0".into()])
        );
        for dir in [&both, &half, &done] {
            let (rows, applied, states) = reopen_copy(dir).await;
            assert!(rows == after, "{}", dir.display());
            assert_eq!(
                (applied, states),
                (Some(id(1, 399)), vec!["state-0.1".to_owned()])
            );
        }
        for dir in [&arriving, &old, &done, &both, &half] {
            fs::remove_dir_all(dir).unwrap();
        }
    });
}

#[test]
fn outgoing_snapshot_is_unaffected_by_snapshots_installed_meanwhile() {
    runtime().block_on(async {
        let from = Node::of(30);
        let to = Node::of(3);
        let mut sent = to.state.snapshot().await.unwrap();
        for generation in 1..4 {
            let next = 30 + generation;
            from.log
                .append(vec![record(1, next - 1, 10)], Box::new(|r| r.unwrap()))
                .unwrap();
            put(&from.state, next - 1, &[9, generation as u8], 500);
            transfer(&from.state, &to.state).await;
            assert_eq!(to.states(), [format!("state-0.{generation}")]);
            assert_eq!(all(&to.state.read()), all(&from.state.read()));
        }
        let mut rows = 0;
        while let Some(chunk) = sent.next_chunk().unwrap() {
            rows += chunk.rows;
        }
        assert_eq!(rows, 3, "it reads the environment that it began in");
        drop(sent);
        // Entries applied after the installation go to the new LMDB environment, and survive a
        // restart.
        to.log.purge(id(1, 32)).unwrap();
        to.log
            .append(vec![record(1, 33, 10)], Box::new(|r| r.unwrap()))
            .unwrap();
        put(&to.state, 33, b"later", 100);
        assert_eq!(to.state.flush().await.unwrap(), Some(id(1, 33)));
        let expected = all(&to.state.read());
        to.state.close().await.unwrap();
        wait_until_closed(&to.dir.state_path(0, 3)).await;
        let again = open(&to.dir, &to.log, true, 1 << 20);
        assert_eq!(all(&again.read()), expected);
    });
}

#[test]
fn abandoned_or_superseded_incoming_snapshot_is_cleaned_up() {
    runtime().block_on(async {
        let from = Node::of(300);
        let to = Node::of(3);
        drop(send_all_chunks(&from.state, &to.state).await.0);
        to.wait_for_jobs().await;
        assert_eq!(to.states(), ["state-0"]);
        let (first, rows, last) = send_all_chunks(&from.state, &to.state).await;
        let (second, ..) = send_all_chunks(&from.state, &to.state).await;
        assert_eq!(
            first.end(rows).await.err(),
            Some(Error::SnapshotReplaced { shard: 0 })
        );
        to.wait_for_jobs().await;
        second
            .end(rows)
            .await
            .unwrap()
            .install(last, Bytes::new())
            .await
            .unwrap();
        assert_eq!(all(&to.state.read()), all(&from.state.read()));
        assert_eq!(to.states(), ["state-0.1"]);
    });
}

/// If a new snapshot could replace a complete one, a follower with a slow disk could ask Raft to
/// install a snapshot that no longer exists.
#[test]
fn incoming_snapshot_is_rejected_while_another_snapshot_awaits_installation() {
    runtime().block_on(async {
        let from = Node::of(3);
        let to = Node::new(3, StateOptions::default(), &runner(false));
        let (replaced, ..) = send_all_chunks(&from.state, &to.state).await;
        let (installer, rows, last) = send_all_chunks(&from.state, &to.state).await;
        let ignored = installer.end(rows).await.unwrap();
        drop(replaced);
        assert_eq!(
            to.state.install(0).await.err(),
            Some(Error::SnapshotWaits { shard: 0 })
        );

        drop(ignored);
        let waiting = send_all_chunks(&from.state, &to.state)
            .await
            .0
            .end(rows)
            .await
            .unwrap();
        assert_eq!(
            to.state.install(0).await.err(),
            Some(Error::SnapshotWaits { shard: 0 })
        );
        assert_matches!(to.state.compact().await, Err(Error::NotCompacted { .. }));
        waiting.install(last, Bytes::new()).await.unwrap();
        assert_eq!(all(&to.state.read()), all(&from.state.read()));
        drop(to.state.install(0).await.unwrap());
    });
}

#[test]
fn finishing_an_incoming_snapshot_reports_earlier_background_write_errors() {
    runtime().block_on(async {
        let from = Node::of(300);
        let to = Node::new(3, StateOptions::default(), &runner(false));
        let mut replaced = to.state.install(0).await.unwrap();
        let _other = to.state.install(0).await.unwrap();
        let mut snapshot = from.state.snapshot().await.unwrap();
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            futures::FutureExt::now_or_never(replaced.chunk(chunk.bytes))
                .transpose()
                .unwrap();
        }
        assert_eq!(
            replaced.end(0).await.err(),
            Some(Error::SnapshotReplaced { shard: 0 })
        );
    });
}

#[test]
fn snapshot_without_disk_space_is_rejected_and_the_state_stays_usable() {
    runtime().block_on(async {
        // Rejected up front, because the disk is too small.
        let quick: Arc<dyn DiskRunner> = Arc::new(Quick);
        let to = Node::new(3, StateOptions::default(), &quick);
        let refused = to.state.install(48 << 30).await.err().unwrap();
        let expected = (48 << 30, 47 << 30);
        assert_matches!(&refused, Error::NoSpaceForSnapshot { needed_bytes, free_bytes, .. } if (*needed_bytes, *free_bytes) == expected,
            "{refused}");
        drop(to.state.install(4711).await.unwrap());

        // The LMDB map reaches its size limit during the transfer.
        let map = MapSize { initial_bytes: 1 << 17, max_bytes: 1 << 22 };
        let options = StateOptions { map, ..StateOptions::default() };
        let from = Node::of(400);
        let to = Node::new(3, options, &runner(true));
        let before = all(&to.state.read());
        let mut snapshot = from.state.snapshot().await.unwrap();
        assert!(to.state.install(snapshot.bytes()).await.is_err(), "by what it is announced to take");
        let mut installer = to.state.install(0).await.unwrap();
        let refused = loop {
            let chunk = snapshot.next_chunk().unwrap().expect("there is no room for all of them");
            if let Err(error) = installer.chunk(chunk.bytes).await {
                break error;
            }
        };
        assert_matches!(refused, Error::NoSpaceForSnapshot { .. }, "{refused}");
        drop(installer);
        assert_eq!((all(&to.state.read()), to.states()), (before, vec!["state-0".to_owned()]));
        put(&to.state, 3, b"goes on", 10);
        to.log.append(vec![record(1, 3, 10)], Box::new(|r| r.unwrap())).unwrap();
        assert_eq!(to.state.flush().await.unwrap(), Some(id(1, 3)));
    });
}

#[test]
fn memory_map_grows_while_receiving_a_snapshot() {
    runtime().block_on(async {
        let map = MapSize {
            initial_bytes: 1 << 17,
            max_bytes: 1 << 27,
        };
        let options = StateOptions {
            map,
            ..StateOptions::default()
        };
        let from = Node::of(1000);
        let to = Node::new(3, options, &runner(true));
        transfer(&from.state, &to.state).await;
        assert_eq!(all(&to.state.read()), all(&from.state.read()));
        assert!(to.state.quota().used_bytes > 16 << 20);
    });
}
