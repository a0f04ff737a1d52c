//! Limits the number of connections on one port.
//!
//! Each connection holds a slot. A connection is idle while it has no open call. When all slots are
//! taken, a new connection evicts the one that has been idle longest, whose client only has to
//! reconnect. If no connection is idle, the new one is closed. Idle connections therefore cannot
//! lock out other clients, and one port cannot use up another's file descriptors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Context;
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_service::budgets::connections::ConnectionId;
use tokio::time::Instant;

/// A connection without a call is closed after this long. HTTP/2 pings do not count as activity.
pub const IDLE_MAX: Duration = Duration::from_secs(300);
/// The limit on one connection's concurrent uploads (gRPC messages that are still arriving). Each
/// can buffer one frame beyond the connection's flow-control window.
const UPLOADS_MAX: usize = 8;
/// The minimum interval between warnings about refused connections.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The slots of a port. Clones share them.
#[derive(Clone)]
pub struct Slots(Arc<SlotPool>);

struct SlotPool {
    /// The port's name, for logs and metrics.
    port_name: &'static str,
    max: AtomicUsize,
    idle_max: Duration,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    last_id: u64,
    open: BTreeMap<u64, OpenConnection>,
    /// The connections without a call, ordered by when they became idle.
    idle: BTreeSet<(Instant, u64)>,
    refused: u64,
    warned_at: Option<Instant>,
}

struct OpenConnection {
    close_signal: Arc<CloseSignal>,
    calls: usize,
    /// When the connection last became idle.
    idle_since: Instant,
}

/// Signals a connection to close.
#[derive(Default)]
struct CloseSignal {
    is_closing: AtomicBool,
    waker: AtomicWaker,
}

/// One connection's slot, released on drop.
pub struct Slot {
    pool: Arc<SlotPool>,
    id: u64,
    close_signal: Arc<CloseSignal>,
    /// How many of the connection's messages are being collected as uploads.
    uploads: AtomicUsize,
    /// The connection's new slot, if it was moved to another port's slots.
    moved: OnceLock<Arc<Slot>>,
}

/// Counts one of a connection's uploads, until dropped.
pub(super) struct UploadGuard(Arc<Slot>);

/// Marks a connection as busy with a call, until dropped.
pub struct Call(Arc<Slot>);

impl Slots {
    /// Creates `max` slots for the port named `port_name`.
    pub fn new(port_name: &'static str, max: usize) -> Self {
        Self::with_idle_max(port_name, max, IDLE_MAX)
    }

    fn with_idle_max(port_name: &'static str, max: usize, idle_max: Duration) -> Self {
        Self(Arc::new(SlotPool {
            port_name,
            max: max.max(1).into(),
            idle_max,
            table: Mutex::default(),
        }))
    }

    /// Changes the number of slots. Connections above the new limit stay open.
    pub fn resize(&self, max: usize) {
        self.0.max.store(max.max(1), Ordering::Relaxed);
    }

    fn max(&self) -> usize {
        self.0.max.load(Ordering::Relaxed)
    }

    /// Takes a slot for a new connection, evicting an idle one if needed. Returns `None` if every
    /// connection is busy.
    pub fn take(&self) -> Option<Arc<Slot>> {
        self.acquire_with_signal(Arc::default())
    }

    /// Moves a connection from another port's slots to these, and returns its new slot. Returns
    /// `None` if every connection here is busy, like [`Self::take`].
    pub fn adopt(&self, slot: &Arc<Slot>) -> Option<Arc<Slot>> {
        if Arc::ptr_eq(&slot.pool, &self.0) {
            return Some(Arc::clone(slot));
        }
        if slot.moved.get().is_none() {
            let _ = slot
                .moved
                .set(self.acquire_with_signal(Arc::clone(&slot.close_signal))?);
            slot.release();
        }
        slot.moved.get().cloned()
    }

    /// Whether fewer than `1 / divisor` of the slots are taken.
    pub fn is_below(&self, divisor: usize) -> bool {
        self.0.table.lock().open.len() < self.max() / divisor
    }

    fn acquire_with_signal(&self, close_signal: Arc<CloseSignal>) -> Option<Arc<Slot>> {
        let now = Instant::now();
        let mut table = self.0.table.lock();
        if table.open.len() >= self.max() && !table.evict_idle(now) {
            table.record_refusal(self.0.port_name, self.max(), now);
            return None;
        }
        table.last_id += 1;
        let id = table.last_id;
        table.open.insert(
            id,
            OpenConnection {
                close_signal: Arc::clone(&close_signal),
                calls: 0,
                idle_since: now,
            },
        );
        table.idle.insert((now, id));
        let moved = OnceLock::new();
        Some(Arc::new(Slot {
            pool: Arc::clone(&self.0),
            id,
            close_signal,
            uploads: AtomicUsize::new(0),
            moved,
        }))
    }

    /// The port's name and its number of open connections.
    pub fn open_now(&self) -> (&'static str, usize) {
        (self.0.port_name, self.0.table.lock().open.len())
    }

    /// Closes the connections that have been idle for too long.
    pub fn sweep(&self) {
        let now = Instant::now();
        let mut table = self.0.table.lock();
        while table
            .idle
            .first()
            .is_some_and(|(since, _)| now.duration_since(*since) >= self.0.idle_max)
        {
            table.evict_idle(now);
        }
    }
}

