//! openraft's own storage suite, on the real log and the real state.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, RaftLogReader, StorageError};
use quorate_machine::Versions;
use quorate_raft::types::{LogId, Members, Types, log_id_from_store, log_id_to_store};
use quorate_raft::{Gate, LogStore, SnapshotData, StateMachine};
use quorate_storage::DataDir;
use quorate_storage::disk::{DiskRunner, Threads};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::log::{Kind, Log, LogId as LogIdInStore, LogOptions, Record, ShardId};
use quorate_storage::state::{State, StateOptions};
use tempfile::TempDir;
use tokio::sync::mpsc;

struct OnDisk;

/// The directory that must outlive one test's stores.
type Guard = TempDir;

/// A state machine that appends each applied entry to a log of its own. openraft's test suite
/// applies entries that it never appended, and a state flush would wait forever for those entries
/// to become durable.
struct LoggedStateMachine {
    machine: StateMachine,
    log: Log,
}

/// Creates a data directory with the log of `shard`.
fn new_log(root: &Path, shard: ShardId, runner: &Arc<dyn DiskRunner>) -> (DataDir, Log) {
    let data = DataDir::open(&root.join(shard.to_string())).expect("a new data directory");
    let identity = Identity {
        format_version: FORMAT,
        cluster_id: [1; 16],
        node_id: 1,
        name: "n1".into(),
        incarnation: [2; 16],
        joined_at: 0,
        voted: false,
    };
    data.create(identity).expect("an identity");
    let log = Log::open(&data, shard, LogOptions::default(), runner).expect("a log");
    (data, log)
}

impl StoreBuilder<Types, LogStore, LoggedStateMachine, Guard> for OnDisk {
    async fn build(&self) -> Result<(Guard, LogStore, LoggedStateMachine), StorageError<Types>> {
        let dir = TempDir::new().expect("a temporary directory");
        let runner: Arc<dyn DiskRunner> = Arc::new(Threads);
        let (_, log) = new_log(dir.path(), 0, &runner);
        let (data, witness) = new_log(dir.path(), 1, &runner);
        let state =
            State::open(&data, &witness, StateOptions::default(), &runner).expect("a state");
        #[expect(clippy::disallowed_methods, reason = "nobody reads it")]
        let (applied, _) = mpsc::unbounded_channel();
        let gate = Gate::new(Versions::OWN);
        let machine = LoggedStateMachine {
            machine: StateMachine::new(state, applied, gate.clone()),
            log: witness,
        };
        Ok((dir, LogStore::new(log, gate), machine))
    }
}

impl RaftStateMachine<Types> for LoggedStateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = StateMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Members)> {
        self.machine.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let log = self.log.clone();
        let witnessed = entries.inspect(move |item| {
            let Ok((entry, _)) = item else { return };
            let id = log_id_to_store(&entry.log_id);
            let gap = log
                .last()
                .map_or(id.index..id.index, |last| last.index + 1..id.index);
            let filled = gap.map(|index| LogIdInStore { index, ..id }).chain([id]);
            let records = filled.map(|id| Record {
                id,
                kind: Kind::Blank,
                payload: Default::default(),
            });
            log.append(records.collect(), Box::new(|_| {}))
                .expect("the witness takes it");
        });
        self.machine.apply(witnessed).await
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.machine.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        data: SnapshotData,
    ) -> io::Result<()> {
        // Stands in for the network transfer by copying the rows from one state to the other.
        let SnapshotData::Local(from) = data else {
            return self.machine.install_snapshot(meta, data).await;
        };
        let mut snapshot = from.snapshot().await.map_err(io::Error::other)?;
        let mut installer = self
            .machine
            .state()
            .install(0)
            .await
            .map_err(io::Error::other)?;
        let mut rows = 0;
        while let Some(chunk) = snapshot.next_chunk().map_err(io::Error::other)? {
            rows += chunk.rows;
            installer
                .chunk(chunk.bytes)
                .await
                .map_err(io::Error::other)?;
        }
        let received = SnapshotData::Received(Box::new(
            installer.end(rows).await.map_err(io::Error::other)?,
        ));
        self.machine.install_snapshot(meta, received).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, SnapshotData>>> {
        self.machine.get_current_snapshot().await
    }
}

