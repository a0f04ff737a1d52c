//! State shared by a producer and a session's task: the in-flight window, the session's health and
//! its fatal error.

use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use quorate_proto::v1;
use tokio::sync::{Semaphore, watch};
use tokio::task::coop::unconstrained;

use super::ledger::Freed;
use crate::error::Error;

/// A session's in-flight window and health.
pub(super) struct SessionWindow {
    /// One permit per free message slot in the in-flight window. A send consumes a permit, and its
    /// receipt returns it.
    pub(super) messages: Semaphore,
    pub(super) bytes: Semaphore,
    /// The error that ended the session.
    pub(super) failed: Mutex<Option<Error>>,
    /// Whether the session has a stream to a leader.
    pub(super) connected: watch::Sender<bool>,
    /// The partition count that the server last used to relay a message to another partition. It is
    /// at least 1 after a relay. Reading it resets it to 0.
    relayed_by: AtomicU32,
}

impl SessionWindow {
    pub(super) fn new(messages: usize, bytes: usize) -> Self {
        Self {
            messages: Semaphore::new(messages),
            bytes: Semaphore::new(bytes),
            failed: Mutex::new(None),
            connected: watch::Sender::new(false),
            relayed_by: AtomicU32::new(0),
        }
    }

    pub(super) fn failure(&self) -> Error {
        self.failed
            .lock()
            .clone()
            .unwrap_or(Error::Closed("producer"))
    }

    /// Reserves window space for one message of `share` bytes. Returns false if that would wait.
    pub(super) fn try_reserve(&self, share: u32) -> bool {
        let Ok(slot) = self.messages.try_acquire() else {
            return false;
        };
        let Ok(bytes) = self.bytes.try_acquire_many(share) else {
            return false;
        };
        slot.forget();
        bytes.forget();
        true
    }

    /// Waits for window space for one message of `share` bytes, and reserves it. Cancel safe.
    pub(super) async fn reserve(&self, share: u32) -> Result<(), Error> {
        let closed = |_| self.failure();
        // Bypass Tokio's cooperative budget: a forced yield here could let a later send overtake
        // this one. The send has already been charged to the budget.
        let slot = unconstrained(self.messages.acquire())
            .await
            .map_err(closed)?;
        let bytes = unconstrained(self.bytes.acquire_many(share)).await;
        bytes.map_err(closed)?.forget();
        slot.forget();
        Ok(())
    }

    pub(super) fn free(&self, freed: Freed) {
        self.messages.add_permits(freed.messages);
        self.bytes.add_permits(freed.bytes);
    }

    pub(super) fn record_relay_partition_count(&self, receipt: &v1::Receipt) {
        if receipt.positions.iter().any(|run| run.first_position == 0) {
            self.relayed_by
                .store(receipt.partitions.max(1), Ordering::Relaxed);
        }
    }

    /// The partition count used to relay a message since the last call, if any was relayed.
    pub(super) fn take_relay_partition_count(&self) -> Option<u32> {
        let is_set = self.relayed_by.load(Ordering::Relaxed) != 0;
        is_set.then(|| self.relayed_by.swap(0, Ordering::Relaxed))
    }
}
