//! Limits the memory held by responses that clients have not read yet, across all clients.
//!
//! A potentially large response reserves budget before it is buffered, and releases it once the
//! client has read it. When the budget is exhausted, a stream waits without keeping the response in
//! memory. To stop a stalled client from blocking the rest, clients that have read nothing for
//! [`WAIT_TIMEOUT`] are disconnected while others are waiting. Each namespace has a fair share: see
//! [`quorate_budget`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::stream::Stream;
use parking_lot::Mutex;
use quorate_budget::{Budget, Share};
use quorate_simpoint::{Component, Holding};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::error::Overload;

/// How long a client may read nothing while others are waiting for budget.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The budget counts as stuck if no waiting response gets memory for this long. Stalled clients are
/// disconnected well before that.
const STUCK_AFTER: Duration = Duration::from_secs(90);
/// How often waiting responses check for stalled clients.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of a small response. Larger responses have their own budget, so that a few of
/// them cannot block small ones.
const SHORT_BYTES_MAX: usize = 512 * 1024;
/// The budget for small responses, in bytes.
const SHORT_BUDGET_BYTES: usize = 128 * 1024 * 1024;
/// The budget for large responses, in bytes. It is sized so that the largest message still fits
/// when one namespace holds its full share.
const LONG_BUDGET_BYTES: usize = 96 * 1024 * 1024;
/// The minimum charge for a response, in bytes. Even a tiny response is charged this much, because
/// the transport buffers more than just the response for a client that does not read.
pub const LEAST_BYTES: usize = 64 * 1024;

/// A node's memory budget for unread responses. Clones share it.
#[derive(Clone)]
pub struct SendBudget(Arc<BudgetState>);

struct BudgetState {
    short: Budget,
    long: Budget,
    began: Instant,
    /// When the last check for stalled clients ran.
    checked_ms: AtomicU64,
    clients: Mutex<Clients>,
    /// The most recent period during which responses were waiting and none of them got memory.
    starved: Mutex<Option<Range<Instant>>>,
}

#[derive(Default)]
struct Clients {
    last_id: u64,
    calls: BTreeMap<u64, Arc<Call>>,
}

/// A call whose response the client has to read.
struct Call {
    /// When the client was last handed data that it has not read, in milliseconds since the budget
    /// was created. 0 means that the client has read everything.
    handed_ms: AtomicU64,
    disconnect: Box<dyn Fn() + Send + Sync>,
}

/// A reservation of send budget, released on drop.
pub struct Permit {
    _permit: quorate_budget::Permit,
    _holding: Holding,
}

/// Tracks a client's progress in reading a response, until the call ends.
pub struct Taker {
    send_budget: SendBudget,
    id: u64,
    call: Arc<Call>,
}

impl Default for SendBudget {
    fn default() -> Self {
        Self(Arc::new(BudgetState {
            short: Budget::new(SHORT_BUDGET_BYTES),
            long: Budget::new(LONG_BUDGET_BYTES),
            began: Instant::now(),
            checked_ms: AtomicU64::new(0),
            clients: Mutex::default(),
            starved: Mutex::default(),
        }))
    }
}

impl SendBudget {
    /// Reserves `bytes` without waiting.
    ///
    /// # Errors
    /// The budget is exhausted, because clients are not reading their responses.
    pub fn try_acquire(&self, owner: &str, bytes: usize) -> Result<Permit, Overload> {
        match self
            .share_for(owner, bytes)
            .try_acquire(bytes.max(LEAST_BYTES))
        {
            Some(permit) => Ok(Permit::new(permit, bytes)),
            None => {
                self.disconnect_stalled();
                Err(Overload::Untaken)
            }
        }
    }

    /// Reserves `bytes`, waiting until they are available.
    async fn acquire(&self, owner: &str, bytes: usize) -> Permit {
        let share = self.share_for(owner, bytes);
        let mut permit = std::pin::pin!(share.acquire(bytes.max(LEAST_BYTES)));
        loop {
            tokio::select! {
                biased;
                permit = &mut permit => {
                    *self.0.starved.lock() = None;
                    return Permit::new(permit, bytes);
                }
                () = tokio::time::sleep(STALL_CHECK_INTERVAL) => self.disconnect_stalled(),
            }
            let since = self.starved_since().unwrap_or_else(Instant::now);
            *self.0.starved.lock() = Some(since..Instant::now());
        }
    }

    fn starved_since(&self) -> Option<Instant> {
        self.0
            .starved
            .lock()
            .as_ref()
            .filter(|it| it.end.elapsed() < 5 * STALL_CHECK_INTERVAL)
            .map(|it| it.start)
    }

