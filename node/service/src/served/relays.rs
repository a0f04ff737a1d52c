//! The in-memory state of the relays between partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_machine::read::QueueRule;
use tokio::sync::{RwLock, Semaphore};
use tokio::time::Instant;

use super::silence::SilentShards;
use crate::shards::ShardId;

const AWAITED_MAX: usize = 4096;
const PROBED_MAX: usize = 1024;

/// A leader's cache of partition 0's answers to probes. The probes are about queues that do not
/// exist in this shard's partitions.
#[derive(Default)]
pub(crate) struct Probed {
    /// When a probe last succeeded, by namespace, queue and the message fields that decide
    /// acceptance.
    pub(crate) passed: BTreeMap<(String, String, Bytes), Instant>,
    /// The last known schema rule, by namespace and queue.
    pub(crate) rules: BTreeMap<(String, String), Option<QueueRule>>,
    /// Counts the schema rules that partition 0 has pushed. If the count changes during a probe,
    /// the pushed rule overrides the probe's answer.
    pub(crate) reports: u64,
}

impl Probed {
    pub(crate) fn clear(&mut self) {
        self.passed.clear();
        self.rules.clear();
    }

    pub(crate) fn clear_if_full(&mut self) {
        if self.passed.len().max(self.rules.len()) >= PROBED_MAX {
            self.clear();
        }
    }
}

/// What a shard's leader knows about its relays.
#[derive(Default)]
pub(crate) struct Relays {
    /// The blocked relays, by outbox and target partition: when each became blocked, and why.
    pub(crate) blocked: Mutex<BTreeMap<(Bytes, u32), (Instant, String)>>,
    /// The blocked outboxes whose target is at a quota.
    pub(crate) at_quota: Mutex<BTreeSet<Bytes>>,
    /// Limits the relays in flight to each shard, so that a stalled shard delays no other shard.
    pub(crate) turns: Mutex<BTreeMap<ShardId, Arc<Semaphore>>>,
    /// For each outbox to another partition: partition 0 has accepted all batches below this
    /// sequence number, and is passing them on.
    pub(crate) taken: Mutex<BTreeMap<Bytes, u64>>,
    pub(crate) overtaking: Mutex<BTreeMap<Bytes, Overtaking>>,
    /// For each target shard: the peer address of the node that forwards its relays, and when that
    /// detour began.
    pub(crate) detours: Mutex<BTreeMap<ShardId, (String, Instant)>>,
    pub(crate) probed: Mutex<Probed>,
    pub(crate) awaited: Awaited,
    /// The shards that failed to answer a probe about a fan-in or an event.
    pub(crate) silent: SilentShards,
    /// The shards that failed to answer a probe about whether a held message may be sent.
    pub(crate) silent_sources: SilentShards,
    /// Incoming relays hold a read lock while they are proposed. A backup takes the write lock to
    /// pause them.
    pub(crate) gate: RwLock<()>,
}

/// The progress of relaying an outbox's batches out of order, ahead of the batches that the target
/// partition refuses.
#[derive(Clone, Copy, Default)]
pub(crate) struct Overtaking {
    /// The sequence number of the last batch that was relayed out of order and removed from the
    /// outbox.
    pub(crate) trimmed: u64,
    /// When the outbox may next be scanned for batches that can skip ahead.
    pub(crate) due: Option<Instant>,
}

/// When each relayed change to a fan-in or event first caused a transaction to be postponed. Keyed
/// by the change's relay sequence number.
#[derive(Default)]
pub(crate) struct Awaited(Mutex<BTreeMap<u64, Instant>>);

impl Awaited {
    /// How long ago the change numbered `step` first postponed a transaction. The first call for a
    /// change starts its timer.
    pub(crate) fn age(&self, step: u64) -> Duration {
        let mut all = self.0.lock();
        let age = all.entry(step).or_insert_with(Instant::now).elapsed();
        if all.len() > AWAITED_MAX {
            all.clear();
        }
        age
    }
}
