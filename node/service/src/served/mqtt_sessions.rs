//! The leader's in-memory state of MQTT sessions: which ones have a connection, and when the
//! others' wills and expiries are due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

/// A namespace and a client id.
pub(crate) type SessionId = (String, String);

/// How long an ended session is remembered, so that a delayed `CONNECT` for it is refused. After a
/// longer delay, the gateway's own timeouts apply.
const ENDED_MS: u64 = 30_000;
const ENDED_MAX: usize = 1 << 15;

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
    /// When the last connection of each recently ended session arrived.
    ended: BTreeMap<SessionId, u64>,
    ended_by_time: BTreeSet<(u64, SessionId)>,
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

    /// Remembers when an ended session's last connection arrived, so that an older `CONNECT` is
    /// still refused.
    pub(crate) fn remember_ended(&self, id: SessionId, connected_ms: u64, now_ms: u64) {
        let mut state = self.state.lock();
        if let Some(before) = state.ended.insert(id.clone(), connected_ms) {
            state.ended_by_time.remove(&(before, id.clone()));
        }
        state.ended_by_time.insert((connected_ms, id));
        while let Some((oldest_ms, _)) = state.ended_by_time.first()
            && (oldest_ms + ENDED_MS < now_ms || state.ended.len() > ENDED_MAX)
            && let Some((_, oldest)) = state.ended_by_time.pop_first()
        {
            state.ended.remove(&oldest);
        }
    }

    /// When the last connection of a recently ended session arrived; 0 if there was none.
    pub(crate) fn ended_connected_ms(&self, id: &SessionId) -> u64 {
        self.state.lock().ended.get(id).copied().unwrap_or(0)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_sessions_are_remembered_within_a_time_and_a_count() {
        let sessions = Sessions::default();
        let id = |number: usize| (String::new(), number.to_string());
        sessions.remember_ended(id(0), 1, 1);
        sessions.remember_ended(id(1), 1, 1);
        sessions.remember_ended(id(1), 5, ENDED_MS + 2);
        assert_eq!(
            [0, 1].map(|it| sessions.ended_connected_ms(&id(it))),
            [0, 5]
        );
        for number in 2..ENDED_MAX + 2 {
            sessions.remember_ended(id(number), 6, 6);
        }
        assert_eq!(
            [1, 2].map(|it| sessions.ended_connected_ms(&id(it))),
            [0, 6]
        );
    }
}
