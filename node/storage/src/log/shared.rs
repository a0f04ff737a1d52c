//! State shared between the log writer and its callers.

use std::fs::File;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use quorate_terms::histogram::Meter;
use tokio::sync::watch;

use super::free_space::LogSpace;
use super::live::Live;
use super::memory::Memory;
use super::options::LogOptions;
use super::types::ShardId;
use crate::error::Error;

/// The state of an open log.
pub(crate) struct Core {
    pub shard: ShardId,
    pub live: Arc<RwLock<Live>>,
    pub room: Arc<LogSpace>,
    pub options: LogOptions,
    /// Prevents reopening the log while any handle to it exists.
    pub _lock: File,
    pub memory: RwLock<Memory>,
    /// The index of the last record on disk.
    pub durable: watch::Sender<Option<u64>>,
    /// Why the log stopped; set before any caller is notified.
    pub stopped: OnceLock<Error>,
    /// Encoded bytes that are queued for the disk.
    pub queued: watch::Sender<u64>,
    /// The part of `queued` that is being written now.
    pub writing: AtomicU64,
    pub meters: Meters,
}

/// The log writer's metrics.
#[derive(Debug)]
pub struct Meters {
    /// The time from the start of a write until it is durable, in microseconds.
    pub synced: Meter,
    /// How many appends were written at once.
    pub grouped: Meter,
}

impl Default for Meters {
    fn default() -> Self {
        Self {
            synced: Meter::new(125),
            grouped: Meter::new(1),
        }
    }
}

impl Core {
    pub fn check(&self) -> Result<(), Error> {
        self.stopped
            .get()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Makes all further calls fail with `error`, and wakes all waiters.
    pub fn stop(&self, error: Error) {
        if self.stopped.set(error).is_err() {
            return;
        }
        self.queued.send_modify(|_| {});
        self.durable.send_modify(|_| {});
    }
}
