//! Message filters, selectors for parked messages, and start positions.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_proto::v1;
use quorate_terms::pattern;

use crate::message::Meta;

/// A subscription's message filter. A message must match every condition that is set.
///
/// ```no_run
/// # use quorate_client::{Error, Filter, SubscriptionSettings};
/// # async fn example() -> Result<(), Error> {
/// let gold = Filter {
///     subject: "orders.*.created".into(),
///     headers: vec![("tier".into(), "gold".into())],
/// };
/// let settings = SubscriptionSettings { filter: Some(gold), ..SubscriptionSettings::default() };
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Subject pattern of dot-separated tokens, such as `orders.*.created` or `orders.>`. `*`
    /// matches one token, and a final `>` matches one or more. Empty matches any subject.
    pub subject: String,
    /// Required headers and their exact values; at most 16.
    pub headers: Vec<(String, Bytes)>,
}

/// Selects parked messages. A message must match every condition that is set.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Selector};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let of_zoe = Selector { key: Some("zoe".into()), ..Selector::default() };
/// let redriven = client.subscriptions("invoices").redrive("default", &of_zoe, 100).await?;
/// println!("{} messages", redriven.messages);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// First position, inclusive; 0 means no lower bound.
    pub from_position: u64,
    /// Last position, inclusive; 0 means no upper bound.
    pub to_position: u64,
    /// Required message key.
    pub key: Option<Bytes>,
    /// Required subject and headers.
    pub filter: Option<Filter>,
}

/// Start position for a subscription or reader.
///
/// ```no_run
/// # use std::time::{Duration, SystemTime};
/// # use quorate_client::{Client, Error, Start};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let yesterday = SystemTime::now() - Duration::from_secs(24 * 3600);
/// client.subscriptions("orders").seek("audit", Start::Time(yesterday)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The oldest stored message.
    #[default]
    Earliest,
    /// After the newest message.
    Latest,
    /// A stored position, or the next one to be assigned.
    Position(u64),
    /// The first message published at or after this time.
    Time(SystemTime),
}

impl Filter {
    pub(crate) fn to_wire(&self) -> v1::Filter {
        let header = |(name, value): &(String, Bytes)| v1::Header {
            name: name.clone(),
            value: value.clone(),
        };
        v1::Filter {
            subject: self.subject.clone(),
            headers: self.headers.iter().map(header).collect(),
        }
    }

    pub(crate) fn from_wire(wire: v1::Filter) -> Self {
        let headers = wire
            .headers
            .into_iter()
            .map(|header| (header.name, header.value));
        Self {
            subject: wire.subject,
            headers: headers.collect(),
        }
    }
}

impl Selector {
    /// Whether the selector has position bounds. Each partition has its own positions, so such a
    /// selector applies to only one partition.
    pub(crate) fn has_positions(&self) -> bool {
        self.from_position != 0 || self.to_position != 0
    }

    /// Whether a message matches, by the rules of the server.
    pub(crate) fn matches_message(&self, position: u64, meta: &Meta) -> bool {
        let is_filtered = self
            .filter
            .as_ref()
            .is_none_or(|Filter { subject, headers }| {
                (subject.is_empty() || pattern::matches(subject, &meta.subject))
                    && headers.iter().all(|header| meta.headers.contains(header))
            });
        let is_within = position >= self.from_position
            && (self.to_position == 0 || position <= self.to_position);
        is_filtered && is_within && self.key.as_ref().is_none_or(|key| meta.key == *key)
    }

    pub(crate) fn to_wire(&self) -> v1::Selector {
        v1::Selector {
            from_position: self.from_position,
            to_position: self.to_position,
            key: self.key.clone(),
            filter: self.filter.as_ref().map(Filter::to_wire),
        }
    }
}

impl Start {
    pub(crate) fn to_wire(self) -> v1::Start {
        use v1::start::Start as Wire;
        let start = match self {
            Self::Earliest => Wire::Earliest(v1::Earliest {}),
            Self::Latest => Wire::Latest(v1::Latest {}),
            Self::Position(position) => Wire::Position(position),
            Self::Time(time) => {
                let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
                Wire::TimeMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
            }
        };
        v1::Start { start: Some(start) }
    }
}
