//! Message lifecycle events in the reference model's traces.

use quorate_machine::tables::EventKind;

/// An event in a message's trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The message's position.
    pub position: u64,
    /// The kind of trace event.
    pub kind: EventKind,
    /// The consumer that held the message. 0 means none.
    pub consumer: u64,
    /// The token of the lease that the trace event concerns.
    pub token: u64,
    /// The message's delivery attempt at the time of the event.
    pub attempt: u32,
    /// The failure reason, if one was given.
    pub reason: String,
}

impl Event {
    /// Creates a trace event that involves no lease.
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
