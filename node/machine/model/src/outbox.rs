//! Outboxes in the reference model: forwarded copies of messages that wait, in order, until their
//! target accepts them.

use std::collections::VecDeque;

use quorate_machine::limits::{
    OUTBOX_RETRY_MS_MAX, OUTBOX_RETRY_MS_MIN, OUTBOXES_AT_FULL_RATE, PENDING_BYTES_MAX,
    PENDING_COPIES_MAX,
};
use quorate_machine::reply::Refusal;
use quorate_machine::tables::Blocked;
use quorate_machine::work::Kind;

use crate::forward::CopyResult;
use crate::given_up::Unsent;
use crate::naive::{Naive, take_step};
use crate::namespaces::parts;

/// The copies of one subscription's messages that wait for one target to accept them. Never empty.
#[derive(Clone, Debug)]
pub struct Outbox {
    copies: VecDeque<Unsent>,
    /// When a copy last left the outbox, or else when the outbox was created.
    since_ms: u64,
    pub(crate) due_ms: u64,
    blocked: Blocked,
}

impl Outbox {
    pub(crate) fn namespace(&self) -> Option<u32> {
        self.copies.front().map(|copy| copy.namespace)
    }
}

impl Outbox {
    /// Sets the time of the next retry. `others` is the number of the queue's other outboxes.
    fn schedule_retry(&mut self, now_ms: u64, blocked: Blocked, others: u64) {
        let wait_ms = (now_ms - self.since_ms).clamp(OUTBOX_RETRY_MS_MIN, OUTBOX_RETRY_MS_MAX);
        self.due_ms = now_ms
            + if blocked == Blocked::Unspecified {
                0
            } else {
                wait_ms * (1 + others / OUTBOXES_AT_FULL_RATE)
            };
        self.blocked = blocked;
    }
}

impl Naive {
    /// The number and total size of the copies of a queue's messages that wait to be forwarded.
    pub fn pending(&self, queue: u64) -> (u64, u64) {
        let all = self.outboxes.values().flat_map(|outbox| &outbox.copies);
        all.filter(|one| one.from.0 == queue)
            .fold((0, 0), |sum, one| (sum.0 + 1, sum.1 + one.bytes))
    }

    /// Counts the copies that wait for space in this target queue. Includes only copies from a
    /// client's publish to several queues (a fan-out), not dead letters.
    pub(crate) fn inbound_copy_count(&self, queue: u64) -> u64 {
        let all = self.outboxes.values().flat_map(|outbox| &outbox.copies);
        all.filter(|one| one.from.0 == queue && one.is_published() && one.class.is_none())
            .count() as u64
    }

    pub(crate) fn has_too_many_pending(&self, queue: u64) -> bool {
        let (messages, bytes) = self.pending(queue);
        messages - self.inbound_copy_count(queue) >= PENDING_COPIES_MAX
            || bytes >= PENDING_BYTES_MAX
    }

    pub(crate) fn outbox_of(&self, new: &Unsent) -> Option<u64> {
        let is_same = |one: &Unsent| {
            let exchange = |of: &Unsent| of.dead_letter.as_ref().map(|to| to.exchange.clone());
            (
                one.namespace,
                one.from.0,
                &one.subscription,
                &one.to,
                &one.only,
                &one.class,
                one.routed.is_some(),
                exchange(one),
            ) == (
                new.namespace,
                new.from.0,
                &new.subscription,
                &new.to,
                &new.only,
                &new.class,
                new.routed.is_some(),
                exchange(new),
            )
        };
        self.outboxes
            .iter()
            .find(|(_, outbox)| outbox.copies.front().is_some_and(is_same))
            .map(|(id, _)| *id)
    }

    fn count_outboxes(&self, queue: u64) -> u64 {
        let all = self
            .outboxes
            .values()
            .filter(|outbox| outbox.copies[0].from.0 == queue);
        if self.queues.values().any(|one| one.id == queue) {
            all.count() as u64
        } else {
            0
        }
    }

    pub(crate) fn move_to_outbox(&mut self, one: Unsent, why: Blocked) {
        let now_ms = self.now_ms;
        let known = self.outbox_of(&one);
        let others = self.count_outboxes(one.from.0);
        self.last_outbox += u64::from(known.is_none());
        let outbox = self
            .outboxes
            .entry(known.unwrap_or(self.last_outbox))
            .or_insert_with(|| {
                let mut new = Outbox {
                    copies: VecDeque::new(),
                    since_ms: now_ms,
                    due_ms: 0,
                    blocked: why,
                };
                new.schedule_retry(now_ms, why, others);
                new
            });
        outbox.copies.push_back(Unsent {
            is_purged: false,
            ..one
        });
    }

