//! Headers that make a write conditional or repeatable.

use axum::http::header::ETAG;
use axum::http::{HeaderMap, HeaderName};
use quorate_node::service::idempotency::Idempotency;
use sha2::{Digest as _, Sha256};

use super::Caller;
use crate::problem::{Problem, Result};

/// A header that may be given once.
pub fn single<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a [u8]>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (_, Some(_)) => Err(Problem::field(name, "is given twice")),
        (value, None) => Ok(value.map(|value| value.as_bytes())),
    }
}

pub fn single_text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>> {
    let text = |bytes| std::str::from_utf8(bytes).map_err(|_| Problem::field(name, "is not valid UTF-8"));
    single(headers, name)?.map(text).transpose()
}

fn unquoted(value: &str) -> &str {
    value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value)
}

/// The revision or version in `If-Match`; 0 for `*`.
pub fn if_match(headers: &HeaderMap) -> Result<Option<u64>> {
    let parse = |value: &str| match value {
        "*" => Ok(0),
        // A proxy that compresses responses weakens their tags.
        _ => unquoted(value.trim_start_matches("W/")).parse().ok().filter(|number| *number != 0).ok_or_else(
            || Problem::field("If-Match", "must be the ETag of an earlier response, such as \"3\", or *"),
        ),
    };
    single_text(headers, "If-Match")?.map(parse).transpose()
}

pub fn etag(number: u64) -> [(HeaderName, String); 1] {
    [(ETAG, format!("\"{number}\""))]
}

/// The request's `Idempotency-Key`. A repeat has to have the same `parts`.
pub fn idempotency<'a>(
    caller: &Caller,
    headers: &HeaderMap,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> Result<Option<Idempotency>> {
    let Some(key) = single_text(headers, "Idempotency-Key")? else { return Ok(None) };
    let add =
        |hash: Sha256, part: &[u8]| hash.chain_update((part.len() as u64).to_be_bytes()).chain_update(part);
    Ok(Some(Idempotency {
        key: unquoted(key).to_owned(),
        fingerprint: parts.into_iter().fold(Sha256::new(), add).finalize().into(),
        window_ms: caller.node.settings.idempotency_window.as_millis() as u64,
    }))
}

/// Marks a response that repeats an earlier one.
pub fn replayed(is_replayed: bool) -> Option<[(&'static str, &'static str); 1]> {
    is_replayed.then_some([("idempotency-replayed", "true")])
}

/// Describes the header.
#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
pub struct IdempotencyKey {
    /// Up to 255 bytes. A repeat with the same key has no effect and returns the first response.
    #[param(rename = "Idempotency-Key", nullable = false, min_length = 1, max_length = 255)]
    key: Option<String>,
}

/// Describes the header.
#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
pub struct IfMatch {
    /// Replaces the settings if their revision is this ETag; `*` matches any revision.
    #[param(rename = "If-Match", nullable = false)]
    revision: Option<String>,
}
