//! Limits on ready messages in the reference model. For each check, the model counts the ready
//! messages again instead of keeping a running total.

use std::cmp::Reverse;

use quorate_machine::command::{OnFull, Order};
use quorate_machine::reply::Refusal;
use quorate_machine::work::{Kind, Step};

use crate::naive::{At, Naive, Queue, Row, Sub, take_step};

impl Queue {
    /// The queue's length and byte limits on all unfinished messages. 0 means no limit. Both are 0
    /// if the queue's limits count only ready messages.
    pub(crate) fn total_limits(&self) -> (u64, u64) {
        if self.declared.options.ready_limit.is_some() {
            (0, 0)
        } else {
            (self.settings.max_length, self.settings.max_bytes)
        }
    }

    /// The length and byte limits on ready messages, if the queue has such limits and its overflow
    /// policy is `on_full`.
    fn ready_limits(&self, on_full: OnFull) -> Option<(u64, u64)> {
        let ready = self
            .declared
            .options
            .ready_limit
            .filter(|_| self.settings.on_full() == on_full)?;
        let limit = |given: u64, is_zero| {
            if given == 0 {
                u64::MAX
            } else {
                given - u64::from(is_zero && given == 1)
            }
        };
        Some((
            limit(self.settings.max_length, ready.zero_length),
            limit(self.settings.max_bytes, ready.zero_bytes),
        ))
    }

    fn ready_count_and_bytes(&self, sub: &Sub) -> (u64, u64) {
        let ready = sub.open().filter(|row| row.at == At::Ready);
        ready.fold((0, 0), |sum, row| {
            (sum.0 + 1, sum.1 + self.message(row.position).limited_bytes)
        })
    }

    pub(crate) fn check_ready_limit(&self, bodies: &[u64]) -> Result<(), Refusal> {
        let (Some((max_length, max_bytes)), Some(largest)) =
            (self.ready_limits(OnFull::Reject), bodies.iter().max())
        else {
            return Ok(());
        };
        let count = bodies.len() as u64;
        let more = bodies.iter().sum::<u64>();
        let all = || {
            self.subs
                .values()
                .map(|sub| (self.ready_count_and_bytes(sub), sub.free_credit))
        };
        // Messages that fit in the consumers' free credit are leased at once, so they do not count
        // against the limit. The exception is the last message of this publish, which always
        // counts.
        let in_front = |length: u64, free| (length + count - 1).saturating_sub(free);
        if all().any(|((length, _), free)| in_front(length, free) + 1 > max_length) {
            let holds = all().map(|((length, _), _)| length).max().unwrap_or(0);
            return Err(Refusal::QueueFull {
                what: "messages",
                holds,
                more: count,
                limit: max_length,
            });
        }
        let needed = |((length, bytes), free)| {
            if in_front(length, free) == 0 {
                *largest
            } else {
                bytes + more
            }
        };
        if all().any(|sub| needed(sub) > max_bytes) {
            let holds = all().map(|((_, bytes), _)| bytes).max().unwrap_or(0);
            return Err(Refusal::QueueFull {
                what: "bytes",
                holds,
                more,
                limit: max_bytes,
            });
        }
        Ok(())
    }

    /// The message that a subscription must drop next to get within the queue's limits on ready
    /// messages.
    fn next_to_drop(&self, name: &str) -> Option<u64> {
        let (max_length, max_bytes) = self.ready_limits(OnFull::DropOldest)?;
        let sub = &self.subs[name];
        let (length, bytes) = self.ready_count_and_bytes(sub);
        let turn = |row: &&Row| match sub.order() {
            Order::None if !sub.had_limits => {
                (!row.is_suspect(), Reverse(row.priority), row.position)
            }
            _ => (false, Reverse(0), row.position),
        };
        let next = sub
            .open()
            .filter(|row| row.at == At::Ready)
            .min_by_key(turn)?;
        (length > max_length || bytes > max_bytes).then_some(next.position)
    }

    /// Drops at most `limit` of the ready messages that exceed the queue's limits. Returns how many
    /// were dropped.
    fn drop_excess(&mut self, name: &str, limit: u64) -> u64 {
        let mut dropped = 0;
        while let Some(position) = self.next_to_drop(name).filter(|_| dropped < limit) {
            self.subs
                .get_mut(name)
                .expect("it exists")
                .drop_message(position, &mut Vec::new());
            dropped += 1;
        }
        dropped
    }

    pub(crate) fn trim_after_publish(&mut self, told: &mut Option<Vec<Step>>) {
        let place = (Kind::Trimmed, self.id, self.next_position());
        let mut stopped = Vec::new();
        while let Some(step) = take_step(told, |step| (step.kind, step.queue, step.first) == place)
        {
            stopped.push(step);
        }
        let idle = self.subs.iter().filter(|(_, sub)| sub.free_credit == 0);
        for (name, id) in idle
            .map(|(name, sub)| (name.clone(), sub.id))
            .collect::<Vec<_>>()
        {
            self.drop_excess(
                &name,
                stopped
                    .iter()
                    .find(|step| step.sub == id)
                    .map_or(u64::MAX, |step| step.end),
            );
        }
    }
}

impl Naive {
    /// The queues and subscriptions that exceed their limits on ready messages, and so must drop
    /// some.
    pub fn over_limit(&self) -> Vec<(String, String)> {
        let all = self
            .queues
            .iter()
            .flat_map(|(path, queue)| queue.subs.keys().map(move |sub| (path, queue, sub)));
        let is_handing_over = |sub: &Sub| {
            let own = Vec::from_iter(
                self.consumers
                    .values()
                    .filter(|one| (one.queue, one.sub) == (sub.queue, sub.id)),
            );
            sub.single_active && matches!(own[..], [first, _, ..] if first.credit == 0)
        };
        all.filter(|(_, queue, sub)| {
            queue.next_to_drop(sub).is_some() && !is_handing_over(&queue.subs[*sub])
        })
        .map(|(path, _, sub)| (path.clone(), sub.clone()))
        .collect()
    }

    /// At the start of a Raft entry, drops ready messages that exceed their queue's limits: as many
    /// as the real state machine reports, or all if the model runs alone.
    pub(crate) fn enforce_ready_limits(&mut self) {
        let mut steps = Vec::new();
        while let Some(step) = take_step(&mut self.told, |step| {
            step.kind == Kind::Trimmed && step.first == 0
        }) {
            steps.push(step);
        }
        let default_limit = if self.told.is_some() { 0 } else { u64::MAX };
        let mut left: u64 = steps.iter().map(|step| step.end).sum();
        for (path, name) in self.over_limit() {
            let queue = self.queues.get_mut(&path).expect("it exists");
            let step = steps
                .iter()
                .find(|step| (step.queue, step.sub) == (queue.id, queue.subs[&name].id));
            let limit = step.map_or(default_limit, |step| step.end);
            left = left.saturating_sub(queue.drop_excess(&name, limit));
        }
        if left > 0 {
            self.record_mismatch(format!(
                "{left} messages were dropped that were within their limit"
            ));
        }
        self.collect_copies_to_forward();
        self.queues
            .values_mut()
            .for_each(Queue::remove_unneeded_batches);
    }
}
