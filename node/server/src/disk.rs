//! Derives storage limits from the configuration, refreshes free-space statistics, and stops the
//! node if its data directory disappears.

use std::time::Duration;

use quorate_service::shards::{FIRST, ShardId};
use quorate_storage::log::{Log, LogOptions, SegmentSize};
use quorate_storage::state::{MapSize, State, StateOptions};
use quorate_storage::{DataDir, Error, Watch};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::components::Components;
use crate::config::Config;

/// How often to check the data directory and its volume.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Limits a storage transaction to this fraction (1/n) of the memory map. The map needs spare room,
/// because a transaction allocates new pages before it frees the old ones.
const MAP_DIVISOR: u64 = 16;

/// The state gets this fraction (1/n) of the disk reserve, because settles and deletes mostly need
/// log space.
const STATE_RESERVE_DIVISOR: u64 = 4;

/// The divisor for a shard's buffer sizes. A node has many data shards, so each gets smaller
/// buffers.
fn buffer_divisor(shard: ShardId) -> u64 {
    if shard == FIRST { 1 } else { 4 }
}

/// The Raft settings for a shard. A data shard keeps an eighth as much log as shard 0.
pub(crate) fn raft_settings(config: &Config, shard: ShardId) -> quorate_raft::Settings {
    let log_bytes_max = config
        .raft
        .log_bytes_max
        .div_ceil(if shard == FIRST { 1 } else { 8 });
    quorate_raft::Settings {
        log_bytes_max,
        ..config.raft.clone()
    }
}

pub(crate) fn log_options(config: &Config, parts: &Components, shard: ShardId) -> LogOptions {
    let defaults = LogOptions::default();
    let divisor = buffer_divisor(shard);
    let log_bytes = raft_settings(config, shard)
        .log_bytes_max
        .min(config.map_bytes_max / 4);
    let segment = SegmentSize::of(log_bytes);
    LogOptions {
        max_bytes: config.map_bytes_max,
        segment,
        steady_bytes: segment.steady_bytes(log_bytes),
        tail_bytes: defaults.tail_bytes / divisor,
        batch_bytes: (defaults.batch_bytes / divisor).min(config.map_bytes_max / MAP_DIVISOR),
        queue_bytes: config.log_queue_bytes / divisor,
        reserve_bytes: config.disk_reserve_bytes,
        on_fatal: parts.on_fatal.clone(),
        ..defaults
    }
}

pub(crate) fn state_options(config: &Config, parts: &Components, shard: ShardId) -> StateOptions {
    let defaults = StateOptions::default();
    StateOptions {
        map: map_size(config),
        flush_bytes: (defaults.flush_bytes / buffer_divisor(shard))
            .min(config.map_bytes_max / MAP_DIVISOR),
        // The state needs its own disk reserve: it cannot use the space in the log's free segments.
        reserve_bytes: config.disk_reserve_bytes / STATE_RESERVE_DIVISOR,
        on_fatal: parts.on_fatal.clone(),
        ..defaults
    }
}

fn map_size(config: &Config) -> MapSize {
    let default = MapSize::default();
    let max_bytes = config.map_bytes_max;
    MapSize {
        initial_bytes: default.initial_bytes.min(max_bytes),
        max_bytes,
    }
}

/// A replica's open files.
pub(crate) struct Files {
    pub(crate) log: Log,
    pub(crate) state: State,
}

/// Opens a replica's log and state.
pub(crate) async fn open(
    config: &Config,
    parts: &Components,
    dir: &DataDir,
    shard: ShardId,
) -> Result<Files, Error> {
    let log = Log::open(dir, shard, log_options(config, parts, shard), &parts.disk)?;
    let options = state_options(config, parts, shard);
    match State::open(dir, &log, options, &parts.disk) {
        Ok(state) => Ok(Files { log, state }),
        Err(e) => {
            log.close().await; // release the directory, which may be set aside next
            Err(e)
        }
    }
}

/// Runs [`open`] on a disk thread, so that the node keeps serving its other replicas.
pub(crate) async fn open_in_background(
    config: &Config,
    parts: &Components,
    dir: &DataDir,
    shard: ShardId,
) -> Result<Files, Error> {
    let config = config.clone();
    let own = parts.clone();
    let dir = dir.clone();
    on_disk_thread(parts, async move { open(&config, &own, &dir, shard).await }).await
}

/// Runs file operations on a disk thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
    parts: &Components,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    on_disk_thread(parts, async move { work() }).await
}

async fn on_disk_thread<T: Send + 'static>(
    parts: &Components,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let (done, result) = tokio::sync::oneshot::channel();
    parts
        .disk
        .run(
            "quorate-files",
            Box::pin(async move { drop(done.send(work.await)) }),
        )
        .join()
        .await;
    result.await.unwrap_or(Err(Error::Closed))
}

/// Starts a task that refreshes the free-space statistics, and stops the node if its data directory
/// disappears. It runs until `stop` is cancelled.
pub(crate) fn watch(watch: Watch, parts: &Components, stop: CancellationToken) -> JoinHandle<()> {
    let on_fatal = parts.on_fatal.clone();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            error = watch_until_error(&watch) => on_fatal(&error),
        }
        watch.close().await;
    })
}

/// Checks the data directory periodically, and returns the first error.
async fn watch_until_error(watch: &Watch) -> Error {
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        if let Err(error) = watch.look().await {
            return error;
        }
    }
}
