//! Preserves per-key order when an existing queue is partitioned. The new partitions deliver
//! nothing until partition 0 has finished the messages from before the partitioning.

use quorate_machine::command::{Definition, OnExhausted, Order, Selector};
use quorate_machine::limits::{CUT_CHECK_MS, CUT_PARKED_MAX};
use quorate_machine::reply::Refusal;

use crate::fields::require;
use crate::naive::{At, Naive, Queue, Sub};
use crate::namespaces::parts;

/// A subscription's wait for the messages from before its queue was partitioned.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cut {
    /// The queue's next position at the time it was partitioned. 0 means that no partition waits
    /// for the older messages any more.
    pub position: u64,
    /// Where the next check for unfinished messages from before the partitioning begins. Messages
    /// before this position cannot be redriven.
    pub checked: u64,
    /// Whether this partition delivers nothing until partition 0 has finished the messages from
    /// before the partitioning.
    pub is_held: bool,
    /// The lower bound for new lease tokens. It is the token that partition 0 had reached when it
    /// finished the messages from before the partitioning.
    pub token_floor: u64,
}

impl Sub {
    /// Whether the subscription grants no leases, because it is paused or waits for partition 0.
    pub fn is_stopped(&self) -> bool {
        self.is_paused || self.cut.is_held
    }

    /// Whether the selector covers a parked message that newer messages with the same key may have
    /// overtaken. That can happen if the message predates the queue's partitioning, and the other
    /// partitions have stopped waiting for it.
    pub(crate) fn has_overtaken_parked(&self, selector: &Selector) -> bool {
        let is_selected = |position| {
            position >= selector.from_position
                && (selector.to_position == 0 || position <= selector.to_position)
        };
        self.open()
            .filter(|row| matches!(row.at, At::Parked { .. }))
            .any(|row| row.position < self.cut.checked && is_selected(row.position))
    }

    fn parking_lets_key_continue(&self) -> bool {
        ![OnExhausted::ParkKey, OnExhausted::Block].contains(&self.settings.on_exhausted())
    }

    fn end_wait_for_old_messages(&mut self) {
        self.cut = Cut {
            checked: self.cut.position,
            token_floor: self.last_token + 1,
            ..Cut::default()
        };
    }

    /// The position of the first message from before the partitioning that the new partitions must
    /// still wait for. Skips parked messages that do not block their key, but at most `skips_left`
    /// of them.
    fn first_awaited_old_position(&self, skips_left: &mut u64) -> Option<u64> {
        let unchecked = self.cut.checked..self.cut.position;
        let unfinished = self.open().filter(|row| row.at != At::Done);
        for row in unfinished.filter(|row| unchecked.contains(&row.position)) {
            let is_aside =
                self.parking_lets_key_continue() && row.at == At::Parked { blocks: false };
            if !is_aside || *skips_left == 0 {
                return Some(row.position);
            }
            *skips_left -= 1;
        }
        None
    }
}

impl Queue {
    pub(super) fn begin_wait_for_old_messages(&mut self, now_ms: u64) -> Result<(), Refusal> {
        let position = self.next_position();
        for sub in self.subs.values_mut() {
            if sub.order() != Order::Key {
                continue;
            }
            let would_block = |row| {
                sub.is_parked(row) && !sub.parking_lets_key_continue() || row.at == At::Delayed
            };
            require(!sub.open().any(would_block), "partitions")?;
            sub.cut.position = position;
        }
        self.end_waits_if_old_messages_done();
        self.schedule_cut_check(now_ms);
        Ok(())
    }

    /// After a queue is partitioned, key-ordered subscriptions wait until partition 0 has finished
    /// the older messages. If any still waits, this makes newly created ones wait too.
    pub(super) fn make_new_subs_wait_for_old_messages(&mut self, before: &Definition) {
        let position = before.subs.iter().map(|sub| sub.cut).max().unwrap_or(0);
        for (name, sub) in &mut self.subs {
            if sub.order() == Order::Key && !before.subs.iter().any(|old| old.name == *name) {
                sub.cut.position = position;
            }
        }
    }

    fn waiting_subs(&mut self) -> impl Iterator<Item = &mut Sub> {
        self.subs.values_mut().filter(|sub| sub.cut.position != 0)
    }

    pub(super) fn end_all_waits_for_old_messages(&mut self) {
        self.waiting_subs().for_each(Sub::end_wait_for_old_messages);
        self.subs.values_mut().for_each(|sub| sub.cut.checked = 0);
    }

    fn end_waits_if_old_messages_done(&mut self) -> bool {
        let before = self.waiting_subs().count();
        let mut skips_left = CUT_PARKED_MAX;
        for sub in self.waiting_subs() {
            match sub.first_awaited_old_position(&mut skips_left) {
                Some(position) => sub.cut.checked = position,
                None => sub.end_wait_for_old_messages(),
            }
        }
        self.waiting_subs().count() < before
    }

    fn schedule_cut_check(&mut self, now_ms: u64) {
        let is_waiting = self.waiting_subs().count() > 0;
        self.cut_check_ms = is_waiting.then_some(now_ms + CUT_CHECK_MS);
    }
}

impl Naive {
    /// Fires the timer that checks whether this newly partitioned queue has finished its old
    /// messages.
    pub(crate) fn check_cut(&mut self, id: u64) {
        let found = self.queues.iter().find(|(_, queue)| queue.id == id);
        let Some(place) = found.map(|(place, _)| place.clone()) else {
            return;
        };
        let (namespace, name) = parts(&place);
        // Ignore a refusal, which a full outbox to another partition can cause. The next check
        // tries again to tell the other partitions to start delivering.
        let _ = self.atomically(|own| {
            if own
                .queue_in_any_partition(namespace, name)?
                .end_waits_if_old_messages_done()
            {
                let definition = own.definition(namespace, name);
                let count = definition.partitions;
                own.send_definition(namespace, definition, count)?;
            }
            Ok(())
        });
        if let Some(queue) = self.queues.get_mut(&place) {
            queue.schedule_cut_check(self.now_ms);
        }
    }
}
