//! Reserves a message's memory as its bytes arrive, so that announcing a size costs nothing.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use crate::{Budget, Permit};

/// How many messages may exceed a budget. One owner gets only one of these.
const OVERDRAFTS: usize = 2;

impl Permit {
    /// Waits until it covers at least `needed` bytes of a message that needs `total` in the end,
    /// and returns how many it covers. Cancel safe.
    ///
    /// Incomplete messages could fill the budget, and wait for each other forever. So one of them
    /// at a time may finish beyond it.
    pub async fn grow(&mut self, needed: usize, total: usize) -> usize {
        if self.overdraft.is_some() {
            return total;
        }
        if self.bytes >= needed.min(total) {
            return self.bytes.min(total);
        }
        let target = needed.max(2 * self.bytes).min(total);
        let missing = target - self.bytes;
        let mut more = match self.share.try_acquire(missing) {
            Some(more) => more,
            None => match Box::pin(self.wait_for_more(missing)).await {
                Growth::Bytes(more) => more,
                Growth::Overdraft(overdraft) => {
                    self.overdraft = Some(Box::new(overdraft));
                    return total;
                }
            },
        };
        self.bytes += std::mem::take(&mut more.bytes);
        target
    }

    async fn wait_for_more(&self, bytes: usize) -> Growth {
        let overdrafts = (self.share.budget.0.lock().overdrafts)
            .get_or_insert_with(|| Budget::new(OVERDRAFTS))
            .share(self.share.owner.clone());
        let mut more = pin!(self.share.acquire(bytes));
        let mut overdraft = pin!(overdrafts.acquire(1));
        poll_fn(|cx| match more.as_mut().poll(cx) {
            Poll::Ready(more) => Poll::Ready(Growth::Bytes(more)),
            Poll::Pending => overdraft.as_mut().poll(cx).map(Growth::Overdraft),
        })
        .await
    }
}

enum Growth {
    Bytes(Permit),
    Overdraft(Permit),
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, poll};

    use super::*;

    #[test]
    fn a_permit_doubles_up_to_the_size_of_its_message() {
        let budget = Budget::new(1000);
        let mut permit = budget.share("a").charge(10);
        let covered = [5, 11, 70, 71].map(|needed| permit.grow(needed, 100).now_or_never());
        assert_eq!(covered, [10, 20, 70, 100].map(Some));
        assert_eq!(budget.used(), 100);
        drop(permit);
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn incomplete_messages_that_fill_the_budget_finish_one_at_a_time() {
        let budget = Budget::new(100);
        let [mut first, mut second, mut third] = [(); 3].map(|()| budget.share("a").charge(25));
        assert_eq!(first.grow(26, 90).now_or_never(), Some(90));
        let mut waiting = Box::pin(second.grow(90, 90));
        assert!(poll!(&mut waiting).is_pending());
        let mut other_owner = budget.share("b").charge(25);
        assert_eq!(other_owner.grow(90, 90).now_or_never(), Some(90));
        drop((first, other_owner));
        assert_eq!(poll!(&mut waiting), Poll::Ready(90));
        assert_eq!(third.grow(90, 90).now_or_never(), None);
    }
}
