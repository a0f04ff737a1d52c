//! Runs the state machine on real storage to measure the CPU time per entry.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::store::Store as _;
use quorate_machine::{MemoryStore, apply_within};
use quorate_storage::DataDir;
use quorate_storage::disk::{DiskRunner, Threads};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::log::{Kind, Log, LogId, LogOptions, Record};
use quorate_storage::state::{State, StateOptions};
use rustix::time::{ClockId, clock_gettime};

const FIRST: LogId = LogId {
    term: 1,
    node: 1,
    index: 0,
};
/// The number of copies of the state. Each entry is applied `TIMES` times to each of them.
const COPIES: usize = 2;
const TIMES: usize = 12;

struct OnDisk {
    runtime: tokio::runtime::Runtime,
    state: State,
    log: Log,
    _dir: tempfile::TempDir,
}

/// The CPU time that a node takes to apply a Raft entry to the state in `rows`, as the minimum of
/// several runs.
pub fn time(rows: &MemoryStore, entry: &Bytes, rows_max: u64) -> Duration {
    let once = |_| {
        let disk = OnDisk::new(rows);
        let time = disk.run_timed(entry, rows_max);
        disk.close();
        time
    };
    (0..COPIES).map(once).min().expect("there are some")
}

/// The CPU time that this thread has used.
fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn append(log: &Log, id: LogId, payload: &Bytes) {
    let record = Record {
        id,
        kind: Kind::Commands,
        payload: payload.clone(),
    };
    log.append(
        vec![record],
        Box::new(|written| written.expect("there is room")),
    )
    .expect("it follows");
}

impl OnDisk {
    /// Writes `rows` to storage and flushes them, so that the measured Raft entry cannot read any
    /// of them from memory.
    fn new(rows: &MemoryStore) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(dir.path()).expect("it is empty");
        let identity = Identity {
            format_version: FORMAT,
            cluster_id: [1; 16],
            node_id: 1,
            name: "node-1".into(),
            incarnation: [1; 16],
            joined_at: 0,
            voted: false,
        };
        data.create(identity).expect("it is empty");
        let runner: Arc<dyn DiskRunner> = Arc::new(Threads);
        let log = Log::open(&data, 1, LogOptions::default(), &runner).expect("a log");
        let state = State::open(&data, &log, StateOptions::default(), &runner).expect("a state");
        append(&log, FIRST, &Bytes::new());
        let mut writer = state.write();
        for (key, value) in rows.rows() {
            writer
                .put(key, value.clone())
                .expect("a row of the machine");
        }
        writer.commit(FIRST, None).expect("it is the first");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        runtime.block_on(state.flush()).expect("there is room");
        Self {
            runtime,
            state,
            log,
            _dir: dir,
        }
    }

    /// Applies the entry several times to the same state, and commits the last run. Returns the
    /// shortest apply time plus the commit time.
    fn run_timed(&self, entry: &Bytes, rows_max: u64) -> Duration {
        let id = LogId { index: 1, ..FIRST };
        append(&self.log, id, entry);
        let mut least = Duration::MAX;
        for _ in 1..TIMES {
            let start = thread_cpu_time();
            let mut writer = self.state.write_entry(id.index, entry);
            apply_within(&mut writer, entry, rows_max).expect("the disk works");
            least = least.min(thread_cpu_time() - start);
        }
        let mut writer = self.state.write_entry(id.index, entry);
        apply_within(&mut writer, entry, rows_max).expect("the disk works");
        let start = thread_cpu_time();
        writer.commit(id, None).expect("it is the next");
        least + (thread_cpu_time() - start)
    }

    fn close(self) {
        self.runtime.block_on(async {
            self.state.close().await.expect("nothing failed");
            self.log.close().await;
        });
    }
}