impl Table {
    /// Closes the longest-idle connection. Returns false if none is idle.
    fn evict_idle(&mut self, now: Instant) -> bool {
        let Some((since, id)) = self.idle.pop_first() else {
            return false;
        };
        if let Some(open) = self.open.remove(&id) {
            tracing::debug!(idle = ?now.duration_since(since), "closing idle connection");
            open.close_signal.request_close();
        }
        true
    }

    fn record_refusal(&mut self, port_name: &str, max: usize, now: Instant) {
        self.refused += 1;
        if self
            .warned_at
            .is_none_or(|warned_at| now.duration_since(warned_at) >= WARN_INTERVAL)
        {
            self.warned_at = Some(now);
            let refused = std::mem::take(&mut self.refused);
            tracing::warn!(
                max,
                refused,
                "connection limit reached for {port_name}: closing new connections"
            );
        }
    }
}

impl CloseSignal {
    fn request_close(&self) {
        self.is_closing.store(true, Ordering::Release);
        self.waker.wake();
    }
}

impl Slot {
    /// The connection's id.
    pub fn id(&self) -> ConnectionId {
        (self.pool.port_name, self.id)
    }

    /// Signals the connection to close.
    pub(super) fn request_close(&self) {
        self.close_signal.request_close();
    }

    /// Whether the connection must close.
    pub(super) fn is_closing(&self) -> bool {
        self.close_signal.is_closing.load(Ordering::Acquire)
    }

    /// Whether the connection must close. Also registers the task to be woken by a later close
    /// signal.
    pub(super) fn poll_closing(&self, cx: &mut Context<'_>) -> bool {
        self.close_signal.waker.register(cx.waker());
        self.is_closing()
    }

    /// Counts an upload on this connection. Returns `None` if it already has [`UPLOADS_MAX`].
    pub(super) fn try_begin_upload(self: &Arc<Self>) -> Option<UploadGuard> {
        let guard = UploadGuard(Arc::clone(self));
        (self.uploads.fetch_add(1, Ordering::Relaxed) < UPLOADS_MAX).then_some(guard)
    }

    pub(crate) fn begin_call(self: &Arc<Self>) -> Call {
        let mut table = self.pool.table.lock();
        if let Some(open) = table.open.get_mut(&self.id) {
            open.calls += 1;
            let was = (open.idle_since, self.id);
            table.idle.remove(&was);
        }
        drop(table);
        Call(Arc::clone(self))
    }
}

impl Call {
    /// The slot of the call's connection.
    pub(super) fn slot(&self) -> &Arc<Slot> {
        &self.0
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.0.uploads.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut table = self.0.pool.table.lock();
        let id = self.0.id;
        let Some(open) = table.open.get_mut(&id) else {
            return;
        };
        open.calls -= 1;
        if open.calls == 0 {
            open.idle_since = Instant::now();
            let since = open.idle_since;
            table.idle.insert((since, id));
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.release();
    }
}

impl Slot {
    fn release(&self) {
        let mut table = self.pool.table.lock();
        if let Some(open) = table.open.remove(&self.id) {
            table.idle.remove(&(open.idle_since, self.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_closing(slot: &Slot) -> bool {
        slot.poll_closing(&mut Context::from_waker(futures::task::noop_waker_ref()))
    }

    #[tokio::test(start_paused = true)]
    async fn new_connection_evicts_the_connection_that_has_been_idle_longest() {
        let slots = Slots::new("tests", 3);
        let used = slots.take().expect("a slot");
        let call = used.begin_call();
        tokio::time::advance(Duration::from_secs(1)).await;
        let idle = slots.take().expect("a slot");
        tokio::time::advance(Duration::from_secs(1)).await;
        let younger = slots.take().expect("a slot");
        let fourth = slots.take().expect("the idle one's");
        assert!(
            is_closing(&idle)
                && !is_closing(&used)
                && !is_closing(&younger)
                && !is_closing(&fourth)
        );
        assert_eq!(slots.open_now().1, 3);
        // The call ends now, so this connection has been idle for the shortest time.
        drop(call);
        tokio::time::advance(Duration::from_secs(1)).await;
        let _calls = (younger.begin_call(), fourth.begin_call());
        let fifth = slots.take().expect("that one's");
        assert!(is_closing(&used) && !is_closing(&fifth));
    }

    #[tokio::test(start_paused = true)]
    async fn new_connection_is_refused_while_all_slots_are_busy() {
        let slots = Slots::new("tests", 2);
        let one = slots.take().expect("a slot");
        let two = slots.take().expect("a slot");
        let calls = (one.begin_call(), two.begin_call(), two.begin_call());
        assert!(slots.take().is_none() && slots.take().is_none());
        drop(calls.1);
        assert!(slots.take().is_none(), "it has another call");
        drop(one);
        assert_eq!(slots.open_now().1, 2, "its call holds it");
        drop(calls.0);
        assert!(slots.take().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_timeout_closes_only_idle_connections() {
        let slots = Slots::with_idle_max("tests", 9, Duration::from_secs(10));
        let idle = slots.take().expect("a slot");
        let used = slots.take().expect("a slot");
        let call = used.begin_call();
        tokio::time::advance(Duration::from_secs(9)).await;
        slots.sweep();
        assert!(!is_closing(&idle));
        tokio::time::advance(Duration::from_secs(1)).await;
        slots.sweep();
        assert!(is_closing(&idle) && !is_closing(&used));
        drop((call, idle));
        tokio::time::advance(Duration::from_secs(10)).await;
        slots.sweep();
        assert!(is_closing(&used));
        assert_eq!(slots.open_now().1, 0);
    }
}
