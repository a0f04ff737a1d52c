//! Headers that make a write conditional or idempotent.

use axum::http::header::ETAG;
use axum::http::{HeaderMap, HeaderName};
use quorate_service::error::reason::Reason;
use quorate_service::messages::idempotency::Idempotency;
use sha2::{Digest as _, Sha256};

use super::Caller;
use crate::problem::{Problem, Result};

const TAGS_MAX: usize = 16;

/// Reads a header that must not appear twice.
pub fn single_header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a [u8]>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (_, Some(_)) => Err(Problem::field(name, "is given twice")),
        (value, None) => Ok(value.map(|value| value.as_bytes())),
    }
}

pub fn single_header_text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>> {
    let text =
        |bytes| std::str::from_utf8(bytes).map_err(|_| Problem::field(name, "is not valid UTF-8"));
    single_header(headers, name)?.map(text).transpose()
}

fn unquoted(value: &str) -> &str {
    value.strip_circumfix('"', '"').unwrap_or(value)
}

/// The entity tags of a conditional header, without quotes; `None` if it is absent.
pub fn tags<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<Vec<&'a str>>> {
    let mut all = Vec::new();
    for line in headers.get_all(name) {
        let line = line
            .to_str()
            .map_err(|_| Problem::field(name, "is not ASCII"))?;
        // A proxy that compresses responses turns their ETags into weak ones.
        all.extend(
            line.split(',')
                .map(|tag| unquoted(tag.trim().trim_start_matches("W/"))),
        );
    }
    match all.len() {
        0 => Ok(None),
        1..=TAGS_MAX => Ok(Some(all)),
        _ => Err(Problem::field(
            name,
            format!("has more than {TAGS_MAX} tags"),
        )),
    }
}

/// A tag in `If-Match`.
#[derive(Clone, Copy)]
pub struct Tag {
    /// The revision or version; 0 for `*`.
    pub number: u64,
    /// The queue's creation time. It is part of the ETag, because revisions restart when a queue is
    /// recreated.
    pub created_at_ms: Option<u64>,
}

pub fn if_match(headers: &HeaderMap) -> Result<Option<Vec<Tag>>> {
    let parse = |text: &str| {
        let (number, created) = text
            .split_once('-')
            .map_or((text, None), |(one, other)| (one, Some(other)));
        let number = if text == "*" {
            0
        } else {
            number.parse().ok().filter(|number| *number != 0)?
        };
        Some(Tag {
            number,
            created_at_ms: created.map(str::parse).transpose().ok()?,
        })
    };
    let invalid = || {
        Problem::field(
            "If-Match",
            "must be the ETag of an earlier response, such as \"3\", or *",
        )
    };
    let parse_all = |all: Vec<&str>| {
        all.into_iter()
            .map(|text| parse(text).ok_or_else(invalid))
            .collect()
    };
    tags(headers, "If-Match")?.map(parse_all).transpose()
}

/// Tries a conditional write with each tag until one matches.
pub async fn try_each_tag<T, F: Future<Output = Result<T>>>(
    tags: Vec<Tag>,
    write: impl Fn(Tag) -> F,
) -> Result<T> {
    let mut result = Err(Problem::field("If-Match", "must not be empty"));
    for tag in tags {
        result = write(tag).await;
        let is_stale = |why: &Problem| {
            matches!(
                why.reason(),
                Reason::RevisionChanged | Reason::PreconditionFailed
            )
        };
        if !result.as_ref().is_err_and(is_stale) {
            break;
        }
    }
    result
}

pub fn etag(tag: impl std::fmt::Display) -> [(HeaderName, String); 1] {
    [(ETAG, format!("\"{tag}\""))]
}

/// The request's `Idempotency-Key`, with a fingerprint that a retry must match. `parts` are the
/// pieces of the request that are hashed into the fingerprint.
pub fn idempotency<'a>(
    caller: &Caller,
    headers: &HeaderMap,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> Result<Option<Idempotency>> {
    let Some(key) = single_header_text(headers, "Idempotency-Key")? else {
        return Ok(None);
    };
    let add = |hash: Sha256, part: &[u8]| {
        hash.chain_update((part.len() as u64).to_be_bytes())
            .chain_update(part)
    };
    Ok(Some(Idempotency {
        key: unquoted(key).to_owned(),
        fingerprint: parts.into_iter().fold(Sha256::new(), add).finalize().into(),
        window_ms: caller.node.settings.idempotency_window.as_millis() as u64,
    }))
}

/// The header that marks a replayed response.
pub fn replayed_header(is_replayed: bool) -> Option<[(&'static str, &'static str); 1]> {
    is_replayed.then_some([("idempotency-replayed", "true")])
}

/// Describes the `Idempotency-Key` header for OpenAPI.
#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
pub struct IdempotencyKey {
    /// Up to 255 bytes. A repeat with the same key has no effect and returns the first response.
    #[param(
        rename = "Idempotency-Key",
        nullable = false,
        min_length = 1,
        max_length = 255
    )]
    key: Option<String>,
}

/// Describes the `If-Match` header for OpenAPI.
#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
pub struct IfMatch {
    /// Replaces the settings if their revision is this ETag; `*` matches any revision.
    #[param(rename = "If-Match", nullable = false)]
    revision: Option<String>,
}
