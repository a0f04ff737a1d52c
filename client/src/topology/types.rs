//! Exchanges, bindings and queue options.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_proto::v1;

use crate::answers::QueueInfo;
use crate::error::Error;
use crate::settings::millis;

/// The options of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueOptions {
    /// The queue's labels: at most 32, with 4 KiB in total.
    pub labels: BTreeMap<String, String>,
    /// Deletes the queue when its last consumer leaves.
    pub auto_delete: bool,
    /// Deletes the queue after this long without consumers or renewal.
    pub expires: Option<Duration>,
    /// Exchanges cap message priorities at this value; 0 means no limit.
    pub max_priority: u8,
    /// The header that supplies the key when an exchange routes a message without a key to this
    /// queue. An empty name selects the routing key instead.
    pub key_header: Option<String>,
    /// The header that supplies the id when an exchange routes a message without an id to this
    /// queue.
    pub id_header: Option<String>,
    /// Where the `default` subscription sends messages that are parked, exhausted, expired or
    /// dropped.
    pub dead_letter: Option<DeadLetter>,
    /// Applies the queue's length limits to ready messages only. Needs format version 6, as do
    /// `single_active` and `normal_priority`.
    pub ready_limit: Option<ReadyLimit>,
    /// Only the oldest non-passive consumer of the `default` subscription gets messages. Fixed
    /// when the queue is created.
    pub single_active: bool,
    /// Exchanges map priorities up to this value to 0.
    pub normal_priority: u8,
}

/// Makes `max_length` and `max_bytes` count only the bodies of messages that wait for a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadyLimit {
    /// Treats a `max_length` of 1 as 0, which the queue settings cannot express.
    pub zero_length: bool,
    /// Treats a `max_bytes` of 1 as 0, which the queue settings cannot express.
    pub zero_bytes: bool,
}

/// A dead-letter exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// Its name. If empty, the routing key names a queue.
    pub exchange: String,
    /// Replaces the message's routing keys.
    pub routing_key: Option<String>,
}

/// A queue with its options.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeclaredQueue {
    /// Its settings and statistics.
    pub info: QueueInfo,
    /// Its options.
    pub options: QueueOptions,
    /// The number of consumers of its `default` subscription, not counting
    /// [passive](crate::ConsumerBuilder::passive) ones.
    pub consumers: u32,
}

/// Which bindings of an exchange a message matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExchangeKind {
    /// Bindings whose key equals a routing key.
    Direct,
    /// All bindings.
    Fanout,
    /// Bindings whose pattern matches a routing key: `*` is one word, and `#` any number of words.
    Topic,
    /// Bindings whose headers the message has.
    Headers,
    /// A kind unknown to this client version.
    Other(i32),
}

/// Indexed by protobuf number.
const KINDS: [(ExchangeKind, &str); 4] = [
    (ExchangeKind::Direct, "direct"),
    (ExchangeKind::Fanout, "fanout"),
    (ExchangeKind::Topic, "topic"),
    (ExchangeKind::Headers, "headers"),
];

impl ExchangeKind {
    /// Its name, such as `topic`.
    pub fn as_str(self) -> &'static str {
        KINDS
            .iter()
            .find(|(kind, _)| *kind == self)
            .map_or("unknown", |(_, name)| name)
    }
}

impl std::str::FromStr for ExchangeKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = KINDS
            .iter()
            .find(|(_, name)| *name == text)
            .map(|(kind, _)| *kind);
        found.ok_or_else(|| {
            format!("unknown exchange type '{text}': use direct, fanout, topic or headers")
        })
    }
}

/// Routes messages to queues and other exchanges.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exchange {
    /// Its name.
    pub name: String,
    /// How the exchange matches messages to bindings.
    pub kind: ExchangeKind,
    /// Deletes the exchange when its last binding is removed.
    pub auto_delete: bool,
    /// Whether clients are barred from publishing to the exchange directly.
    pub internal: bool,
    /// The exchange for messages that match no binding.
    pub alternate: Option<String>,
    /// The exchange's labels: at most 32, with 4 KiB in total.
    pub labels: BTreeMap<String, String>,
    /// Whether the exchange delays each message by its `x-delay` header, in milliseconds. Needs
    /// format version 6.
    pub delays: bool,
}

/// A route from an exchange. All fields together identify it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Binding {
    /// The exchange.
    pub source: String,
    /// Where matching messages go.
    pub target: String,
    /// The target is an exchange.
    pub to_exchange: bool,
    /// The key or pattern.
    pub key: String,
    /// The headers that a headers exchange looks for in a message. `None` matches any value.
    pub headers: BTreeMap<String, Option<String>>,
    /// One matching header is enough.
    pub match_any: bool,
    /// Labels that distinguish otherwise identical bindings. Needs format version 6.
    pub labels: BTreeMap<String, String>,
}

