//! Assigns ready messages to consumers in the reference model.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_machine::command::{Order, Role};
use quorate_machine::effect::Effect;
use quorate_machine::tables::EventKind;
use quorate_machine::work::Kind;

use crate::naive::{At, Consumer, Naive, Queue, Sub, take_step};

/// A consumer, its credit in messages and bytes, and its priority.
type ConsumerCredit = (u64, usize, u64, i32);

/// The bytes of each message of a queue, by position.
type Sizes = BTreeMap<u64, u64>;

impl Queue {
    fn message_sizes(&self) -> Sizes {
        (self.before + 1..)
            .zip(&self.messages)
            .map(|(at, message)| (at, message.bytes.len() as u64))
            .collect()
    }
}

impl Naive {
    /// Recomputes the unused credit of each subscription's consumers. Call it before a publish.
    /// Published messages that fit in this credit are leased at once, so they do not count against
    /// the queue's limits on ready messages.
    pub(crate) fn update_free_credit(&mut self) {
        for queue in self
            .queues
            .values_mut()
            .filter(|queue| queue.declared.options.ready_limit.is_some())
        {
            let sizes = queue.message_sizes();
            for sub in queue.subs.values_mut() {
                let free = sub
                    .consumer_credits(&self.consumers)
                    .into_iter()
                    .map(|one| sub.free_slots(&sizes, one) as u64);
                sub.free_credit = if sub.is_stopped() { 0 } else { free.sum() };
            }
        }
    }

    /// Assigns ready messages to consumers in every subscription. If the real state machine reports
    /// that it stopped early, the model stops after the same number of messages.
    pub(crate) fn assign_all(&mut self) {
        let mut given: BTreeMap<(u64, u32), u64> = BTreeMap::new();
        // `given` holds the most messages that each subscription may lease. A subscription may have
        // assignments left over from an earlier Raft entry. Its limit is then 0, unless the real
        // state machine reports that it continued them.
        given.extend(
            self.unassigned
                .iter()
                .map(|place| (*place, 0))
                .filter(|_| self.told.is_some()),
        );
        while let Some(step) = take_step(&mut self.told, |step| step.kind == Kind::Assigned) {
            let place = (step.queue, step.sub);
            if step.first > 0 {
                given.insert(place, step.end);
            } else if given.remove(&place).is_none() {
                self.wrong
                    .get_or_insert_with(|| format!("{step:?}, and nothing of it was left"));
            }
        }
        let subs = || self.queues.values().flat_map(|queue| queue.subs.values());
        let exists = |place: &(u64, u32)| subs().any(|sub| (sub.queue, sub.id) == *place);
        self.unassigned = given.keys().copied().filter(exists).collect();
        for queue in self.queues.values_mut() {
            let sizes = queue.message_sizes();
            for sub in queue.subs.values_mut() {
                sub.counts_leases = !self.is_before_exchanges;
                let consumers = sub.consumer_credits(&self.consumers);
                let mut left = given.get(&(queue.id, sub.id)).copied().unwrap_or(u64::MAX);
                if !sub.is_stopped() {
                    sub.assign_ready_messages(
                        &sizes,
                        &consumers,
                        self.now_ms,
                        &mut left,
                        &mut self.effects,
                    );
                }
                if left > 0 && left < u64::MAX / 2 {
                    self.wrong.get_or_insert_with(|| {
                        format!("{left} more were handed out of {}", sub.id)
                    });
                }
            }
        }
    }
}

impl Sub {
    /// The subscription's consumers, with their credit. Two kinds get no credit: standby consumers,
    /// and consumers that have not yet moved to the subscription's new state after a seek or purge.
    fn consumer_credits(&self, all: &BTreeMap<u64, Consumer>) -> Vec<ConsumerCredit> {
        let own = || {
            all.iter()
                .filter(|(_, row)| (row.queue, row.sub) == (self.queue, self.id))
        };
        let active = own()
            .find(|(_, row)| row.role != Role::Passive)
            .map(|(id, _)| id);
        let credit = |id: &u64, row: &Consumer| {
            let is_standby = self.single_active && row.role != Role::Passive && Some(id) != active;
            if is_standby || self.following.contains_key(id) {
                0
            } else {
                row.credit as usize
            }
        };
        own()
            .map(|(id, row)| (*id, credit(id, row), row.credit_bytes, row.priority))
            .collect()
    }

