//! Row types for message traces.

/// The message lifecycle events that a queue's trace recorded at one point in time. See
/// [`super::Table::Trace`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Traced {
    /// When the events happened, in replicated time.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// The queue's next position at that time. All events are about earlier positions.
    #[prost(uint64, tag = "2")]
    pub next_position: u64,
    #[prost(message, repeated, tag = "3")]
    pub events: Vec<Event>,
}

/// One trace event for messages at consecutive positions.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Event {
    #[prost(enumeration = "EventKind", tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub first_position: u64,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The subscription's permanent id; 0 if the event is about the whole queue.
    #[prost(uint32, tag = "4")]
    pub seat: u32,
    /// The consumer that holds or held the messages; 0 if the event involves no lease.
    #[prost(uint64, tag = "5")]
    pub consumer: u64,
    /// The lease token of the first message.
    #[prost(uint64, tag = "6")]
    pub first_token: u64,
    #[prost(uint32, tag = "7")]
    pub attempt: u32,
    /// The producer session's name, or the consumer's label.
    #[prost(string, tag = "8")]
    pub name: String,
    /// The user whose command caused the event.
    #[prost(string, tag = "9")]
    pub user: String,
    /// Why the messages failed.
    #[prost(string, tag = "10")]
    pub reason: String,
}

/// The kinds of event in a message's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EventKind {
    /// Unknown to this version.
    Unspecified = 0,
    /// The message was published.
    Published = 1,
    /// The message was leased to a consumer.
    Leased = 2,
    /// The message was acknowledged.
    Acknowledged = 3,
    /// The message's consumer reported a failure.
    Failed = 4,
    /// The message's lease expired, which counts as a failure.
    LeaseExpired = 5,
    /// The message's consumer released it, or detached.
    Released = 6,
    /// The message's lease was revoked, because a message ordered before it was returned.
    Revoked = 7,
    /// The message was parked.
    Parked = 8,
    /// The message was redriven after being parked.
    Redriven = 9,
    /// The message was discarded on request, or because it had failed too often.
    Discarded = 10,
    /// The message's time to live expired.
    Expired = 11,
    /// The message was dropped by a queue limit or by retention.
    Dropped = 12,
    /// The message was cancelled before it was due.
    Cancelled = 13,
    /// A seek moved the subscription to this message or an earlier one.
    Sought = 14,
    /// The queue was purged, except for leased messages.
    Purged = 15,
    /// A forward rule published a copy of the message to another queue.
    Forwarded = 16,
    /// The target queue did not accept a forwarded copy.
    NotForwarded = 17,
}

impl Event {
    /// Whether this event's positions directly follow those of `last` and the events are otherwise
    /// equal, so that the two can be merged.
    pub(crate) fn continues(&self, last: &Self) -> bool {
        let token = if last.first_token == 0 {
            0
        } else {
            last.first_token.saturating_add(last.count)
        };
        last.first_position.saturating_add(last.count) == self.first_position
            && self.first_token == token
            && *self
                == Self {
                    first_position: self.first_position,
                    count: self.count,
                    first_token: token,
                    ..last.clone()
                }
    }
}
