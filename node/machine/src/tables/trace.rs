//! Row types for message traces.

/// What became of messages at one time. See [`super::Table::Trace`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Traced {
    /// By replicated time.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// The queue's next position then: nothing here is about that one, or a later one.
    #[prost(uint64, tag = "2")]
    pub next_position: u64,
    #[prost(message, repeated, tag = "3")]
    pub events: Vec<Event>,
}

/// What became of messages at consecutive positions.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Event {
    #[prost(enumeration = "EventKind", tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub first_position: u64,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// Of the subscription; 0: it is about the queue.
    #[prost(uint32, tag = "4")]
    pub seat: u32,
    /// Who holds or held them; 0: it is about no lease.
    #[prost(uint64, tag = "5")]
    pub consumer: u64,
    /// Of the lease of the first.
    #[prost(uint64, tag = "6")]
    pub first_token: u64,
    #[prost(uint32, tag = "7")]
    pub attempt: u32,
    /// Of the producer session, or the consumer's for people.
    #[prost(string, tag = "8")]
    pub name: String,
    /// Whose command it was.
    #[prost(string, tag = "9")]
    pub user: String,
    /// Why they failed.
    #[prost(string, tag = "10")]
    pub reason: String,
}

/// What can become of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EventKind {
    /// Nothing that this program knows.
    Unspecified = 0,
    /// It was published.
    Published = 1,
    /// A consumer got it.
    Leased = 2,
    /// It is done.
    Acknowledged = 3,
    /// Its consumer could not do it.
    Failed = 4,
    /// Its lease ended by time, which is a failure.
    LeaseExpired = 5,
    /// Its consumer gave it back, or ended.
    Released = 6,
    /// Its lease was taken away, since a message before it in its order went back.
    Revoked = 7,
    /// It was parked.
    Parked = 8,
    /// It was parked, and is to be tried again.
    Redriven = 9,
    /// It was discarded: somebody asked for that, or it had failed too often.
    Discarded = 10,
    /// Its time to live was over.
    Expired = 11,
    /// The queue was full, or retained it no longer.
    Dropped = 12,
    /// It was cancelled before it was due.
    Cancelled = 13,
    /// The subscription was moved to it, or to a message before it.
    Sought = 14,
    /// The queue was emptied, but for what consumers held.
    Purged = 15,
    /// A copy was published to another queue.
    Forwarded = 16,
    /// A copy was to be published to another queue, which did not take it.
    NotForwarded = 17,
}

impl Event {
    /// Whether it goes on where another one ends, and says the same.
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
