//! Memory budgets that no single owner, usually a namespace, can exhaust.
//!
//! An owner may hold at most three times as many bytes as remain free. A lone owner can therefore
//! take three quarters of the budget, and each further owner three quarters of the rest. An owner
//! that holds nothing may take whatever is free. Requests of one owner wait in order, and never
//! behind those of another.

pub mod node;
pub mod upload;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

const HELD_PER_FREE: usize = 3;

/// A memory budget in bytes. Clones share it.
#[derive(Clone)]
pub struct Budget(Arc<Mutex<State>>);

/// One owner's access to a budget.
#[derive(Clone)]
pub struct Share {
    budget: Budget,
    owner: Arc<str>,
}

/// Holds bytes until it is dropped.
pub struct Permit {
    share: Share,
    bytes: usize,
}

#[derive(Default)]
struct State {
    total: usize,
    used: usize,
    held: BTreeMap<Arc<str>, usize>,
    waiting: BTreeMap<Arc<str>, Queue>,
    last_waiter: u64,
    /// Whether each owner's oldest and newest requests are served in turn; see
    /// [`Budget::alternating`].
    alternates: bool,
}

/// The waiting requests of one owner, oldest first.
#[derive(Default)]
struct Queue {
    waiters: VecDeque<Waiter>,
    is_newest_next: bool,
}

impl Queue {
    fn next(&self) -> Option<&Waiter> {
        match self.is_newest_next {
            true => self.waiters.back(),
            false => self.waiters.front(),
        }
    }

    fn index_of(&self, id: u64) -> Option<usize> {
        self.waiters.binary_search_by_key(&id, |it| it.id).ok()
    }
}

struct Waiter {
    id: u64,
    bytes: usize,
    waker: Waker,
}

/// A waiting request's place in its owner's queue. Dropping it leaves the queue.
struct Place<'a>(&'a Share, u64);

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0.lock();
        write!(f, "{} of {} used", state.used, state.total)
    }
}

impl Budget {
    /// Creates a budget of `bytes`. A request for more than that takes the whole budget.
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            total: bytes,
            ..State::default()
        })))
    }

    /// Like [`Self::new`], but serves an owner's oldest and newest requests in turn. A new request
    /// then need not wait for a long queue of stalled ones, and none waits forever.
    fn alternating(bytes: usize) -> Self {
        let budget = Self::new(bytes);
        budget.0.lock().alternates = true;
        budget
    }

    /// The named owner's access to the budget.
    pub fn share(&self, owner: impl Into<Arc<str>>) -> Share {
        Share {
            budget: self.clone(),
            owner: owner.into(),
        }
    }

    /// The bytes that all owners hold.
    pub fn used(&self) -> usize {
        self.0.lock().used
    }

    /// Changes the budget's size. Call it only while no request waits. Existing permits stay valid,
    /// even if they exceed the new size.
    fn resize(&self, bytes: usize) {
        self.0.lock().total = bytes;
    }
}

impl State {
    fn fits(&self, owner: &str, bytes: usize) -> bool {
        let bytes = bytes.min(self.total);
        let Some(left) = self.total.checked_sub(self.used + bytes) else {
            return false;
        };
        self.held
            .get(owner)
            .is_none_or(|held| held + bytes <= left.saturating_mul(HELD_PER_FREE))
    }

    fn take(&mut self, share: &Share, bytes: usize) -> Permit {
        let bytes = bytes.min(self.total).max(1);
        self.used += bytes;
        *self.held.entry(Arc::clone(&share.owner)).or_default() += bytes;
        Permit {
            share: share.clone(),
            bytes,
        }
    }

    fn is_contended(&self, owner: &str) -> bool {
        let own = self.held.get(owner);
        (self.waiting.keys()).any(|other| **other == *owner || self.held.get(other) < own)
    }

    fn wake(&self) {
        for (owner, queue) in &self.waiting {
            queue
                .next()
                .filter(|next| self.fits(owner, next.bytes))
                .inspect(|it| it.waker.wake_by_ref());
        }
    }
}

impl Share {
    /// Takes the bytes without waiting. Returns `None` if they do not fit, or if this owner has
    /// earlier requests waiting.
    pub fn try_acquire(&self, bytes: usize) -> Option<Permit> {
        let mut state = self.budget.0.lock();
        (!state.waiting.contains_key(&self.owner) && state.fits(&self.owner, bytes))
            .then(|| state.take(self, bytes))
    }

    /// Waits until the bytes fit. Cancel safe.
    pub async fn acquire(&self, bytes: usize) -> Permit {
        if let Some(permit) = self.try_acquire(bytes) {
            return permit;
        }
        let place = self.enqueue_waiter(bytes);
        poll_fn(|cx| {
            let mut state = self.budget.0.lock();
            let fits = state.fits(&self.owner, bytes);
            let alternates = state.alternates;
            let Some(queue) = state.waiting.get_mut(&self.owner) else {
                return Poll::Pending;
            };
            if fits && queue.next().is_some_and(|next| next.id == place.1) {
                queue.is_newest_next ^= alternates;
                return Poll::Ready(state.take(self, bytes));
            }
            if let Some(at) = queue.index_of(place.1) {
                queue.waiters[at].waker.clone_from(cx.waker());
            }
            Poll::Pending
        })
        .await
    }

