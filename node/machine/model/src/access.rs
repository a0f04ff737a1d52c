//! Finds rows and messages in the model's state.

use quorate_machine::command::Order;
use quorate_machine::effect::Lease;
use quorate_machine::reply::Refusal;

use crate::naive::{At, Message, Queue, Row, Sub, Together};

impl Message {
    /// When the message expires, if it has a TTL.
    pub fn expires_ms(&self) -> Option<u64> {
        (self.ttl_ms > 0).then(|| self.due_ms.saturating_add(self.ttl_ms))
    }
}

impl Sub {
    /// The subscription's delivery order.
    pub fn order(&self) -> Order {
        Order::try_from(self.settings.order).unwrap_or(Order::None)
    }

    /// The subscription's per-message states, skipping the leading ones that are known to be done.
    pub fn open(&self) -> impl Iterator<Item = &Row> {
        self.rows[self.done_up_to..].iter()
    }

    /// Whether the queue has messages that this subscription has not scanned yet.
    pub fn is_behind(&self) -> bool {
        self.open().any(|row| row.at == At::Unseen)
    }

    pub(crate) fn open_rows_mut(&mut self) -> impl Iterator<Item = &mut Row> {
        self.rows[self.done_up_to..].iter_mut()
    }

    /// The positions that a consumer holds.
    pub fn held(&self, consumer: u64) -> Vec<u64> {
        let is_held =
            |row: &&Row| matches!(row.at, At::Leased { consumer: c, .. } if c == consumer);
        self.open()
            .filter(is_held)
            .map(|row| row.position)
            .collect()
    }

    /// Whether a consumer holds a position under this token.
    pub(crate) fn is_held(&self, consumer: u64, position: u64, token: u64) -> bool {
        self.find(position).is_some_and(
            |row| matches!(row.at, At::Leased { consumer: c, token: t, .. } if c == consumer && t == token),
        )
    }

    /// The subscription's state for the message at `position`, if it has one.
    pub fn find(&self, position: u64) -> Option<&Row> {
        let index = position.checked_sub(1)?.checked_sub(self.before)?;
        self.rows.get(index as usize)
    }

    /// The subscription's state for the message at `position`, which must exist.
    pub fn row(&self, position: u64) -> &Row {
        &self.rows[(position - 1 - self.before) as usize]
    }

    pub(crate) fn row_mut(&mut self, position: u64) -> &mut Row {
        &mut self.rows[(position - 1 - self.before) as usize]
    }

    /// The lease at a position, which must be leased.
    pub(crate) fn lease(&self, position: u64) -> Lease {
        let row = self.row(position);
        let At::Leased {
            token, deadline_ms, ..
        } = row.at
        else {
            panic!("{position} is not leased")
        };
        Lease {
            namespace: self.namespace,
            queue: self.queue,
            first_position: position,
            count: 1,
            first_token: token,
            attempt: row.attempt,
            redelivered: row.leases > 1,
            deadline_ms,
        }
    }
}

impl Queue {
    /// The position after the last message.
    pub fn next_position(&self) -> u64 {
        self.before + self.messages.len() as u64 + 1
    }

    /// The position that the next published message gets. It skips ahead after a data loss.
    pub fn next_given(&self) -> u64 {
        self.next_position().max(self.numbers_from)
    }

    /// The range of positions of all the queue's messages.
    pub fn positions(&self) -> std::ops::Range<u64> {
        self.before + 1..self.next_position()
    }

    /// The message at a position, if there is one.
    pub fn find(&self, position: u64) -> Option<&Message> {
        let index = position.checked_sub(1)?.checked_sub(self.before)?;
        self.messages.get(index as usize)
    }

    /// The message at a position, which must exist.
    pub fn message(&self, position: u64) -> &Message {
        &self.messages[(position - 1 - self.before) as usize]
    }

    /// The messages from a position on.
    pub fn messages_from(&self, position: u64) -> &[Message] {
        &self.messages[(position - 1 - self.before) as usize..]
    }

    /// Whether the message at a position is stored.
    pub fn is_stored(&self, position: u64) -> bool {
        self.batches
            .iter()
            .any(|batch| (batch.first..batch.end).contains(&position))
    }

    /// The position of the oldest stored message, or the next position if none is stored.
    pub fn first_stored(&self) -> u64 {
        self.batches
            .first()
            .map_or_else(|| self.next_position(), |batch| batch.first)
    }

    /// Looks up a subscription. An empty name means `default`.
    pub(crate) fn sub(&mut self, name: &str) -> Result<&mut Sub, Refusal> {
        let name = if name.is_empty() { "default" } else { name };
        self.subs
            .get_mut(name)
            .ok_or_else(|| Refusal::UnknownSubscription(name.into()))
    }

    /// Removes the batches that no subscription needs and retention does not keep.
    pub(crate) fn remove_unneeded_batches(&mut self) {
        for sub in self.subs.values_mut() {
            let open = sub.done_up_to;
            sub.done_up_to += sub.rows[open..]
                .iter()
                .take_while(|row| row.at == At::Done)
                .count();
        }
        self.batches = self
            .batches
            .iter()
            .filter(|batch| self.is_needed(batch))
            .cloned()
            .collect();
    }

    /// Whether a subscription needs a batch, or retention keeps it.
    pub(crate) fn is_needed(&self, batch: &Together) -> bool {
        // Messages that a subscription has not scanned yet keep their batch only if the retention
        // policy has `until_done`.
        let waits = self.settings.retain.until_done;
        let is_left = |at: At| at != At::Done && (waits || at != At::Unseen);
        let is_open = |position: u64| self.subs.values().any(|sub| is_left(sub.row(position).at));
        (batch.first..batch.end).any(is_open) || self.is_within_bounds(batch)
    }
}