#[test]
fn storage_passes_the_openraft_test_suite() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime
        .block_on(Suite::test_all(OnDisk))
        .expect("openraft's suite");
}

fn id(index: u64) -> LogIdInStore {
    LogIdInStore {
        term: 1,
        node: 1,
        index,
    }
}

/// A log with ten entries of `bytes` bytes each.
async fn with_ten_entries(bytes: usize) -> (Guard, LogStore) {
    let (guard, store, _) = OnDisk.build().await.expect("a store");
    let record = |index| Record {
        id: id(index),
        kind: Kind::Commands,
        payload: vec![0; bytes].into(),
    };
    let (done, durable) = tokio::sync::oneshot::channel();
    let done = Box::new(|result| drop(done.send(result)));
    store
        .shard_log()
        .append((0..10).map(record).collect(), done)
        .expect("it is taken");
    durable.await.expect("an answer").expect("it is durable");
    (guard, store)
}

#[tokio::test]
async fn probing_a_followers_log_end_reads_little_data() {
    let (_guard, mut store) = with_ten_entries(100_000).await;
    for (start, found, what) in [
        (4, 1, "a probe"),
        (2, 1, "another probe"),
        (3, 7, "what follows it"),
    ] {
        let entries = store
            .limited_get_log_entries(start, 10)
            .await
            .expect("no error");
        assert_eq!(entries.len(), found, "{what}");
    }
}

/// A replication task may still be working on a request that predates the last purge. openraft
/// handles an empty result, but an error would stop the leader.
#[tokio::test]
async fn reading_purged_entries_for_replication_returns_none() {
    let (_guard, mut store) = with_ten_entries(1).await;
    store.shard_log().purge(id(5)).expect("it is purged");
    for (start, found) in [(0, 0), (5, 0), (6, 4)] {
        let entries = store
            .limited_get_log_entries(start, 10)
            .await
            .expect("no error");
        assert_eq!(entries.len(), found, "from {start}");
    }
}

/// The entries in this test cannot be decoded, so the search for each leader's last entry fails if
/// it reads any of them.
#[tokio::test]
async fn last_log_id_of_each_leader_is_found_without_reading_entries() {
    let (_guard, mut store, _) = OnDisk.build().await.expect("a store");
    let leaders = [
        (1, 1),
        (1, 1),
        (1, 1),
        (2, 1),
        (2, 3),
        (2, 3),
        (5, 2),
        (5, 2),
        (5, 2),
        (6, 2),
    ];
    let ids: Vec<_> = (0..)
        .zip(leaders)
        .map(|(index, (term, node))| LogIdInStore { term, node, index })
        .collect();
    let record = |id: &LogIdInStore| Record {
        id: *id,
        kind: Kind::Membership,
        payload: vec![0xff; 9].into(),
    };
    store
        .shard_log()
        .append(ids.iter().map(record).collect(), Box::new(drop))
        .expect("it is taken");
    assert!(store.try_get_log_entries(4..5).await.is_err());
    let at = |index: usize| log_id_from_store(ids[index]);
    for (from, to, lasts) in [
        (0, 9, &[2, 3, 5, 8, 9][..]),
        (1, 7, &[2, 3, 5, 7]),
        (6, 8, &[8]),
        (3, 3, &[3]),
    ] {
        let found = store
            .get_key_log_ids(at(from)..=at(to))
            .await
            .expect("no error");
        assert_eq!(
            found,
            lasts.iter().copied().map(at).collect::<Vec<_>>(),
            "{from} to {to}"
        );
    }
}