    /// Whether no waiting response has received memory for [`STUCK_AFTER`].
    pub(crate) fn is_stuck(&self) -> bool {
        self.starved_since()
            .is_some_and(|since| since.elapsed() > STUCK_AFTER)
    }

    /// Whether more than half of the budget for small responses is in use.
    pub(crate) fn is_scarce(&self) -> bool {
        self.0.short.used() > SHORT_BUDGET_BYTES / 2
    }

    /// Builds a response with `make`, which also returns its size. If the budget is exhausted,
    /// drops the response, waits for capacity and builds it again.
    ///
    /// # Errors
    /// Any error from `make`.
    pub(crate) async fn build_response<T, E>(
        &self,
        owner: &str,
        mut make: impl FnMut() -> Result<(T, usize), E>,
    ) -> Result<(T, Option<Permit>), E> {
        let mut permit: Option<(Permit, usize)> = None;
        loop {
            let (made, bytes) = make()?;
            let waited = permit.take().filter(|(_, enough)| bytes <= *enough);
            if let Some((permit, _)) = waited {
                return Ok((made, Some(permit)));
            }
            if let Ok(permit) = self.try_acquire(owner, bytes) {
                return Ok((made, Some(permit)));
            }
            drop(made);
            permit = Some((self.acquire(owner, bytes).await, bytes));
        }
    }

    /// Starts tracking how a client reads a response. `disconnect` closes its connection.
    pub fn taker(&self, disconnect: impl Fn() + Send + Sync + 'static) -> Taker {
        let handed_ms = AtomicU64::new(self.now_ms());
        let call = Arc::new(Call {
            handed_ms,
            disconnect: Box::new(disconnect),
        });
        let mut clients = self.0.clients.lock();
        clients.last_id += 1;
        let id = clients.last_id;
        clients.calls.insert(id, Arc::clone(&call));
        drop(clients);
        Taker {
            send_budget: self.clone(),
            id,
            call,
        }
    }

    fn share_for(&self, owner: &str, bytes: usize) -> Share {
        if bytes > SHORT_BYTES_MAX {
            &self.0.long
        } else {
            &self.0.short
        }
        .share(owner)
    }

    fn now_ms(&self) -> u64 {
        self.0.began.elapsed().as_millis() as u64 + 1
    }

    /// Disconnects stalled clients. The check scans all calls, so it runs at most once per
    /// interval, however many responses are waiting.
    fn disconnect_stalled(&self) {
        let now_ms = self.now_ms();
        let checked_ms = self.0.checked_ms.load(Ordering::Relaxed);
        if checked_ms != 0
            && now_ms.saturating_sub(checked_ms) < STALL_CHECK_INTERVAL.as_millis() as u64
        {
            return;
        }
        self.0.checked_ms.store(now_ms, Ordering::Relaxed);
        let is_idle = |call: &&Arc<Call>| {
            let handed_ms = call.handed_ms.load(Ordering::Relaxed);
            handed_ms != 0 && now_ms.saturating_sub(handed_ms) >= WAIT_TIMEOUT.as_millis() as u64
        };
        let idle: Vec<Arc<Call>> = self
            .0
            .clients
            .lock()
            .calls
            .values()
            .filter(is_idle)
            .cloned()
            .collect();
        if !idle.is_empty() {
            tracing::debug!(
                calls = idle.len(),
                "disconnecting clients that stopped reading"
            );
        }
        idle.iter().for_each(|call| (call.disconnect)());
    }
}

impl Permit {
    fn new(permit: quorate_budget::Permit, bytes: usize) -> Self {
        Self {
            _permit: permit,
            _holding: Holding::new(Component::Outbox, bytes),
        }
    }
}

impl Taker {
    /// Records that the client was handed part of the response.
    pub fn handed(&self) {
        self.call
            .handed_ms
            .store(self.send_budget.now_ms(), Ordering::Relaxed);
    }

    /// Records that the client has read everything so far.
    pub fn took(&self) {
        self.call.handed_ms.store(0, Ordering::Relaxed);
    }
}

impl Drop for Taker {
    fn drop(&mut self) {
        self.send_budget.0.clients.lock().calls.remove(&self.id);
    }
}

/// A stream of buffered responses. A response's budget is released when the client polls for the
/// next response.
pub struct Ready<T> {
    items: mpsc::Receiver<(T, Option<Permit>)>,
    last: Option<Permit>,
}

/// The sending half of [`Ready`]. Each item carries its permit.
pub(crate) type Outgoing<T> = mpsc::Sender<(T, Option<Permit>)>;

