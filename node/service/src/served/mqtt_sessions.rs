//! The leader's in-memory state of MQTT sessions: which ones have a connection, and when the
//! others' wills and expiries are due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

/// A namespace and a client id.
pub(crate) type SessionId = (String, String);

#[derive(Default)]
pub(crate) struct Sessions {
    state: Mutex<State>,
    /// Notified when the earliest deadline changes.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct State {
    holders: BTreeMap<SessionId, Arc<Holder>>,
    deadlines: BTreeMap<SessionId, u64>,
    by_time: BTreeSet<(u64, SessionId)>,
    /// The locks of session queues and shared queues, by namespace and queue name.
    locks: BTreeMap<(String, String), Weak<tokio::sync::Mutex<()>>>,
    /// When `locks` reaches this size, its unused entries are removed.
    sweep_at: usize,
}

/// The connection that currently holds an MQTT session through an open stream.
#[derive(Default)]
pub(crate) struct Holder {
    pub(crate) connection: u64,
    /// Cancelled when another connection wants the session.
    pub(crate) evicted: CancellationToken,
    /// Cancelled when the stream has ended.
    pub(crate) gone: CancellationToken,
    /// Notified when the session's queue may have been created.
    pub(crate) subscribed: Notify,
}

impl Sessions {
    /// Locks a session's queue or a shared subscription's queue, together with the stored state
    /// that belongs to it.
    pub(crate) async fn lock(&self, namespace: &str, queue: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut state = self.state.lock();
            if state.locks.len() >= state.sweep_at {
                state.locks.retain(|_, lock| lock.strong_count() > 0);
                state.sweep_at = 2 * state.locks.len() + 64;
            }
            let slot = state.locks.entry((namespace.into(), queue.into()));
            let slot = slot.or_default();
            let lock = slot.upgrade().unwrap_or_default();
            *slot = Arc::downgrade(&lock);
            lock
        };
        lock.lock_owned().await
    }

    pub(crate) fn holder(&self, id: &SessionId) -> Option<Arc<Holder>> {
        self.state.lock().holders.get(id).cloned()
    }

    /// Replaces the session's holder, and evicts the previous one unless it is the same connection.
    pub(crate) fn hold(&self, id: SessionId, connection: u64) -> Arc<Holder> {
        let holder = Arc::new(Holder {
            connection,
            ..Holder::default()
        });
        let previous = self.state.lock().holders.insert(id, holder.clone());
        if let Some(previous) = previous.filter(|it| it.connection != connection) {
            previous.evicted.cancel();
        }
        holder
    }

    /// Removes a holder. Returns false if another has replaced it.
    pub(crate) fn release(&self, id: &SessionId, holder: &Arc<Holder>) -> bool {
        holder.gone.cancel();
        let holders = &mut self.state.lock().holders;
        let is_current = holders.get(id).is_some_and(|it| Arc::ptr_eq(it, holder));
        is_current && holders.remove(id).is_some()
    }

    /// Sets or clears the time at which the session's will or expiry is next checked.
    pub(crate) fn set_deadline(&self, id: &SessionId, at_ms: Option<u64>) {
        let mut state = self.state.lock();
        if let Some(before) = state.deadlines.remove(id) {
            state.by_time.remove(&(before, id.clone()));
        }
        let Some(at_ms) = at_ms else {
            return;
        };
        if state.by_time.first().is_none_or(|first| at_ms < first.0) {
            self.changed.notify_one();
        }
        state.deadlines.insert(id.clone(), at_ms);
        state.by_time.insert((at_ms, id.clone()));
    }

    /// Removes and returns a session whose deadline has passed, or else the next deadline.
    pub(crate) fn take_due(&self, now_ms: u64) -> Result<SessionId, Option<u64>> {
        let mut state = self.state.lock();
        match state.by_time.first().cloned() {
            Some((at_ms, id)) if at_ms <= now_ms => {
                state.by_time.pop_first();
                state.deadlines.remove(&id);
                Ok(id)
            }
            first => Err(first.map(|(at_ms, _)| at_ms)),
        }
    }
}
