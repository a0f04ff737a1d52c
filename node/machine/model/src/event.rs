//! Message lifecycle events in the reference model's traces.

use quorate_machine::tables::EventKind;

/// An event in a message's trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The message's position.
    pub position: u64,
    /// What happened.
    pub kind: EventKind,
    /// The consumer that held the message; 0 if none.
    pub consumer: u64,
    /// The lease's token.
    pub token: u64,
    /// The attempt number.
    pub attempt: u32,
    /// The failure reason, if one was given.
    pub reason: String,
}

impl Event {
    /// An event that involves no lease.
    pub(crate) fn without_lease(position: u64, kind: EventKind) -> Self {
        Self {
            position,
            kind,
            consumer: 0,
            token: 0,
            attempt: 0,
            reason: String::new(),
        }
    }
}