    fn enqueue_waiter(&self, bytes: usize) -> Place<'_> {
        let mut state = self.budget.0.lock();
        state.last_waiter += 1;
        let id = state.last_waiter;
        let waker = Waker::noop().clone();
        state
            .waiting
            .entry(Arc::clone(&self.owner))
            .or_default()
            .waiters
            .push_back(Waiter { id, bytes, waker });
        Place(self, id)
    }

    /// Charges bytes that are already in memory, even if that exceeds the budget. [`Self::fits`]
    /// tells beforehand whether there is room.
    pub fn charge(&self, bytes: usize) -> Permit {
        self.budget.0.lock().take(self, bytes)
    }

    /// Whether the owner may hold this many more bytes.
    pub fn fits(&self, bytes: usize) -> bool {
        self.budget.0.lock().fits(&self.owner, bytes)
    }

    /// Whether a request is waiting, either from this owner or from an owner that holds fewer
    /// bytes.
    pub fn is_contended(&self) -> bool {
        self.budget.0.lock().is_contended(&self.owner)
    }

    /// Whether this owner holds at least as many bytes as the budget has free.
    fn holds_as_much_as_is_free(&self) -> bool {
        let state = self.budget.0.lock();
        let held = state.held.get(&self.owner).copied().unwrap_or(0);
        held >= state.total.saturating_sub(state.used)
    }
}

impl Permit {
    /// Adds the bytes of `other` to this permit. Both must come from the same share.
    fn merge(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let Self(share, id) = *self;
        let mut state = share.budget.0.lock();
        let Some(queue) = state.waiting.get_mut(&share.owner) else {
            return;
        };
        if let Some(at) = queue.index_of(id) {
            queue.waiters.remove(at);
        }
        if queue.waiters.is_empty() {
            state.waiting.remove(&share.owner);
        }
        state.wake();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.share.budget.0.lock();
        state.used -= self.bytes;
        match state.held.get_mut(&self.share.owner) {
            Some(held) if *held > self.bytes => *held -= self.bytes,
            _ => drop(state.held.remove(&self.share.owner)),
        }
        state.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    fn acquire_all(share: &Share) -> Vec<Permit> {
        std::iter::from_fn(|| share.try_acquire(1)).collect()
    }

    #[test]
    fn one_tenant_can_take_at_most_three_quarters_of_the_remaining_memory_budget() {
        let budget = Budget::new(640);
        let held = ["a", "b", "c"].map(|owner| acquire_all(&budget.share(owner)));
        assert_eq!(held.each_ref().map(Vec::len), [480, 120, 30]);
        assert!(
            budget.share("d").try_acquire(11).is_none()
                && budget.share("d").try_acquire(10).is_some()
        );
        drop(held);
        assert!(budget.used() == 0 && budget.0.lock().held.is_empty());
        assert!(budget.share("a").try_acquire(usize::MAX).is_some());
    }

    #[tokio::test]
    async fn request_waiting_for_memory_blocks_only_later_requests_of_the_same_tenant() {
        let budget = Budget::new(100);
        let greedy = budget.share("greedy");
        let other = budget.share("other");
        let _held = greedy.try_acquire(70);
        let mut large = Box::pin(greedy.acquire(20));
        let mut small = pin!(greedy.acquire(1));
        assert!(poll!(&mut large).is_pending() && poll!(&mut small).is_pending());
        assert!(greedy.is_contended() && !other.is_contended());
        assert!(other.try_acquire(20).is_some());
        drop(large);
        assert!(poll!(&mut small).is_ready() && !greedy.is_contended());
    }

    #[tokio::test]
    async fn an_owner_is_asked_to_give_way_to_one_that_holds_less() {
        let budget = Budget::new(100);
        let [greedy, other] = ["greedy", "other"].map(|owner| budget.share(owner));
        let _held = greedy.charge(75);
        let mut waiting = pin!(other.acquire(30));
        assert!(poll!(&mut waiting).is_pending() && greedy.is_contended());
    }

    #[tokio::test]
    async fn releasing_budget_wakes_all_waiting_requests_that_fit() {
        let budget = Budget::new(100);
        let held = budget.share("a").charge(100);
        let waiting = ["a", "a", "b"].map(|owner| {
            let share = budget.share(owner);
            tokio::spawn(async move { share.acquire(10).await })
        });
        tokio::task::yield_now().await;
        assert!(budget.share("a").is_contended());
        drop(held);
        let _permits = futures::future::join_all(waiting).await;
        assert_eq!(budget.used(), 30);
    }
}
