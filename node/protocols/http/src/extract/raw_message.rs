//! A message whose body is the request's body, and whose other fields are `Quorate-…` headers.

use std::str::FromStr;

use axum::http::HeaderMap;
use bytes::Bytes;
use quorate_machine::message::{Header, Message};

use super::conditions::{single_header, single_header_text};
use crate::json::values::{Time, from_base64};
use crate::problem::{Problem, Result};

const PREFIX: &str = "quorate-";
const FIELDS: [&str; 9] = [
    "key",
    "key-base64",
    "id",
    "subject",
    "delay-ms",
    "deliver-at",
    "ttl-ms",
    "priority",
    "partition",
];

/// The headers of a publish with a raw body. `Quorate-Header-NAME` adds a message header.
#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
pub struct MessageHeaders {
    /// The message's key, in UTF-8.
    #[param(rename = "Quorate-Key", nullable = false)]
    key: Option<String>,
    /// The key in Base64, for HTTP libraries that cannot send UTF-8 in a header.
    #[param(rename = "Quorate-Key-Base64", nullable = false)]
    key_base64: Option<String>,
    /// The message's id, for deduplication.
    #[param(rename = "Quorate-Id", nullable = false)]
    id: Option<String>,
    /// The message's subject.
    #[param(rename = "Quorate-Subject", nullable = false)]
    subject: Option<String>,
    /// Delays delivery by this long.
    #[param(rename = "Quorate-Delay-Ms", nullable = false)]
    delay_ms: Option<u64>,
    /// Delays delivery until this time (RFC 3339).
    #[param(rename = "Quorate-Deliver-At", nullable = false)]
    deliver_at: Option<String>,
    /// Time to live, counted from when it is due.
    #[param(rename = "Quorate-Ttl-Ms", nullable = false)]
    ttl_ms: Option<u64>,
    /// Higher priorities are delivered first.
    #[param(rename = "Quorate-Priority", nullable = false, maximum = 127)]
    priority: Option<u32>,
    /// The target partition. Default: chosen by the key, or else the id.
    #[param(rename = "Quorate-Partition", nullable = false, maximum = 1023)]
    partition: Option<u32>,
}

pub fn read(headers: &HeaderMap, body: Bytes) -> Result<Message> {
    let mut own = Vec::new();
    for (name, value) in headers {
        let Some(field) = name
            .as_str()
            .strip_prefix(PREFIX)
            .filter(|field| !FIELDS.contains(field))
        else {
            continue;
        };
        let value = str::from_utf8(value.as_bytes()).map_err(|_| not_utf8_error(name.as_str()))?;
        let Some(name) = field.strip_prefix("header-") else {
            let known = "Key, Key-Base64, Id, Subject, Delay-Ms, Deliver-At, Ttl-Ms, Priority, Partition and Header-NAME";
            return Err(Problem::field(
                name.as_str(),
                format!("unknown header; Quorate- is followed by one of {known}"),
            ));
        };
        own.push(Header {
            name: name.into(),
            value: value.to_owned().into(),
        });
    }
    // Sort the headers: a proxy may reorder them, which must not change the idempotency
    // fingerprint.
    own.sort_by(|one, other| one.name.cmp(&other.name));
    let key = match (
        single_header(headers, "Quorate-Key")?,
        single_header_text(headers, "Quorate-Key-Base64")?,
    ) {
        (Some(_), Some(_)) => {
            return Err(Problem::field(
                "Quorate-Key",
                "cannot be combined with Quorate-Key-Base64",
            ));
        }
        (None, Some(encoded)) => from_base64("Quorate-Key-Base64", encoded)?,
        (key, None) => str::from_utf8(key.unwrap_or_default())
            .map_err(|_| not_utf8_error("Quorate-Key"))?
            .to_owned()
            .into(),
    };
    Ok(Message {
        id: parse_header(headers, "Quorate-Id")?.unwrap_or_default(),
        key,
        subject: parse_header(headers, "Quorate-Subject")?.unwrap_or_default(),
        headers: own,
        body,
        content_type: parse_header(headers, "Content-Type")?.unwrap_or_default(),
        delay_ms: parse_header(headers, "Quorate-Delay-Ms")?.unwrap_or(0),
        deliver_at_ms: parse_header(headers, "Quorate-Deliver-At")?.map_or(0, |Time(ms)| ms),
        ttl_ms: parse_header(headers, "Quorate-Ttl-Ms")?.unwrap_or(0),
        priority: parse_header(headers, "Quorate-Priority")?.unwrap_or(0),
        partition: parse_header(headers, "Quorate-Partition")?,
    })
}

/// The error for a header that is not UTF-8. Python and Node.js send Latin-1. Accepting Latin-1 too
/// would give the same key or tenant two encodings.
fn not_utf8_error(header: &str) -> Problem {
    let action = "send UTF-8 bytes, a key as Quorate-Key-Base64, or the message in a JSON batch";
    Problem::field(header, "is not valid UTF-8").action(action)
}

/// Adds the request's W3C trace context to a message that has none. Returns whether it did.
pub fn add_trace_context(headers: &HeaderMap, message: &mut Message) -> bool {
    const BYTES_MAX: usize = 512;
    if !headers.contains_key("traceparent")
        || message.headers.iter().any(|own| own.name == "traceparent")
    {
        return false;
    }
    for name in ["traceparent", "tracestate"] {
        let value = headers
            .get(name)
            .map(|value| value.as_bytes())
            .filter(|value| value.len() <= BYTES_MAX);
        message.headers.extend(value.map(|value| Header {
            name: name.into(),
            value: Bytes::copy_from_slice(value),
        }));
    }
    true
}

/// Rejects `Quorate-…` headers in a request that would otherwise ignore them.
pub fn reject_headers(headers: &HeaderMap) -> Result<()> {
    match headers
        .keys()
        .find(|name| name.as_str().starts_with(PREFIX))
    {
        Some(name) => Err(Problem::field(
            name.as_str(),
            "applies only to a raw body that is published",
        )),
        None => Ok(()),
    }
}

fn parse_header<T: FromStr<Err: std::fmt::Display>>(
    headers: &HeaderMap,
    name: &str,
) -> Result<Option<T>> {
    let parse = |text: &str| text.parse().map_err(|error| Problem::field(name, error));
    single_header_text(headers, name)?.map(parse).transpose()
}
