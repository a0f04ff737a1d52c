//! Converts between STOMP's headers and AMQP's properties, as RabbitMQ does.

use bytes::Bytes;
use quorate_amqp::wire::properties::{Properties, Property};
use quorate_amqp::wire::table;

use crate::Error;
use crate::destination::to_short_string;
use crate::frame::{Head, Writer};

const TEXTS: [(&str, Property); 9] = [
    ("content-type", Property::ContentType),
    ("content-encoding", Property::ContentEncoding),
    ("correlation-id", Property::CorrelationId),
    ("reply-to", Property::ReplyTo),
    ("expiration", Property::Expiration),
    ("amqp-message-id", Property::MessageId),
    ("type", Property::Type),
    ("user-id", Property::UserId),
    ("app-id", Property::AppId),
];
const OTHER_PROPERTIES: [&str; 3] = ["persistent", "priority", "timestamp"];
/// Headers that describe the frame itself. A publisher must not be able to set them in a `MESSAGE`.
const OF_THE_FRAME: [&str; 8] = [
    "ack",
    "content-length",
    "destination",
    "message-id",
    "receipt",
    "redelivered",
    "subscription",
    "transaction",
];

/// Encodes the properties of a `SEND` frame.
pub(crate) fn encode(head: &Head) -> Result<Bytes, Error> {
    let mut all = Properties::default();
    for (name, property) in TEXTS {
        head.get(name)
            .map(|text| to_short_string(name, text))
            .transpose()?;
        all[property] = head.get(name).map(str::as_bytes);
    }
    let mode = head.flag("persistent")?.map(|it| [1 + u8::from(it)]);
    let priority = head.number::<u8>("priority")?.map(|it| [it]);
    let timestamp = head.number("timestamp")?.map(u64::to_be_bytes);
    all[Property::DeliveryMode] = mode.as_ref().map(|it| &it[..]);
    all[Property::Priority] = priority.as_ref().map(|it| &it[..]);
    all[Property::Timestamp] = timestamp.as_ref().map(|it| &it[..]);

    let mut own = Vec::new();
    for (name, value) in &head.headers {
        let is_property = TEXTS.iter().any(|(known, _)| known == name)
            || OTHER_PROPERTIES.contains(&name.as_str());
        if !is_property && !OF_THE_FRAME.contains(&name.as_str()) {
            to_short_string("a header's name", name)?;
            own.push((name.as_str(), table::string(value)));
        }
    }
    let headers = table::encode(&table::of(own));
    all[Property::Headers] = headers.as_deref();
    Ok(all.encode().into())
}

/// Writes a message's properties as headers. Nested tables and arrays are left out.
pub(crate) fn put(frame: &mut Writer<'_>, encoded: &[u8]) {
    let all = Properties::parse(encoded).unwrap_or_default();
    let mut written = Vec::from(OF_THE_FRAME);
    let mut put = |name, value: Option<&[u8]>| {
        if let Some(value) = value {
            frame.header(name, value);
            written.push(name);
        }
    };
    for (name, property) in TEXTS {
        put(name, all[property]);
    }
    let number = |property| {
        let bytes = all[property]?.iter();
        Some(bytes.fold(0, |all, byte| all << 8 | u64::from(*byte)))
    };
    let texts = [
        (number(Property::DeliveryMode) == Some(2)).then(|| true.to_string()),
        number(Property::Priority).map(|it| it.to_string()),
        number(Property::Timestamp).map(|it| it.to_string()),
    ];
    for (name, text) in OTHER_PROPERTIES.into_iter().zip(&texts) {
        put(name, text.as_deref().map(str::as_bytes));
    }
    let own = all[Property::Headers].and_then(table::parse);
    for (name, value) in &own.unwrap_or_default() {
        if let Some(value) = table::scalar(value).filter(|_| !written.contains(&name.as_str())) {
            frame.header(name.as_str(), value);
        }
    }
}
