//! How messages address exchanges, and the history that dead-lettering adds to them.

/// In place of a queue's name in a transaction: each message goes to the exchange that it names.
pub const EXCHANGES: &str = "$exchanges";
/// Names a message's exchange. Without it, each routing key is the name of a queue.
pub const EXCHANGE_HEADER: &str = "quorate-exchange";
/// A routing key; may be repeated. Without it, the subject is the routing key.
pub const ROUTING_KEY_HEADER: &str = "quorate-routing-key";
/// One [`Death`] each, the latest first.
pub const DEATH_HEADER: &str = "quorate-death";

/// A label of every queue and exchange that was declared over AMQP.
pub const AMQP_DURABLE_LABEL: &str = "amqp.durable";
/// Precedes the name of a label that came from an AMQP policy.
pub const AMQP_POLICY_PREFIX: &str = "amqp.policy.";

/// The label that says whether a queue keeps unroutable dead letters.
pub const STRATEGY_LABEL: &str = "x-dead-letter-strategy";

/// Whether a queue with these labels drops a dead letter that matches no binding, as RabbitMQ does.
/// That applies only to AMQP queues whose `x-dead-letter-strategy` is absent or `at-most-once`.
pub fn is_at_most_once<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
    let (mut is_amqp, mut keeps) = (false, false);
    for (name, value) in labels {
        is_amqp |= name == AMQP_DURABLE_LABEL;
        let name = name.strip_prefix(AMQP_POLICY_PREFIX).unwrap_or(name);
        keeps |= name == STRATEGY_LABEL && value != "at-most-once";
    }
    is_amqp && !keeps
}

/// How often a queue dead-lettered a message for one reason. The other fields describe the first time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Death<'a> {
    /// The queue.
    pub queue: &'a str,
    /// `parked`, `exhausted`, `expired` or `dropped`.
    pub reason: &'a str,
    /// How often.
    pub count: u64,
    /// How many other records the message had.
    pub nth: u64,
    /// When, in Unix milliseconds.
    pub time_ms: u64,
    /// The exchange that the message was published to.
    pub exchange: &'a str,
    /// Its first routing key.
    pub routing_key: &'a str,
}

impl<'a> Death<'a> {
    /// Parses a header's value: the fields in order, one per line.
    pub fn parse(value: &'a [u8]) -> Option<Self> {
        let mut lines = str::from_utf8(value).ok()?.splitn(7, '\n');
        Some(Self {
            queue: lines.next()?,
            reason: lines.next()?,
            count: lines.next()?.parse().ok()?,
            nth: lines.next()?.parse().ok()?,
            time_ms: lines.next()?.parse().ok()?,
            exchange: lines.next()?,
            routing_key: lines.next()?,
        })
    }

    /// The header's value.
    pub fn encode(&self) -> String {
        let Self { queue, reason, count, nth, time_ms, exchange, routing_key } = self;
        format!("{queue}\n{reason}\n{count}\n{nth}\n{time_ms}\n{exchange}\n{routing_key}")
    }
}
