//! Simulates a consumer that processes a batch: it acknowledges, requeues or abandons each message
//! at random.
//!
//! On a strictly ordered queue, it stops at the first request whose outcome is unknown. It also
//! sends acknowledgements that would break the order, which the server must reject.

use std::time::Duration;

use futures::future::join_all;

use crate::history::Answer;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{Consumer, Delivery, ack, extend, release, retry};
use crate::workload::plan::{Mix, QueuePlan};
use crate::workload::settle::{await_batched, is_outcome_known};

/// To test late acknowledgements, a consumer waits until its lease has expired. It does so only if
/// the lease has at most this long left.
const LATE_MAX: Duration = Duration::from_secs(8);
/// How many unsettled deliveries to keep. Further ones are dropped.
const KEPT_MAX: usize = 32;

/// What the consumer does with a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Ack,
    Retry,
    Release,
    Extend,
    Late,
    Never,
}

/// Processes one batch of deliveries for a consumer.
pub(super) struct BatchProcessor<'a> {
    pub(super) cx: &'a Cx,
    pub(super) queue: &'a QueuePlan,
    pub(super) mix: Mix,
    pub(super) rng: &'a mut Rng,
    pub(super) consumer: &'a Consumer,
    /// Deliveries that are never settled, and are held until the session ends.
    pub(super) kept: &'a mut Vec<Delivery>,
}

impl BatchProcessor<'_> {
    /// Processes a batch. Returns `false` if the session must be abandoned to preserve the queue's
    /// order.
    pub(super) async fn process_batch(&mut self, mut hand: Vec<Delivery>) -> bool {
        if self.queue.total {
            return match self.rng.below(2) {
                0 => self.settle_in_order(hand).await,
                _ => self.settle_batched_in_order(hand).await,
            };
        }
        if self.rng.percent(40) {
            self.rng.shuffle(&mut hand);
        }
        match self.rng.below(5) {
            0 | 1 => {
                for delivery in hand {
                    self.settle_one(delivery).await;
                }
            }
            2 | 3 => self.settle_batched(hand).await,
            _ => self.ack_concurrently(hand).await,
        }
        true
    }

    fn choose_action(&mut self, delivery: &Delivery) -> Action {
        let Mix {
            retry,
            release,
            extend,
            late,
            never,
        } = self.mix;
        let shares = [
            (retry, Action::Retry),
            (release, Action::Release),
            (extend, Action::Extend),
            (late, Action::Late),
            (never, Action::Never),
        ];
        let mut drawn = self.rng.below(100);
        for (share, action) in shares {
            if drawn < share {
                let too_long = action == Action::Late && delivery.lease_left() > LATE_MAX;
                return if too_long { Action::Ack } else { action };
            }
            drawn -= share;
        }
        Action::Ack
    }

    /// Settles one delivery at a time, and stops at the first unknown outcome.
    async fn settle_in_order(&mut self, hand: Vec<Delivery>) -> bool {
        for delivery in hand {
            match self.settle_one(delivery).await {
                Some(answer) if is_outcome_known(&answer) => {}
                _ => return false,
            }
        }
        true
    }

    /// Acknowledges the first deliveries in one batch, then settles the rest one at a time.
    async fn settle_batched_in_order(&mut self, hand: Vec<Delivery>) -> bool {
        let mut batched = Vec::new();
        let mut rest = hand.into_iter();
        let mut other = None;
        for delivery in rest.by_ref() {
            match self.choose_action(&delivery) {
                Action::Ack => batched.push(ack::enqueue(self.cx, &self.queue.name, delivery)),
                action => {
                    other = Some((delivery, action));
                    break;
                }
            }
        }
        if !await_batched(self.cx, self.consumer, batched).await {
            return false;
        }
        if let Some((delivery, action)) = other {
            match self.perform(delivery, action).await {
                Some(answer) if is_outcome_known(&answer) => {}
                _ => return false,
            }
        }
        self.settle_in_order(rest.collect()).await
    }

    /// Settles the deliveries in one batch, so that the client library sends ranges of positions.
    async fn settle_batched(&mut self, hand: Vec<Delivery>) {
        let mut batched = Vec::new();
        let mut others = Vec::new();
        let queue = &self.queue.name;
        for delivery in hand {
            match self.choose_action(&delivery) {
                Action::Ack => batched.push(ack::enqueue(self.cx, queue, delivery)),
                Action::Retry => {
                    let after_ms = retry::sample(self.rng);
                    batched.push(retry::enqueue(self.cx, queue, delivery, after_ms));
                }
                Action::Release => {
                    let after_ms = release::sample(self.rng);
                    batched.push(release::enqueue(self.cx, queue, delivery, after_ms));
                }
                action => others.push((delivery, action)),
            }
        }
        await_batched(self.cx, self.consumer, batched).await;
        for (delivery, action) in others {
            self.perform(delivery, action).await;
        }
    }

    /// Acknowledges all deliveries concurrently, as separate workers would.
    async fn ack_concurrently(&mut self, hand: Vec<Delivery>) {
        let workers = hand
            .into_iter()
            .map(|delivery| ack::call(self.cx, &self.queue.name, delivery));
        join_all(workers).await;
    }

    async fn settle_one(&mut self, delivery: Delivery) -> Option<Answer> {
        let action = self.choose_action(&delivery);
        self.perform(delivery, action).await
    }

    /// Performs the action. Returns the response to the call that ended the lease, if any.
    async fn perform(&mut self, delivery: Delivery, action: Action) -> Option<Answer> {
        let cx = self.cx;
        let queue = &self.queue.name;
        match action {
            Action::Ack => Some(ack::call(cx, queue, delivery).await),
            Action::Retry => {
                let after_ms = retry::sample(self.rng);
                Some(retry::call(cx, queue, delivery, after_ms).await)
            }
            Action::Release => {
                let after_ms = release::sample(self.rng);
                Some(release::call(cx, queue, delivery, after_ms).await)
            }
            Action::Extend => {
                let by_ms = extend::sample(self.rng);
                extend::call(cx, queue, &delivery, by_ms).await;
                cx.think(self.rng, (0, 300)).await;
                Some(ack::call(cx, queue, delivery).await)
            }
            Action::Late => {
                let more = Duration::from_millis(self.rng.between(1, 1000));
                cx.pause(delivery.lease_left() + more).await;
                Some(ack::call(cx, queue, delivery).await)
            }
            Action::Never => {
                if self.kept.len() < KEPT_MAX && self.rng.percent(50) {
                    self.kept.push(delivery);
                }
                None
            }
        }
    }
}
