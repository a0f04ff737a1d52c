//! Commands for exchanges, bindings and queue options. Since version 5.

use super::CreateQueue;

/// A name and value attached to a queue, exchange or binding as metadata.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Label {
    /// The label's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The label's value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// The options of a queue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QueueOptions {
    /// Metadata for users and gateways.
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    /// The queue is deleted when its last consumer leaves.
    #[prost(bool, tag = "2")]
    pub auto_delete: bool,
    /// The queue is deleted after this long without consumers or renewal, in milliseconds. 0 means
    /// never.
    #[prost(uint64, tag = "3")]
    pub expires_ms: u64,
    /// A message that arrives through an exchange has its priority capped at this value. 0 means no
    /// limit.
    #[prost(uint32, tag = "4")]
    pub max_priority: u32,
    /// The name of the header that supplies the message key, for messages that arrive through an
    /// exchange without a key. An empty name means that the routing key is used.
    #[prost(string, optional, tag = "5")]
    pub key_header: Option<String>,
    /// Where the `default` subscription sends the messages that it gives up on.
    #[prost(message, optional, tag = "6")]
    pub dead_letter: Option<DeadLetter>,
    /// The name of the header that supplies the message id, for messages that arrive through an
    /// exchange without an id.
    #[prost(string, optional, tag = "7")]
    pub id_header: Option<String>,
    /// If set, the queue's length limits count only messages that wait for a consumer. Since
    /// version 6.
    #[prost(message, optional, tag = "8")]
    pub ready_limit: Option<ReadyLimit>,
    /// If set, only the oldest consumer of the `default` subscription gets messages. Consumers with
    /// `Role::Passive` do not count. Fixed when the queue is created. Since version 6.
    #[prost(bool, tag = "9")]
    pub single_active: bool,
    /// The highest priority that counts as normal. A message that arrives through an exchange with
    /// this priority or a lower one gets priority 0. Since version 6.
    #[prost(uint32, tag = "10")]
    pub normal_priority: u32,
}

/// Makes a queue's `max_length` and `max_bytes` count only ready messages, which wait for a
/// consumer. `max_bytes` then counts only the bodies of those messages.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReadyLimit {
    /// Set if the queue's length limit is 0. `QueueSettings::max_length` then holds 1, because a 0
    /// in that field means no limit.
    #[prost(bool, tag = "1")]
    pub zero_length: bool,
    /// Set if the queue's byte limit is 0. `QueueSettings::max_bytes` then holds 1, because a 0 in
    /// that field means no limit.
    #[prost(bool, tag = "2")]
    pub zero_bytes: bool,
}

/// A dead-letter exchange.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeadLetter {
    /// The exchange's name. If it is empty, the routing key names a queue.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// If set, replaces the routing keys of each dead-lettered message.
    #[prost(string, optional, tag = "2")]
    pub routing_key: Option<String>,
}

/// Creates a queue with options. If the queue exists, only restarts its expiry timer, even if its
/// settings differ.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeclareQueue {
    /// The queue's name and settings.
    #[prost(message, required, tag = "1")]
    pub create: CreateQueue,
    /// The queue's options.
    #[prost(message, required, tag = "2")]
    pub options: QueueOptions,
    /// If set, the command replaces the options of an existing queue, and never creates a queue.
    /// Since version 6.
    #[prost(bool, tag = "3")]
    pub replace: bool,
}

/// Restarts the timer after which an unused queue expires.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RenewQueue {
    /// The queue's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The queue's name.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// Deletes a queue, optionally only if it is unused or empty.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RemoveQueue {
    /// The queue's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The queue's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// If set, the deletion is refused if the queue has consumers.
    #[prost(bool, tag = "3")]
    pub if_unused: bool,
    /// If set, the deletion is refused if the queue has messages that are neither leased nor
    /// parked.
    #[prost(bool, tag = "4")]
    pub if_empty: bool,
}

