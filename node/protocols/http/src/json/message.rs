//! Messages in JSON.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::message;
use quorate_service::error::reason::Reason;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::headers::Headers;
use super::values::{Time, decode_bytes, encode_key, text_or_base64, unless_default};
use crate::problem::{Problem, Result};

/// The maximum nesting depth of a JSON body, which matches the limit of `serde_json`.
const NESTING_MAX: usize = 128;

/// A message to publish. It has exactly one of `body`, `json` and `body_base64`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    /// The body as text.
    body: Option<String>,
    /// The body as any JSON value. It is stored as written, by default as `application/json`.
    #[serde(default, deserialize_with = "deserialize_keeping_null")]
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    json: Option<Box<RawValue>>,
    /// The body as bytes.
    body_base64: Option<String>,
    /// Messages of one key keep their order where the subscription's order is `key`.
    key: Option<String>,
    key_base64: Option<String>,
    /// While the queue has an unfinished message with this id, the new one is a duplicate and is
    /// not stored.
    id: Option<String>,
    /// Such as `orders.eu.created`, for routes and filters.
    subject: Option<String>,
    headers: Option<Headers>,
    content_type: Option<String>,
    /// Delays delivery by this long.
    delay_ms: Option<u64>,
    /// Delays delivery until this time.
    deliver_at: Option<Time>,
    /// Time to live, counted from when it is due.
    ttl_ms: Option<u64>,
    /// Higher goes first, in a queue with priorities.
    #[cfg_attr(test, schema(maximum = 127))]
    priority: Option<u32>,
    /// The target partition. Default: chosen by the key, or else the id.
    #[cfg_attr(test, schema(maximum = 1023))]
    partition: Option<u32>,
}

fn deserialize_keeping_null<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(input).map(Some)
}

impl NewMessage {
    pub fn into_stored(self) -> Result<message::Message> {
        let (body, content_type) = match (
            decode_bytes("body", self.body, self.body_base64)?,
            self.json,
        ) {
            (Some(body), None) => (body, self.content_type.unwrap_or_default()),
            (None, Some(json)) => (
                json_body("json", &json)?,
                self.content_type
                    .unwrap_or_else(|| "application/json".into()),
            ),
            _ => {
                return Err(Problem::field(
                    "body",
                    "a message needs exactly one of body, json and body_base64",
                ));
            }
        };
        Ok(message::Message {
            id: self.id.unwrap_or_default(),
            key: decode_bytes("key", self.key, self.key_base64)?.unwrap_or_default(),
            subject: self.subject.unwrap_or_default(),
            headers: self.headers.unwrap_or_default().0,
            body,
            content_type,
            delay_ms: self.delay_ms.unwrap_or(0),
            deliver_at_ms: self.deliver_at.map_or(0, |time| time.0),
            ttl_ms: self.ttl_ms.unwrap_or(0),
            priority: self.priority.unwrap_or(0),
            partition: self.partition,
        })
    }
}

/// Converts a JSON value to a body. Nesting is limited, because `RawValue` accepts depths that
/// consumers' parsers reject.
pub fn json_body(field: &str, json: &RawValue) -> Result<Bytes> {
    let mut depth = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in json.get().bytes() {
        match (byte, in_string) {
            _ if is_escaped => is_escaped = false,
            (b'\\', true) => is_escaped = true,
            (b'"', _) => in_string = !in_string,
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth -= 1,
            _ => {}
        }
        if depth > NESTING_MAX {
            return Err(Problem::field(
                field,
                format!("is nested more than {NESTING_MAX} levels deep"),
            ));
        }
    }
    Ok(Bytes::copy_from_slice(json.get().as_bytes()))
}

pub fn encode(message: &message::Message) -> Bytes {
    message.encode_to_vec().into()
}

pub fn decode(stored: Bytes) -> Result<message::Message> {
    let failed = |error| {
        Problem::new(
            Reason::Internal,
            format!("failed to decode a stored message: {error}"),
        )
    };
    message::Message::decode(stored).map_err(failed)
}

/// A message's content as published. It has one of `body` and `body_base64`.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Content {
    /// The body, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    headers: Headers,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<u32>,
}

impl From<message::Message> for Content {
    fn from(message: message::Message) -> Self {
        let (body, body_base64) = text_or_base64(&message.body);
        let (key, key_base64) = encode_key(&message.key);
        Self {
            body,
            body_base64,
            key,
            key_base64,
            id: unless_default(message.id),
            subject: unless_default(message.subject),
            headers: Headers(message.headers),
            content_type: unless_default(message.content_type),
            delay_ms: unless_default(message.delay_ms),
            ttl_ms: unless_default(message.ttl_ms),
            priority: unless_default(message.priority),
        }
    }
}

/// A stored message.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Message {
    /// Its position in the queue.
    position: u64,
    published_at: Time,
    #[serde(flatten)]
    content: Content,
}

impl Message {
    pub fn new(position: u64, published_at_ms: u64, message: message::Message) -> Self {
        Self {
            position,
            published_at: Time(published_at_ms),
            content: message.into(),
        }
    }
}

/// Truncates a body to at most `bytes_max` bytes, at a character boundary if it is UTF-8.
pub fn truncate_body(body: &mut Bytes, bytes_max: usize) {
    if body.len() > bytes_max {
        let end =
            std::str::from_utf8(body).map_or(bytes_max, |text| text.floor_char_boundary(bytes_max));
        body.truncate(end);
    }
}
