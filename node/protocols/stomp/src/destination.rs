//! Parses and formats STOMP destinations, in RabbitMQ's syntax.

use quorate_amqp::wire::types::ShortString;

use crate::Error;

const TOPIC_EXCHANGE: &str = "amq.topic";
pub(crate) const TEMPORARY_PREFIX: &str = "/temp-queue/";
pub(crate) const REPLY_PREFIX: &str = "/reply-queue/";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// `/queue/NAME`, or only a name. It is declared on first use.
    Queue(ShortString),
    /// `/amq/queue/NAME`, which must exist.
    Existing(ShortString),
    /// `/reply-queue/NAME`. The queue may no longer exist, since it is deleted when the requesting
    /// client disconnects.
    Reply(ShortString),
    /// `/exchange/NAME/KEY` or `/topic/KEY`.
    Exchange { name: ShortString, key: ShortString },
}

impl Destination {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let name = |text: &str| to_short_string("destination", &text.replace("%2F", "/"));
        let exchange = |exchange: &str, key: &str| {
            Ok(Self::Exchange {
                name: name(exchange)?,
                key: name(key)?,
            })
        };
        if let Some(queue) = text.strip_prefix(REPLY_PREFIX) {
            return to_short_string("destination", queue).map(Self::Reply);
        }
        match Vec::from_iter(text.splitn(5, '/'))[..] {
            [queue] | ["", "queue", queue] if !queue.is_empty() => name(queue).map(Self::Queue),
            ["", "amq", "queue", queue] if !queue.is_empty() => name(queue).map(Self::Existing),
            ["", "topic", key] if !key.is_empty() => exchange(TOPIC_EXCHANGE, key),
            ["", "exchange", name] if !name.is_empty() => exchange(name, ""),
            ["", "exchange", name, key] if !name.is_empty() => exchange(name, key),
            _ => Err(Error::new(
                "Invalid destination",
                format!(
                    "{text:.300} is none of /queue/NAME, /topic/KEY, /exchange/NAME/KEY and \
                     /amq/queue/NAME; write a slash in a name as %2F"
                ),
            )),
        }
    }
}

/// The destination of a message that was published to this exchange, with this key.
pub(crate) fn format(exchange: &str, key: &str) -> String {
    let key = key.replace('/', "%2F");
    match exchange.replace('/', "%2F").as_str() {
        "" => format!("/queue/{key}"),
        TOPIC_EXCHANGE => format!("/topic/{key}"),
        name if key.is_empty() => format!("/exchange/{name}"),
        name => format!("/exchange/{name}/{key}"),
    }
}

/// Converts a header's text to an AMQP short string. Fails if the text exceeds 255 bytes.
pub(crate) fn to_short_string(header: &str, text: &str) -> Result<ShortString, Error> {
    match text.len() <= 255 {
        true => Ok(text.into()),
        false => Err(Error::invalid(header, "at most 255 bytes")),
    }
}

#[test]
fn formatted_destinations_are_parsed_back() {
    for (name, key) in [("amq.topic", "a.b/c"), ("x/y", "k"), ("x", "")] {
        let expected = Destination::Exchange {
            name: name.into(),
            key: key.into(),
        };
        assert_eq!(Destination::parse(&format(name, key)), Ok(expected));
    }
    let queue = Ok(Destination::Queue("a/b".into()));
    assert_eq!(Destination::parse(&format("", "a/b")), queue);
    for text in ["", "/queue/", "/queue/a/b", "/temp-queue/a", "/exchange//k"] {
        assert!(Destination::parse(text).is_err(), "{text}");
    }
}
