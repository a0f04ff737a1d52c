//! How values cross between Rust and the host.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::{Codec, Delivery, Error, Message, Meta, Outcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

/// The result of a call.
pub struct Reply {
    /// Whether the call succeeded. If not, `json` describes the error.
    pub is_ok: bool,
    /// The value.
    pub json: String,
    /// The bytes that the value refers to.
    pub data: Vec<u8>,
}

impl Reply {
    pub(crate) fn of(value: &impl Serialize) -> Self {
        Self::with(value, Vec::new())
    }

    pub(crate) fn with(value: &impl Serialize, data: Vec<u8>) -> Self {
        Self {
            is_ok: true,
            json: serde_json::to_string(value).expect("replies have string keys"),
            data,
        }
    }
}

pub(crate) fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    serde_json::from_str(json).map_err(|error| {
        // Drop the line and column from the error, because users never see this JSON.
        let text = error.to_string();
        Error::Config(format!(
            "invalid argument: {}",
            text.rsplit_once(" at line ").map_or(&*text, |it| it.0)
        ))
    })
}

/// The name of a variant without fields: `ParkKey` as `park_key`.
pub(crate) fn snake_case(variant: impl std::fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{variant:?}").chars() {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Applies an optional setting to a builder.
pub(crate) trait With: Sized {
    fn with<V>(self, value: Option<V>, set: impl FnOnce(Self, V) -> Self) -> Self {
        match value {
            Some(value) => set(self, value),
            None => self,
        }
    }
}

impl<T> With for T {}

/// A position, token or version as a decimal string, since JavaScript's numbers have only 53 bits.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Big(pub(crate) u64);

impl TryFrom<String> for Big {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
            .map(Self)
            .map_err(|_| format!("{text} is not an unsigned 64-bit integer"))
    }
}

impl Serialize for Big {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A duration, or a time since 1970, in milliseconds.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "f64")]
pub(crate) struct Millis(pub(crate) Duration);

impl TryFrom<f64> for Millis {
    type Error = String;

    fn try_from(ms: f64) -> Result<Self, String> {
        // The longest accepted time: 1,000 years. Adding it to the current time cannot overflow a
        // deadline.
        const MAX: f64 = 1000.0 * 365.0 * 86_400_000.0;
        match (0.0..=MAX).contains(&ms) {
            true => Ok(Self(Duration::from_micros((ms * 1000.0).round() as u64))),
            false => Err(format!(
                "a time must be between 0 and 1000 years, not {ms} ms"
            )),
        }
    }
}

pub(crate) fn duration(ms: Option<Millis>) -> Option<Duration> {
    ms.map(|ms| ms.0)
}

/// A byte string in JSON: a `[start, end]` range in the buffer of the call or reply, or UTF-8 text.
#[derive(Deserialize, Serialize)]
#[serde(untagged)]
pub(crate) enum Blob {
    Span(usize, usize),
    Text(String),
}

impl Blob {
    pub(crate) fn bytes(self, data: &Bytes) -> Result<Bytes, Error> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Span(start, end) if start <= end && end <= data.len() => {
                Ok(data.slice(start..end))
            }
            Self::Span(..) => Err(Error::Encode("its bytes are outside the buffer".into())),
        }
    }

    pub(crate) fn span(bytes: &[u8], data: &mut Vec<u8>) -> Self {
        data.extend_from_slice(bytes);
        Self::Span(data.len() - bytes.len(), data.len())
    }

    pub(crate) fn text_or_span(bytes: &[u8], data: &mut Vec<u8>) -> Self {
        str::from_utf8(bytes)
            .map_or_else(|_| Self::span(bytes, data), |text| Self::Text(text.into()))
    }
}

pub(crate) fn headers(
    given: Vec<(String, Blob)>,
    data: &Bytes,
) -> Result<Vec<(String, Bytes)>, Error> {
    given
        .into_iter()
        .map(|(name, value)| Ok((name, value.bytes(data)?)))
        .collect()
}

/// A pass-through codec that sets the content type of bodies that the host has encoded.
#[derive(Clone, Default, Deserialize)]
pub(crate) struct ContentType(String);

impl Codec<Bytes> for ContentType {
    fn content_type(&self) -> &str {
        &self.0
    }

    fn encode(&self, value: &Bytes) -> Result<Bytes, String> {
        Ok(value.clone())
    }

    fn decode(&self, body: Bytes) -> Result<Bytes, String> {
        Ok(body)
    }
}

