//! State shared between the log writer and its callers.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use quorate_terms::histogram::Meter;
use tokio::sync::watch;

use super::free_space::LogSpace;
use super::head::Head;
use super::live::Live;
use super::memory::Memory;
use super::options::LogOptions;
use super::recover::Shelf;
use super::types::ShardId;
use crate::error::Error;

/// Of all shards.
pub(crate) struct Core {
    pub live: Arc<RwLock<Live>>,
    pub room: Arc<LogSpace>,
    pub options: LogOptions,
    /// Keeps others from opening the log while anybody has it.
    pub _lock: File,
    pub shards: Mutex<BTreeMap<ShardId, Arc<Shard>>>,
    /// Why nothing is written any more; set before anybody is told.
    pub stopped: OnceLock<Error>,
    /// Encoded bytes on their way to the disk.
    pub queued: watch::Sender<u64>,
    /// Those of them that are in the write under way.
    pub writing: AtomicU64,
    pub meters: Meters,
}

/// What the writer counts.
#[derive(Debug)]
pub struct Meters {
    /// From the beginning of a write until it is on disk, in microseconds.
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

    /// Nothing succeeds from now on; wakes whoever waits.
    pub fn stop(&self, error: Error) {
        if self.stopped.set(error).is_err() {
            return;
        }
        self.queued.send_modify(|_| {});
        for shard in self.shards.lock().values() {
            shard.durable.send_modify(|_| {});
        }
    }
}

/// A shard's log, shared by its callers and the writer.
pub(crate) struct Shard {
    pub id: ShardId,
    pub memory: RwLock<Memory>,
    /// What the disk holds. Only the writer changes it.
    pub head: Mutex<Head>,
    /// The index of the last record on disk.
    pub durable: watch::Sender<Option<u64>>,
}

impl Shard {
    pub fn new(id: ShardId, Shelf { head, index }: Shelf) -> Shard {
        Shard {
            id,
            memory: RwLock::new(Memory::new(&head, index)),
            durable: watch::Sender::new(head.last.map(|id| id.index)),
            head: Mutex::new(head),
        }
    }
}
