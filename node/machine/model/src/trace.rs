//! The reference model's message traces: every lifecycle event of each message.

use quorate_machine::tables::EventKind;

use crate::event::Event;
use crate::naive::{At, Queue, Sub};

impl Sub {
    /// Records a trace event for a message. Call before changing the message's state, except when a
    /// lease begins.
    pub(crate) fn trace(&mut self, position: u64, kind: EventKind, reason: &str) {
        let row = self.row(position);
        let (consumer, token, attempt) = match row.at {
            At::Leased {
                consumer, token, ..
            } => (consumer, token, row.attempt),
            _ => (0, 0, 0),
        };
        self.traced.push(Event {
            position,
            kind,
            consumer,
            token,
            attempt,
            reason: reason.into(),
        });
        self.record_outcome(position, kind);
    }
}

impl Queue {
    /// Records a message's trace event that applies to all subscriptions.
    pub(crate) fn trace(&mut self, position: u64, kind: EventKind) {
        self.traced.push(Event::without_lease(position, kind));
    }
}