    fn assign_ready_messages(
        &mut self,
        sizes: &Sizes,
        consumers: &[ConsumerCredit],
        now_ms: u64,
        left: &mut u64,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_limited() {
            while *left > 0
                && let Some((position, consumer)) = self.next_within_limits(sizes, consumers)
            {
                self.grant_lease(position, consumer, now_ms, effects);
                self.served_last = consumer;
                *left -= 1;
            }
            return;
        }
        if self.order() == Order::Total {
            // The single active consumer is the one that attached first, and so has the lowest id.
            let Some(active) = consumers.first() else {
                return;
            };
            while self.free_slots(sizes, *active) > 0 && *left > 0 {
                let Some(next) = self.domain_heads().first().copied() else {
                    return;
                };
                if self.row(next).is_suspect() && !self.held(active.0).is_empty() {
                    return;
                }
                self.grant_lease(next, active.0, now_ms, effects);
                *left -= 1;
            }
            return;
        }
        while let Some((position, consumer)) =
            self.next_suspect(sizes, consumers).filter(|_| *left > 0)
        {
            self.grant_lease(position, consumer, now_ms, effects);
            self.served_last = consumer;
            *left -= 1;
        }
        let mut consumers = consumers.to_vec();
        if self.has_suspects() {
            let first = consumers
                .iter()
                .take(16)
                .position(|(_, credit, ..)| *credit > 0);
            first.map(|first| consumers.remove(first));
        }
        let consumers = &consumers[..];
        loop {
            while *left > 0 && self.assign_from_held_key(sizes, consumers, now_ms, effects) {
                *left -= 1;
            }
            if *left == 0 || !self.assign_round(sizes, consumers, now_ms, left, effects) {
                return;
            }
        }
    }

    /// Picks the first message that the rate and concurrency limits allow, and pairs it with the
    /// next consumer in round-robin order. Messages suspected of crashing consumers go first.
    fn next_within_limits(
        &self,
        sizes: &Sizes,
        consumers: &[ConsumerCredit],
    ) -> Option<(u64, u64)> {
        let allowed = self
            .available_positions()
            .into_iter()
            .filter(|position| self.limits_allow(*position));
        let position = allowed.min_by_key(|position| !self.row(*position).is_suspect())?;
        let is_suspect = self.row(position).is_suspect();
        let mut all = self.consumers_with_credit(sizes, consumers);
        if self.order() == Order::Total {
            all.retain(|one| Some(one) == consumers.first());
        } else if !is_suspect {
            all.sort_by_key(|(.., priority)| Reverse(*priority));
        }
        let taker = all
            .into_iter()
            .take(16)
            .find(|one| !is_suspect || self.held(one.0).is_empty())?;
        Some((position, taker.0))
    }

    /// How many more messages a consumer may take. This is 0 if its byte credit is used up, or if
    /// it holds a message that is suspected of crashing consumers.
    fn free_slots(
        &self,
        sizes: &Sizes,
        (consumer, credit, credit_bytes, _): ConsumerCredit,
    ) -> usize {
        let held = self.held(consumer);
        let bytes: u64 = held.iter().map(|position| sizes[position]).sum();
        let has_a_suspect = held.iter().any(|position| self.row(*position).is_suspect());
        if bytes >= credit_bytes || has_a_suspect {
            0
        } else {
            credit.saturating_sub(held.len())
        }
    }

    fn grant_lease(
        &mut self,
        position: u64,
        consumer: u64,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        self.count_delivery(position, now_ms);
        self.last_token = (self.last_token + 1).max(self.numbers_from);
        let token = self.last_token;
        let deadline_ms = now_ms.saturating_add(self.settings.lease_ms);
        self.row_mut(position).at = At::Leased {
            consumer,
            token,
            deadline_ms,
        };
        self.row_mut(position).leases += u32::from(self.counts_leases);
        self.trace(position, EventKind::Leased, "");
        effects.push(Effect::Assigned {
            consumer,
            lease: self.lease(position),
        });
    }

