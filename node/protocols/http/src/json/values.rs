//! Times, start positions and bytes in JSON.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use quorate_machine::command::{self, StartKind};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::problem::{Problem, Result};

/// A time in RFC 3339, such as `2026-12-24T18:00:00.000Z`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(value_type = String, format = DateTime))]
pub struct Time(pub u64);

impl Time {
    /// Returns `None` for 0, which the state machine uses for "no time".
    pub fn unless_zero(ms: u64) -> Option<Self> {
        (ms != 0).then_some(Self(ms))
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ms = text
            .parse::<Timestamp>()
            .ok()
            .and_then(|time| u64::try_from(time.as_millisecond()).ok());
        let wrong = || {
            format!("{text:?} is not a time after 1970 with a zone, such as 2026-12-24T18:00:00Z")
        };
        ms.and_then(Self::unless_zero).ok_or_else(wrong)
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let time = i64::try_from(self.0)
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok());
        output.collect_str(&format_args!("{:.3}", time.unwrap_or(Timestamp::MAX)))
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input)?
            .parse()
            .map_err(de::Error::custom)
    }
}

/// `earliest`, `latest`, a position, or a time in RFC 3339.
#[derive(Clone, Copy, Default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(value_type = String, examples("earliest", "latest", "1")))]
pub struct Start(pub command::Start);

impl Start {
    pub fn position(at: u64) -> Self {
        Self(command::Start {
            kind: StartKind::Position.into(),
            at,
        })
    }
}

impl Serialize for Start {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        match self.0.kind() {
            StartKind::Unspecified | StartKind::Earliest => output.serialize_str("earliest"),
            StartKind::Latest => output.serialize_str("latest"),
            StartKind::Position => output.collect_str(&self.0.at),
            StartKind::Time => Time(self.0.at).serialize(output),
        }
    }
}

impl<'de> Deserialize<'de> for Start {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(Start::default())
    }
}

impl Visitor<'_> for Start {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("earliest, latest, a position, or a time such as 2026-12-24T18:00:00Z")
    }

    fn visit_u64<E>(self, position: u64) -> Result<Self, E> {
        Ok(Self::position(position))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self, E> {
        let (kind, at) = match (text, text.parse(), text.parse()) {
            ("earliest", ..) => (StartKind::Earliest, 0),
            ("latest", ..) => (StartKind::Latest, 0),
            (_, Ok(position), _) => (StartKind::Position, position),
            (_, _, Ok(Time(ms))) => (StartKind::Time, ms),
            _ => return Err(E::invalid_value(de::Unexpected::Str(text), &self)),
        };
        Ok(Self(command::Start {
            kind: kind.into(),
            at,
        }))
    }
}

/// Encodes bytes for a text field and its `_base64` counterpart. Exactly one is set.
pub fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

/// Like [`text_or_base64`], but neither is set for an empty key.
pub fn encode_key(key: &[u8]) -> (Option<String>, Option<String>) {
    if key.is_empty() {
        (None, None)
    } else {
        text_or_base64(key)
    }
}

/// Encodes bytes as a JSON value, or else in Base64. Neither is set for empty input.
pub fn json_or_base64(bytes: &[u8]) -> (Option<Box<RawValue>>, Option<String>) {
    match serde_json::from_slice(bytes) {
        Ok(json) => (Some(json), None),
        Err(_) => (None, unless_default(STANDARD.encode(bytes))),
    }
}

/// Decodes the bytes in a text field or its `_base64` counterpart.
pub fn decode_bytes(
    field: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(Problem::field(
            field,
            format!("cannot be combined with {field}_base64"),
        )),
        (None, Some(encoded)) => from_base64(&format!("{field}_base64"), &encoded).map(Some),
        (text, None) => Ok(text.map(Bytes::from)),
    }
}

pub fn from_base64(field: &str, encoded: &str) -> Result<Bytes> {
    let decoded = STANDARD.decode(encoded).map(Bytes::from);
    decoded.map_err(|error| Problem::field(field, format!("is not valid Base64: {error}")))
}

/// `None` for the default value, which the state machine uses for "not set".
pub fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// A variant's user-facing name: `CreateQueue` becomes `create-queue`.
pub fn kebab_case(variant: impl fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{variant:?}").chars() {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('-'));
        name.push(letter.to_ascii_lowercase());
    }
    name
}