fn labels_to_wire(labels: BTreeMap<String, String>) -> Vec<v1::Label> {
    labels
        .into_iter()
        .map(|(name, value)| v1::Label { name, value })
        .collect()
}

fn labels_from_wire(labels: Vec<v1::Label>) -> BTreeMap<String, String> {
    labels
        .into_iter()
        .map(|label| (label.name, label.value))
        .collect()
}

impl QueueOptions {
    pub(super) fn into_wire(self) -> Result<v1::QueueOptions, Error> {
        Ok(v1::QueueOptions {
            labels: labels_to_wire(self.labels),
            auto_delete: self.auto_delete,
            expires_ms: millis("expires", self.expires)?,
            max_priority: self.max_priority.into(),
            key_header: self.key_header,
            id_header: self.id_header,
            dead_letter: self.dead_letter.map(|to| v1::DeadLetter {
                exchange: to.exchange,
                routing_key: to.routing_key,
            }),
            ready_limit: self.ready_limit.map(|it| v1::ReadyLimit {
                zero_length: it.zero_length,
                zero_bytes: it.zero_bytes,
            }),
            single_active: self.single_active,
            normal_priority: self.normal_priority.into(),
        })
    }

    pub(super) fn from_wire(wire: v1::QueueOptions) -> Self {
        Self {
            labels: labels_from_wire(wire.labels),
            auto_delete: wire.auto_delete,
            expires: (wire.expires_ms != 0).then(|| Duration::from_millis(wire.expires_ms)),
            max_priority: wire.max_priority.try_into().unwrap_or(u8::MAX),
            key_header: wire.key_header,
            id_header: wire.id_header,
            dead_letter: wire.dead_letter.map(|to| DeadLetter {
                exchange: to.exchange,
                routing_key: to.routing_key,
            }),
            ready_limit: wire.ready_limit.map(|it| ReadyLimit {
                zero_length: it.zero_length,
                zero_bytes: it.zero_bytes,
            }),
            single_active: wire.single_active,
            normal_priority: wire.normal_priority.try_into().unwrap_or(u8::MAX),
        }
    }
}

impl Exchange {
    /// An exchange without further settings.
    pub fn new(name: impl Into<String>, kind: ExchangeKind) -> Self {
        Self {
            name: name.into(),
            kind,
            auto_delete: false,
            internal: false,
            alternate: None,
            labels: BTreeMap::new(),
            delays: false,
        }
    }

    pub(super) fn into_wire(self) -> v1::Exchange {
        let Self {
            name,
            kind,
            auto_delete,
            internal,
            alternate,
            labels,
            delays,
        } = self;
        let kind = match kind {
            ExchangeKind::Other(number) => number,
            known => KINDS.iter().take_while(|(kind, _)| *kind != known).count() as i32,
        };
        let alternate = alternate.unwrap_or_default();
        let labels = labels_to_wire(labels);
        v1::Exchange {
            name,
            kind,
            auto_delete,
            internal,
            alternate,
            labels,
            delays,
        }
    }

    pub(super) fn from_wire(wire: v1::Exchange) -> Self {
        let v1::Exchange {
            name,
            kind,
            auto_delete,
            internal,
            alternate,
            labels,
            delays,
        } = wire;
        let kind = KINDS
            .get(kind as usize)
            .map_or(ExchangeKind::Other(kind), |(kind, _)| *kind);
        let alternate = Some(alternate).filter(|name| !name.is_empty());
        Self {
            name,
            kind,
            auto_delete,
            internal,
            alternate,
            labels: labels_from_wire(labels),
            delays,
        }
    }
}

impl Binding {
    /// A binding from an exchange to a queue.
    pub fn new(
        source: impl Into<String>,
        target: impl Into<String>,
        key: impl Into<String>,
    ) -> Self {
        let source = source.into();
        let target = target.into();
        let key = key.into();
        Self {
            source,
            target,
            to_exchange: false,
            key,
            headers: BTreeMap::new(),
            match_any: false,
            labels: BTreeMap::new(),
        }
    }

    pub(super) fn into_wire(self) -> v1::Binding {
        let Self {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels,
        } = self;
        let headers = headers
            .into_iter()
            .map(|(name, value)| v1::HeaderRule { name, value })
            .collect();
        v1::Binding {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels: labels_to_wire(labels),
        }
    }

    pub(super) fn from_wire(wire: v1::Binding) -> Self {
        let v1::Binding {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels,
        } = wire;
        let headers = headers
            .into_iter()
            .map(|rule| (rule.name, rule.value))
            .collect();
        Self {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels: labels_from_wire(labels),
        }
    }
}