/// A message to publish.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Outgoing {
    body: Blob,
    id: Option<String>,
    key: Option<Blob>,
    subject: Option<String>,
    headers: Option<Vec<(String, Blob)>>,
    delay_ms: Option<Millis>,
    deliver_at_ms: Option<Millis>,
    ttl_ms: Option<Millis>,
    priority: Option<u8>,
    partition: Option<u32>,
}

impl Outgoing {
    pub(crate) fn message(self, data: &Bytes) -> Result<Message<Bytes>, Error> {
        let mut meta = Meta {
            id: self.id.unwrap_or_default(),
            key: self
                .key
                .map(|key| key.bytes(data))
                .transpose()?
                .unwrap_or_default(),
            subject: self.subject.unwrap_or_default(),
            headers: headers(self.headers.unwrap_or_default(), data)?,
            delay: duration(self.delay_ms),
            deliver_at: self.deliver_at_ms.map(|since| UNIX_EPOCH + since.0),
            ttl: duration(self.ttl_ms),
            priority: self.priority.unwrap_or(0),
        };
        if self.partition.is_some() {
            meta.set_partition(self.partition);
        }
        Ok(Message {
            value: self.body.bytes(data)?,
            meta,
        })
    }
}

/// The fields that the server adds to a message. Those that do not apply are 0.
#[derive(Clone, Copy, Default)]
pub(crate) struct DeliveryInfo {
    pub(crate) position: u64,
    pub(crate) token: u64,
    pub(crate) attempt: u32,
    pub(crate) published_at_ms: u64,
}

/// A delivered message. It is serialized as an array, because the host languages parse arrays
/// faster than objects. The fields are position, token, attempt, publish time, content type, body
/// (always a range in the buffer), id, key, subject, headers, priority and partition.
#[derive(Serialize)]
pub(crate) struct Incoming<'a>(
    Big,
    Big,
    u32,
    u64,
    &'a str,
    Blob,
    &'a str,
    Blob,
    &'a str,
    Vec<(&'a str, Blob)>,
    u8,
    Option<u32>,
);

impl<'a> Incoming<'a> {
    pub(crate) fn of(delivery: &'a Delivery<Bytes>, data: &mut Vec<u8>) -> Self {
        let Delivery {
            meta,
            content_type,
            value,
            ..
        } = delivery;
        let info = DeliveryInfo {
            position: delivery.position,
            token: delivery.token,
            attempt: delivery.attempt,
            published_at_ms: delivery.published_at_ms,
        };
        Self::new(info, meta, content_type, value, data).in_partition(delivery.partition())
    }

    pub(crate) fn in_partition(mut self, partition: Option<u32>) -> Self {
        self.11 = partition;
        self
    }

    /// Builds a message. One that is read without a lease has token 0.
    pub(crate) fn new(
        info: DeliveryInfo,
        meta: &'a Meta,
        content_type: &'a str,
        body: &[u8],
        data: &mut Vec<u8>,
    ) -> Self {
        Self(
            Big(info.position),
            Big(info.token),
            info.attempt,
            info.published_at_ms,
            content_type,
            Blob::span(body, data),
            &meta.id,
            Blob::text_or_span(&meta.key, data),
            &meta.subject,
            meta.headers
                .iter()
                .map(|(name, value)| (&**name, Blob::text_or_span(value, data)))
                .collect(),
            meta.priority,
            None,
        )
    }
}

/// How a message is settled: `"ack"`, or for example `{"park": {"reason": "…"}}`.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Settlement {
    Ack,
    Retry {
        after_ms: Option<Millis>,
        reason: Option<String>,
        stack: Option<String>,
    },
    /// With a delay, this snoozes the message.
    Release {
        after_ms: Option<Millis>,
    },
    Park {
        reason: String,
        stack: Option<String>,
    },
}

impl From<Settlement> for Outcome {
    fn from(settlement: Settlement) -> Self {
        match settlement {
            Settlement::Ack => Self::Ack,
            Settlement::Retry {
                after_ms,
                reason,
                stack,
            } => {
                let retry = Self::Retry {
                    after: duration(after_ms),
                    reason: reason.unwrap_or_default(),
                };
                retry.with_stack(&stack.unwrap_or_default())
            }
            Settlement::Release { after_ms } => Self::Release {
                after: duration(after_ms),
            },
            Settlement::Park { reason, stack } => {
                Self::Park { reason }.with_stack(&stack.unwrap_or_default())
            }
        }
    }
}
