//! Commands for subscriptions, and their message filters.

use super::{Forward, Settings};
use crate::message::Header;

/// Which messages a subscription takes: those that match everything that is given.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Filter {
    /// A pattern of subjects: tokens between dots, `*` for any one token, a last `>` for one or more. Empty:
    /// any subject.
    #[prost(string, tag = "1")]
    pub subject: String,
    /// Headers that a message must have, with these values.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<Header>,
}

/// Where a subscription begins.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Start {
    /// A [`StartKind`].
    #[prost(enumeration = "StartKind", tag = "1")]
    pub kind: i32,
    /// The position, or the time in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub at: u64,
}

/// See [`Start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum StartKind {
    /// The default: [`StartKind::Earliest`].
    Unspecified = 0,
    /// At the first message that the queue holds.
    Earliest = 1,
    /// After the last message.
    Latest = 2,
    /// At a position.
    Position = 3,
    /// At the first message that was published at a time or later.
    Time = 4,
}

/// Adds a subscription. Does nothing if the same is there already, wherever it has got to.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateSub {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription.
    #[prost(string, tag = "3")]
    pub name: String,
    /// Its settings.
    #[prost(message, required, tag = "4")]
    pub settings: Settings,
    /// What it takes; none: everything.
    #[prost(message, optional, tag = "5")]
    pub filter: Option<Filter>,
    /// Where it begins.
    #[prost(message, required, tag = "6")]
    pub start: Start,
    /// What it forwards.
    #[prost(message, required, tag = "7")]
    pub forward: Forward,
    /// Its consumers are Kafka clients, which use no local keys. Since version 7.
    #[prost(bool, tag = "8")]
    pub is_share_group: bool,
}

/// Replaces a subscription's settings, but for its order, what it forwards, and what it takes of messages
/// that are published from now on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateSub {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "3")]
    pub name: String,
    /// All of them.
    #[prost(message, required, tag = "4")]
    pub settings: Settings,
    /// What it takes from now on; none: everything.
    #[prost(message, optional, tag = "5")]
    pub filter: Option<Filter>,
    /// Refused unless it is the settings' revision; 0 replaces any.
    #[prost(uint64, tag = "6")]
    pub revision: u64,
    /// What it forwards from now on.
    #[prost(message, required, tag = "7")]
    pub forward: Forward,
}

/// Deletes a subscription, and ends its consumers. Not the last one of a queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteSub {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription.
    #[prost(string, tag = "3")]
    pub name: String,
}

/// Pauses or resumes a subscription: while it is paused it leases nothing. Leases go on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pause {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "3")]
    pub name: String,
    /// False resumes.
    #[prost(bool, tag = "4")]
    pub paused: bool,
}

/// Moves a subscription: its leases are revoked, what comes before is done, and the rest is as if never
/// looked at.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Seek {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "3")]
    pub name: String,
    /// Where it goes on.
    #[prost(message, required, tag = "4")]
    pub to: Start,
}

/// Options of a subscription, since version 6. A zero means none.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubOptions {
    /// How long the status of a finished message with an id is kept, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub keep_status_ms: u64,
    /// Most deliveries per `rate_period_ms`.
    #[prost(uint32, tag = "2")]
    pub rate: u32,
    /// Only with `rate`; by default a second.
    #[prost(uint64, tag = "3")]
    pub rate_period_ms: u64,
    /// Most deliveries at once, after a pause. Only with `rate`; by default those of 100 ms, at least one.
    #[prost(uint32, tag = "4")]
    pub burst: u32,
    /// Most messages that are leased at the same time.
    #[prost(uint32, tag = "5")]
    pub max_concurrency: u32,
    /// The limits apply to each value of this header, a *tenant*, instead of the whole subscription.
    #[prost(string, tag = "6")]
    pub limit_per: String,
}

impl SubOptions {
    /// With the defaults filled in.
    #[must_use]
    pub fn resolved(mut self) -> Self {
        if self.rate != 0 && self.rate_period_ms == 0 {
            self.rate_period_ms = 1000;
        }
        if self.rate != 0 && self.burst == 0 {
            self.burst = quorate_terms::limits::burst_default(self.rate, self.rate_period_ms);
        }
        self
    }
}

/// Replaces a subscription's options.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetSubOptions {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "3")]
    pub name: String,
    /// All of them.
    #[prost(message, required, tag = "4")]
    pub options: SubOptions,
}