    /// Gives a consumer the next available message of a key that it already holds. Only the first
    /// eligible consumer is served. Returns whether a message was leased.
    fn assign_from_held_key(
        &mut self,
        sizes: &Sizes,
        consumers: &[ConsumerCredit],
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if self.order() != Order::Key {
            return false;
        }
        let holders = self.holders_by_key();
        for consumer in consumers
            .iter()
            .filter(|consumer| self.free_slots(sizes, **consumer) > 0)
        {
            for position in self
                .domain_heads()
                .into_iter()
                .filter(|at| !self.row(*at).is_suspect())
            {
                let held = holders
                    .get(&self.row(position).key)
                    .filter(|(holder, _)| *holder == consumer.0);
                if held.is_some_and(|(_, held)| *held < self.settings.per_key_inflight as usize) {
                    self.grant_lease(position, consumer.0, now_ms, effects);
                    return true;
                }
            }
        }
        false
    }

    /// The messages that any consumer could get, by priority and then position.
    fn available_positions(&self) -> Vec<u64> {
        let mut offered = self.domain_heads();
        if self.order() == Order::Key {
            let holders = self.holders_by_key();
            offered.retain(|position| !holders.contains_key(&self.row(*position).key));
        }
        offered.sort_by_key(|position| (Reverse(self.row(*position).priority), *position));
        offered
    }

    fn has_suspects(&self) -> bool {
        self.available_positions()
            .iter()
            .any(|position| self.row(*position).is_suspect())
    }

    /// The next message suspected of crashing consumers, and an idle consumer for it. The earliest
    /// attached consumer is preferred.
    fn next_suspect(&self, sizes: &Sizes, consumers: &[ConsumerCredit]) -> Option<(u64, u64)> {
        let suspect = self
            .available_positions()
            .into_iter()
            .find(|position| self.row(*position).is_suspect())?;
        let first = consumers
            .iter()
            .take(16)
            .find(|(_, credit, ..)| *credit > 0);
        let others = self
            .consumers_with_credit(sizes, consumers)
            .into_iter()
            .take(16);
        let mut all = first.copied().into_iter().chain(others);
        let idle =
            all.find(|one| self.free_slots(sizes, *one) > 0 && self.held(one.0).is_empty())?;
        Some((suspect, idle.0))
    }

    /// The consumers with credit left, in round-robin order. The list starts after the consumer
    /// that was served last.
    fn consumers_with_credit(
        &self,
        sizes: &Sizes,
        consumers: &[ConsumerCredit],
    ) -> Vec<ConsumerCredit> {
        let mut waiting: Vec<ConsumerCredit> = consumers
            .iter()
            .copied()
            .filter(|one| self.free_slots(sizes, *one) > 0)
            .collect();
        let served = waiting
            .iter()
            .filter(|(id, ..)| *id <= self.served_last)
            .count();
        waiting.rotate_left(served);
        waiting
    }

    /// Shares the available messages among the consumers with credit left, for one round.
    fn assign_round(
        &mut self,
        sizes: &Sizes,
        consumers: &[ConsumerCredit],
        now_ms: u64,
        left: &mut u64,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let mut offered = self.available_positions();
        offered.retain(|position| !self.row(*position).is_suspect());
        let mut waiting = self.consumers_with_credit(sizes, consumers);
        let highest = waiting.iter().map(|(.., priority)| *priority).max();
        waiting.retain(|(.., priority)| Some(*priority) == highest);
        if offered.is_empty() || waiting.is_empty() {
            return false;
        }
        let share = offered.len().div_ceil(waiting.len());
        for consumer in waiting {
            let limit = usize::try_from(*left).unwrap_or(usize::MAX);
            let take = self
                .free_slots(sizes, consumer)
                .min(share)
                .min(offered.len())
                .min(limit);
            for _ in 0..take {
                if self.free_slots(sizes, consumer) == 0 {
                    break; // its byte credit is used up
                }
                self.grant_lease(offered.remove(0), consumer.0, now_ms, effects);
                self.served_last = consumer.0;
                *left -= 1;
            }
        }
        true
    }
}
