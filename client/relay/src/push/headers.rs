//! Describes a message in the headers of its request.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode};
use quorate_client::{Delivery, TRACEPARENT, TRACESTATE};
use ring::digest::{SHA256, digest};
use serde_json::value::RawValue;

use super::signature::Secrets;

/// Bytes to percent-encode in a header value. Non-ASCII bytes are always encoded too, because
/// servers read them as Latin-1 or reject them.
const IN_VALUE: &AsciiSet = &CONTROLS.add(b'%');
const IN_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[expect(
    clippy::disallowed_methods,
    reason = "the endpoint compares it with its own clock"
)]
pub(super) fn wall_clock() -> SystemTime {
    SystemTime::now()
}

/// The value of the `webhook-id` header: a hash of the delivery's idempotency key. The key itself
/// may contain a full stop, and Standard Webhooks forbids that.
pub(super) fn webhook_id(delivery: &Delivery<Bytes>) -> String {
    let hash = digest(&SHA256, delivery.idempotency_key().as_bytes());
    format!("msg_{}", URL_SAFE_NO_PAD.encode(&hash.as_ref()[..18]))
}

/// Whether the relay sets this header itself.
pub(super) fn is_reserved(name: &HeaderName) -> bool {
    let name = name.as_str();
    let frames_body = ["content-length", "transfer-encoding"].contains(&name);
    frames_body || name.starts_with("webhook-") || name.starts_with("quorate-")
}

pub(super) fn for_delivery(delivery: &Delivery<Bytes>, id: &str, secrets: &Secrets) -> HeaderMap {
    let meta = &delivery.meta;
    let timestamp = wall_clock()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let signature = secrets.sign(id, timestamp, &delivery.value);
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, content_type(delivery));
    for (name, value) in [
        ("webhook-id", id.as_bytes()),
        ("webhook-timestamp", timestamp.to_string().as_bytes()),
        (
            "webhook-signature",
            signature.unwrap_or_default().as_bytes(),
        ),
        ("quorate-queue", delivery.queue().as_bytes()),
        ("quorate-attempt", delivery.attempt.to_string().as_bytes()),
        ("quorate-token", delivery.token.to_string().as_bytes()),
        ("quorate-id", meta.id.as_bytes()),
        ("quorate-key", &meta.key),
        ("quorate-subject", meta.subject.as_bytes()),
        (TRACEPARENT, meta.header(TRACEPARENT).unwrap_or_default()),
        (TRACESTATE, meta.header(TRACESTATE).unwrap_or_default()),
    ] {
        if !value.is_empty() {
            headers.insert(name, escape_value(value));
        }
    }
    // The prefix keeps a publisher from setting `Authorization`, `Host` and the like.
    for (name, value) in &meta.headers {
        let name = format!(
            "quorate-header-{}",
            percent_encode(name.as_bytes(), IN_NAME)
        );
        if let Ok(name) = HeaderName::try_from(name) {
            headers.append(name, escape_value(value));
        }
    }
    headers
}

fn content_type(delivery: &Delivery<Bytes>) -> HeaderValue {
    let own = Some(&delivery.content_type).filter(|it| !it.is_empty() && it.is_ascii());
    own.and_then(|own| HeaderValue::from_str(own).ok())
        .unwrap_or_else(|| {
            HeaderValue::from_static(match serde_json::from_slice::<&RawValue>(&delivery.value) {
                Ok(_) => "application/json",
                Err(_) => "application/octet-stream",
            })
        })
}

/// Percent-encodes what HTTP would not carry unchanged, including a space at either end.
fn escape_value(value: &[u8]) -> HeaderValue {
    let mut text = percent_encode(value, IN_VALUE).to_string();
    if text.starts_with(' ') {
        text.replace_range(..1, "%20");
    }
    if text.ends_with(' ') {
        text.replace_range(text.len() - 1.., "%20");
    }
    HeaderValue::try_from(text).expect("it is printable ASCII")
}