    /// Marks the waiting copies of a purged queue's messages, so that each is dropped if its next
    /// attempt fails.
    pub(crate) fn mark_pending_copies_purged(&mut self, queue: u64) {
        let all = self
            .outboxes
            .values_mut()
            .flat_map(|outbox| &mut outbox.copies);
        all.filter(|one| one.from.0 == queue)
            .for_each(|one| one.is_purged = true);
    }

    /// Retries forwarding from the outboxes that are due: as many copies as the real state machine
    /// reports, or all of them if the model runs alone.
    pub(crate) fn retry_outboxes(&mut self) {
        for (nth, id) in std::mem::take(&mut self.due_outboxes)
            .into_iter()
            .enumerate()
        {
            let all = if self.told.is_some() || !self.has_outboxes {
                0
            } else {
                u64::MAX
            };
            let step = take_step(&mut self.told, |step| {
                (step.kind, step.first) == (Kind::Retried, id)
            });
            let limit = step.map_or(all, |step| step.end);
            if limit > 0 {
                self.retry_outbox(id, limit);
            } else if nth == 0 && self.has_outboxes {
                self.record_mismatch(format!("outbox {id} is due, and was not tried"));
            }
        }
    }

    fn retry_outbox(&mut self, id: u64, limit: u64) {
        let Some(mut outbox) = self.outboxes.remove(&id) else {
            return;
        };
        let mut blocked = Blocked::Unspecified;
        let from = outbox.copies[0].from.0;
        outbox
            .copies
            .iter_mut()
            .for_each(|one| one.has_waited |= outbox.blocked == Blocked::Unroutable);
        for _ in 0..limit {
            let Some(one) = outbox
                .copies
                .front()
                .filter(|_| blocked == Blocked::Unspecified)
            else {
                break;
            };
            let source = self.queues.values().find(|queue| queue.id == one.from.0);
            let successors = source.and_then(|queue| match one.dead_letter {
                _ if one.routed.is_some() => Some(Vec::new()),
                Some(_) => Some(queue.declared.owners.clone()),
                None => {
                    let sub = queue.subs.get(&one.subscription)?;
                    Some(Vec::from_iter(
                        (sub.forward.to(one.from.2) == parts(&one.to).1).then_some(sub.owner),
                    ))
                }
            });
            let keeps = successors.is_some() && !one.is_purged;
            let mut owners = one.owners.clone();
            owners.extend(successors.into_iter().flatten().filter(|user| *user != 0));
            let aside = |class| Unsent {
                class: Some(class),
                has_waited: true,
                ..one.clone()
            };
            match self.try_send_copy(one, &owners) {
                CopyResult::WaitsWithClass(why, class) if keeps => {
                    self.move_to_outbox(aside(class), why)
                }
                CopyResult::Blocked(why @ Blocked::Unsuitable) if keeps && one.class.is_none() => {
                    self.move_to_outbox(aside(String::new()), why)
                }
                CopyResult::Blocked(why) if keeps => blocked = why,
                sent => self.record_result(one, &sent),
            }
            if blocked == Blocked::Unspecified {
                outbox.copies.pop_front();
                outbox.since_ms = self.now_ms;
            }
        }
        if let Some(one) = outbox.copies.front() {
            outbox.schedule_retry(self.now_ms, blocked, self.count_outboxes(one.from.0));
            self.outboxes.insert(id, outbox);
        } else if self.count_outboxes(from) == 0 {
            self.queues
                .values_mut()
                .filter(|queue| queue.id == from)
                .for_each(|queue| queue.class_headers.clear());
        }
    }

    /// Updates each queue's backpressure. A queue rejects publishes while too many of its messages
    /// wait to be forwarded, but it still accepts forwarded copies.
    pub(crate) fn set_backpressure(&mut self, applies: bool) {
        let of = |id| {
            (
                self.pending(id),
                self.has_too_many_pending(id) || self.inbound_copy_count(id) > 0,
            )
        };
        let pending: Vec<_> = self.queues.values().map(|queue| of(queue.id)).collect();
        for (queue, ((messages, bytes), is_over)) in self.queues.values_mut().zip(pending) {
            let is_over = applies && is_over;
            queue.pressure = is_over.then_some(Refusal::CopiesPending { messages, bytes });
        }
    }

    /// The owners of a redeclared binding or exchange: the caller, followed by the earlier owners
    /// that still exist.
    pub(crate) fn merged_owners(&self, before: &[u64]) -> Vec<u64> {
        let exists = |user: &u64| self.users.values().any(|known| known.id == *user);
        let others = before
            .iter()
            .copied()
            .filter(|user| *user != self.owner && exists(user));
        let limit = if self.has_outboxes && self.owner != 0 {
            8
        } else {
            1
        };
        [self.owner].into_iter().chain(others).take(limit).collect()
    }
}