impl<T> Ready<T> {
    /// Creates a channel that buffers up to `waiting_max` items.
    pub(crate) fn new(waiting_max: usize) -> (Outgoing<T>, Self) {
        let (sender, items) = mpsc::channel(waiting_max);
        (sender, Self { items, last: None })
    }
}

impl<T> Stream for Ready<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.last = None;
        let next = ready!(self.items.poll_recv(cx));
        Poll::Ready(next.map(|(item, permit)| {
            self.last = permit;
            item
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::atomic::AtomicBool;

    use futures::StreamExt as _;

    use super::*;

    const LONG: usize = 16 * 1024 * 1024;

    fn exhaust(send_budget: &SendBudget, bytes: usize) -> Vec<Permit> {
        std::iter::from_fn(|| send_budget.try_acquire("shop", bytes).ok()).collect()
    }

    async fn waits(future: Pin<&mut impl Future>) -> bool {
        tokio::time::timeout(WAIT_TIMEOUT, future).await.is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn small_and_large_unread_responses_have_separate_memory_budgets() {
        let send_budget = SendBudget::default();
        let long = exhaust(&send_budget, LONG);
        assert_eq!(long.len(), 4);
        let short = exhaust(&send_budget, 1);
        assert_eq!(short.len() * LEAST_BYTES, SHORT_BUDGET_BYTES / 4 * 3);
        assert!(
            send_budget.try_acquire("bank", LONG).is_ok()
                && send_budget.try_acquire("bank", 1).is_ok()
        );
        drop((long, short));
        assert!(
            send_budget.try_acquire("shop", usize::MAX).is_ok(),
            "whatever is longest has room"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn budget_is_stuck_while_no_waiting_response_gets_memory() {
        let send_budget = SendBudget::default();
        let held = exhaust(&send_budget, LONG);
        let mut next = std::pin::pin!(send_budget.acquire("shop", LONG));
        for is_stuck in [false, false, false, true] {
            assert!(waits(next.as_mut()).await);
            assert_eq!(send_budget.is_stuck(), is_stuck);
        }
        drop(held);
        assert!(!waits(next).await && !send_budget.is_stuck());
    }

    #[tokio::test(start_paused = true)]
    async fn response_waiting_for_memory_budget_holds_no_data() {
        let send_budget = SendBudget::default();
        let (sender, mut ready) = Ready::new(1);
        let mut permits = exhaust(&send_budget, LONG);
        sender.send(((), permits.pop())).await.expect("it is open");
        let made = RefCell::new(Vec::new());
        let make = || {
            let item = Arc::new(());
            made.borrow_mut().push(Arc::downgrade(&item));
            Ok::<_, ()>((item, LONG))
        };
        let kept = || {
            made.borrow()
                .iter()
                .map(|item| item.strong_count())
                .collect::<Vec<_>>()
        };
        let mut second = std::pin::pin!(send_budget.build_response("shop", make));
        assert!(waits(second.as_mut()).await);
        assert!(ready.next().await.is_some());
        assert!(
            waits(second.as_mut()).await,
            "the client may not have it yet"
        );
        assert_eq!(kept(), [0]);
        assert!(futures::poll!(ready.next()).is_pending());
        let (_item, permit) = second.await.expect("it is made");
        assert!(permit.is_some());
        assert_eq!(kept(), [0, 1], "it was made again");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_client_is_disconnected_only_when_other_responses_wait_for_memory() {
        let send_budget = SendBudget::default();
        let taker = || {
            let gone = Arc::new(AtomicBool::new(false));
            let says = Arc::clone(&gone);
            (
                send_budget.taker(move || says.store(true, Ordering::Relaxed)),
                gone,
            )
        };
        let [idle, slow, done] = [taker(), taker(), taker()];
        done.0.took();
        tokio::time::advance(100 * WAIT_TIMEOUT).await;
        slow.0.handed();
        let gone = |of: &(Taker, Arc<AtomicBool>)| of.1.load(Ordering::Relaxed);
        let mut permits = exhaust(&send_budget, LONG);
        assert!(gone(&idle) && !gone(&slow) && !gone(&done));
        let mut waits = std::pin::pin!(send_budget.acquire("shop", LONG));
        assert!(
            tokio::time::timeout(WAIT_TIMEOUT - STALL_CHECK_INTERVAL, &mut waits)
                .await
                .is_err()
        );
        assert!(!gone(&slow));
        assert!(
            tokio::time::timeout(2 * STALL_CHECK_INTERVAL, &mut waits)
                .await
                .is_err()
        );
        assert!(gone(&slow) && !gone(&done));
        permits.pop();
        assert!(
            tokio::time::timeout(STALL_CHECK_INTERVAL, waits)
                .await
                .is_ok()
        );
    }
}
