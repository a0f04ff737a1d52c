//! Message lifecycle events in the reference model's traces.

use quorate_machine::tables::EventKind;

/// Something that became of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Of the message.
    pub position: u64,
    /// What.
    pub kind: EventKind,
    /// Who held it then; 0: nobody.
    pub consumer: u64,
    /// Of that lease.
    pub token: u64,
    /// The number of that attempt.
    pub attempt: u32,
    /// Why it failed, if that was said.
    pub reason: String,
}

impl Event {
    /// One that is about no lease.
    pub(crate) fn of_nobody(position: u64, kind: EventKind) -> Self {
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
