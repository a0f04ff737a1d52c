//! Commands for subscriptions, and their message filters.

use super::{Forward, Settings};
use crate::message::Header;

/// Selects a subscription's messages: those that match all given criteria.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Filter {
    /// A subject pattern of dot-separated tokens, where `*` matches any one token and a final `>`
    /// matches one or more. An empty pattern matches any subject.
    #[prost(string, tag = "1")]
    pub subject: String,
    /// Headers that a message must have, with these values.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<Header>,
}

/// Where a subscription begins.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Start {
    /// A [`StartKind`]: earliest, latest, a position or a time.
    #[prost(enumeration = "StartKind", tag = "1")]
    pub kind: i32,
    /// The position to start at, or the time in milliseconds since 1970, depending on `kind`.
    #[prost(uint64, tag = "2")]
    pub at: u64,
}

/// The ways to say where a subscription begins. See [`Start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum StartKind {
    /// The default: [`StartKind::Earliest`].
    Unspecified = 0,
    /// At the first message that the queue holds.
    Earliest = 1,
    /// After the last message.
    Latest = 2,
    /// At the position in `Start::at`.
    Position = 3,
    /// At the first message that was published at or after the time in `Start::at`.
    Time = 4,
}

/// Adds a subscription. Does nothing if an identical one exists, whatever its progress.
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
    /// The subscription's settings.
    #[prost(message, required, tag = "4")]
    pub settings: Settings,
    /// The subscription's filter. `None` matches every message.
    #[prost(message, optional, tag = "5")]
    pub filter: Option<Filter>,
    /// Where in the queue the subscription begins.
    #[prost(message, required, tag = "6")]
    pub start: Start,
    /// The subscription's forward rules: the dead-letter queues for the messages that it gives up
    /// on.
    #[prost(message, required, tag = "7")]
    pub forward: Forward,
    /// Whether the subscription is a Kafka share group. A share group's consumers never use
    /// partition-local KV keys. Since version 7.
    #[prost(bool, tag = "8")]
    pub is_share_group: bool,
}

/// Replaces a subscription's settings (except its order), forward rules and filter. The filter
/// applies only to messages published from now on.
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
    /// The complete new settings.
    #[prost(message, required, tag = "4")]
    pub settings: Settings,
    /// The new filter; `None` matches every message.
    #[prost(message, optional, tag = "5")]
    pub filter: Option<Filter>,
    /// The current revision of the settings. Any other value is refused, except 0, which skips the
    /// check.
    #[prost(uint64, tag = "6")]
    pub revision: u64,
    /// The new forward rules.
    #[prost(message, required, tag = "7")]
    pub forward: Forward,
}

/// Deletes a subscription and ends its consumers. A queue's last subscription cannot be deleted.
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

/// Pauses or resumes a subscription. While paused it grants no new leases, but existing ones
/// continue.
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
    /// True pauses the subscription, and false resumes it.
    #[prost(bool, tag = "4")]
    pub paused: bool,
}

/// Moves a subscription to another position. Its leases are revoked, earlier messages are done, and
/// later ones start afresh.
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
    /// Where the subscription continues.
    #[prost(message, required, tag = "4")]
    pub to: Start,
}

/// Options of a subscription, since version 6. A zero means that the option is off.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubOptions {
    /// How long the status of a finished message with an id is kept, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub keep_status_ms: u64,
    /// Maximum deliveries per `rate_period_ms`.
    #[prost(uint32, tag = "2")]
    pub rate: u32,
    /// The period of the rate limit. Requires `rate`, and defaults to one second.
    #[prost(uint64, tag = "3")]
    pub rate_period_ms: u64,
    /// The rate limit's burst: the maximum deliveries at once after an idle period. Requires
    /// `rate`. Defaults to the deliveries allowed in 100 ms, and at least one.
    #[prost(uint32, tag = "4")]
    pub burst: u32,
    /// Maximum messages leased at the same time.
    #[prost(uint32, tag = "5")]
    pub max_concurrency: u32,
    /// A header name. If set, the limits apply separately to each value of this header (a *tenant*)
    /// instead of to the whole subscription.
    #[prost(string, tag = "6")]
    pub limit_per: String,
}

impl SubOptions {
    /// Returns these options with the defaults filled in.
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
    /// The complete new options.
    #[prost(message, required, tag = "4")]
    pub options: SubOptions,
}
