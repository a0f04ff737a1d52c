//! How messages address exchanges, and the history that dead-lettering adds to them.

/// A pseudo-queue for transactions: each message published to it goes to the exchange that the
/// message names.
pub const EXCHANGES: &str = "$exchanges";
/// Names a message's exchange. Without it, each routing key is the name of a queue.
pub const EXCHANGE_HEADER: &str = "quorate-exchange";
/// A routing key; may be repeated. Without it, the subject is the routing key.
pub const ROUTING_KEY_HEADER: &str = "quorate-routing-key";
/// The dead-letter history header. It is repeated, with one [`Death`] per value, latest first.
pub const DEATH_HEADER: &str = "quorate-death";

/// The header with a message's delay in milliseconds, for exchanges that delay messages.
pub const DELAY_HEADER: &str = "x-delay";
/// The encoded properties of a message that was published over AMQP.
pub const AMQP_PROPERTIES_HEADER: &str = "amqp-properties";
/// The header into which a message's excess headers are packed when it exceeds the header limits.
/// Bindings can still match the packed headers. See [`pack_header`].
pub const MORE_HEADERS_HEADER: &str = "quorate-more-headers";
/// The headers that hold other headers.
pub const PACKED_HEADERS: [&str; 2] = [AMQP_PROPERTIES_HEADER, MORE_HEADERS_HEADER];

/// Appends a header to the value of [`MORE_HEADERS_HEADER`]: the name's length (1 byte), the name,
/// the value's length (2 bytes) and the value. A header packed without a value matches only
/// bindings that accept any value.
pub fn pack_header(packed: &mut Vec<u8>, name: &str, value: Option<&[u8]>) {
    let Ok(name_length) = u8::try_from(name.len()) else {
        return;
    };
    let value = value.filter(|value| value.len() < u16::MAX.into());
    packed.push(name_length);
    packed.extend(name.as_bytes());
    packed.extend(
        value
            .map_or(u16::MAX, |value| value.len() as u16)
            .to_be_bytes(),
    );
    packed.extend(value.unwrap_or_default());
}

/// The names and values that [`pack_header`] wrote, up to the first malformed one.
pub fn unpack_headers(mut packed: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    std::iter::from_fn(move || {
        let name_length = usize::from(*packed.split_off_first()?);
        let name = packed.split_off(..name_length)?;
        match u16::from_be_bytes(packed.split_off(..2)?.try_into().ok()?) {
            u16::MAX => Some((name, None)),
            length => Some((name, Some(packed.split_off(..usize::from(length))?))),
        }
    })
}

/// The KV key that holds a namespace's AMQP policies. The namespace's users may read the key, and
/// its administrators may write it.
pub const AMQP_POLICIES_KEY: &str = "$amqp/policies";
/// The server version that AMQP clients and the management API report. Libraries choose features by
/// it.
pub const RABBITMQ_VERSION: &str = "4.2.0";
/// The pseudo-queue of direct reply-to. The real queues are named
/// `amq.rabbitmq.reply-to.RANDOM.USER`.
pub const AMQP_REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// A label that names the connection of an exclusive queue.
pub const AMQP_EXCLUSIVE_LABEL: &str = "amqp.exclusive";
/// The label that records AMQP's `durable` flag. Every queue and exchange that was declared over
/// AMQP has it.
pub const AMQP_DURABLE_LABEL: &str = "amqp.durable";
/// Precedes the name of a label that came from an AMQP policy.
pub const AMQP_POLICY_PREFIX: &str = "amqp.policy.";

/// The label that says whether a queue keeps unroutable dead letters.
pub const STRATEGY_LABEL: &str = "x-dead-letter-strategy";

/// Whether a queue with these labels drops a dead letter that matches no binding, as RabbitMQ does.
/// That applies only to AMQP queues whose `x-dead-letter-strategy` is absent or `at-most-once`.
pub fn is_at_most_once<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
    let mut is_amqp = false;
    let mut keeps = false;
    for (name, value) in labels {
        is_amqp |= name == AMQP_DURABLE_LABEL;
        let name = name.strip_prefix(AMQP_POLICY_PREFIX).unwrap_or(name);
        keeps |= name == STRATEGY_LABEL && value != "at-most-once";
    }
    is_amqp && !keeps
}

/// The label that says whether a queue parks or discards a rejected message.
pub const ON_REJECT_LABEL: &str = "x-quorate-on-reject";

/// Whether these labels ask to park rejected messages. A queue's own argument prevails over its
/// policy's.
pub fn parks_rejects<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
    let settings = labels.filter(|(name, _)| {
        name.strip_prefix(AMQP_POLICY_PREFIX).unwrap_or(name) == ON_REJECT_LABEL
    });
    settings
        .max_by_key(|(name, _)| *name == ON_REJECT_LABEL)
        .is_some_and(|(_, value)| value == "park")
}

/// How often a queue dead-lettered a message for one reason. The other fields describe the first
/// time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Death<'a> {
    /// The queue.
    pub queue: &'a str,
    /// `parked`, `exhausted`, `expired` or `dropped`.
    pub reason: &'a str,
    /// How many times the message was dead-lettered.
    pub count: u64,
    /// How many other `Death` records the message had when this one was added.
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

    /// The reason as RabbitMQ names it.
    pub fn amqp_reason(&self) -> &'a str {
        match self.reason {
            "parked" => "rejected",
            "exhausted" => "delivery_limit",
            "dropped" => "maxlen",
            same => same,
        }
    }

    /// Builds RabbitMQ's `x-first-death-…` and `x-last-death-…` headers from a dead-letter history.
    /// `history` must have the latest death first.
    pub fn summary(history: &[Self]) -> Vec<(&'static str, &'a str)> {
        let (Some(first), Some(last)) = (
            history.iter().min_by_key(|death| death.nth),
            history.first(),
        ) else {
            return Vec::new();
        };
        vec![
            ("x-first-death-reason", first.amqp_reason()),
            ("x-first-death-queue", first.queue),
            ("x-first-death-exchange", first.exchange),
            ("x-last-death-reason", last.amqp_reason()),
            ("x-last-death-queue", last.queue),
            ("x-last-death-exchange", last.exchange),
        ]
    }

    /// The header's value.
    pub fn encode(&self) -> String {
        let Self {
            queue,
            reason,
            count,
            nth,
            time_ms,
            exchange,
            routing_key,
        } = self;
        format!("{queue}\n{reason}\n{count}\n{nth}\n{time_ms}\n{exchange}\n{routing_key}")
    }
}