/// The type of an exchange, which decides the bindings that a message matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ExchangeKind {
    /// The bindings whose key equals one of the message's routing keys.
    Direct = 0,
    /// All bindings.
    Fanout = 1,
    /// The bindings whose pattern matches a routing key: `*` is one word, and `#` any number of
    /// words.
    Topic = 2,
    /// The bindings whose header rules the message satisfies.
    Headers = 3,
}

/// The settings of an exchange.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Exchange {
    /// An [`ExchangeKind`]: direct, fanout, topic or headers.
    #[prost(enumeration = "ExchangeKind", tag = "1")]
    pub kind: i32,
    /// Whether the exchange is deleted when its last binding is removed.
    #[prost(bool, tag = "2")]
    pub auto_delete: bool,
    /// If set, clients cannot publish to the exchange.
    #[prost(bool, tag = "3")]
    pub internal: bool,
    /// The exchange for messages that match no binding; empty if there is none.
    #[prost(string, tag = "4")]
    pub alternate: String,
    /// Metadata for users and gateways.
    #[prost(message, repeated, tag = "5")]
    pub labels: Vec<Label>,
    /// If set, messages published to the exchange are delayed by their `x-delay` header. Since
    /// version 6.
    #[prost(bool, tag = "6")]
    pub delays: bool,
}

/// Creates an exchange. An existing one stays as it is.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeclareExchange {
    /// The exchange's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The exchange's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The exchange's settings.
    #[prost(message, required, tag = "3")]
    pub exchange: Exchange,
    /// If set, the command replaces an existing exchange's alternate exchange and labels, and never
    /// creates an exchange. Since version 6.
    #[prost(bool, tag = "4")]
    pub replace: bool,
}

/// Deletes an exchange and its bindings. An exchange with many bindings takes several commands to
/// delete.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RemoveExchange {
    /// The exchange's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The exchange's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// If set, the deletion is refused if the exchange is the source of a binding.
    #[prost(bool, tag = "3")]
    pub if_unused: bool,
}

/// A route from an exchange to a queue or another exchange. All fields together identify it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Binding {
    /// The name of the exchange that messages are routed from.
    #[prost(string, tag = "1")]
    pub source: String,
    /// The name of the queue or exchange that gets the matching messages.
    #[prost(string, tag = "2")]
    pub target: String,
    /// Whether `target` is an exchange rather than a queue.
    #[prost(bool, tag = "3")]
    pub to_exchange: bool,
    /// The binding key, or the pattern for a topic exchange.
    #[prost(string, tag = "4")]
    pub key: String,
    /// The headers that a message must have, if the source is a headers exchange.
    #[prost(message, repeated, tag = "5")]
    pub headers: Vec<HeaderRule>,
    /// If set, one matching header is enough. Otherwise all must match.
    #[prost(bool, tag = "6")]
    pub match_any: bool,
    /// Metadata that tells apart bindings which would otherwise be identical. Since version 6.
    #[prost(message, repeated, tag = "7")]
    pub labels: Vec<Label>,
}

/// A header that a binding asks for.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HeaderRule {
    /// The header's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The required value; `None` accepts any value.
    #[prost(string, optional, tag = "2")]
    pub value: Option<String>,
}

/// Adds or removes a binding.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Bind {
    /// The binding's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The binding to add or remove.
    #[prost(message, required, tag = "2")]
    pub binding: Binding,
    /// If set, the command removes the binding, if it exists, instead of adding it.
    #[prost(bool, tag = "3")]
    pub remove: bool,
}

/// Which failures a transaction tolerates when it publishes to exchanges. After a tolerated
/// failure, the transaction still commits, and its receipt lists the affected messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Tolerance {
    /// No failure is tolerated.
    None = 0,
    /// Tolerates messages that reach no queue.
    Unroutable = 1,
    /// Also tolerates messages that a queue rejects. Other queues still get them.
    Rejected = 2,
}

/// A consumer session's role in its subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Role {
    /// One of any number of consumers.
    Shared = 0,
    /// The subscription's only consumer.
    Exclusive = 1,
    /// A consumer that only polls, or only settles the leases that it already holds. It does not
    /// keep an unused queue from being deleted, and may coexist with an exclusive consumer.
    Passive = 2,
}
