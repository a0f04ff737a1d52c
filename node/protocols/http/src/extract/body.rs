//! Reads request bodies within limits of size, time and memory.

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{FromRequest, Request};
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures::StreamExt as _;
use quorate_budget::Permit;
use quorate_budget::upload::{Size, UploadError};
use quorate_net::http::port::{BYTES_PER_SECOND_MIN, MESSAGE_TIMEOUT, append_in_time};
use quorate_service::error::reason::Reason;
use quorate_terms::text;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use super::caller::Owner;
use crate::expiry::Expiry;
use crate::problem::{Problem, Result};
use crate::route::Node;

const SETTINGS_BYTES_MAX: usize = 1024 * 1024;
/// The body size limit for publishes, which fits the largest message in Base64.
const MESSAGES_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Limits the total bytes parsed for one body. Each integer written as `1.0` is rewritten to `1`,
/// and the body is then parsed again.
const REPARSED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A body of at most `MAX` bytes, with its request's headers.
pub struct RawBody<const MAX: usize> {
    pub headers: HeaderMap,
    pub bytes: Bytes,
    _memory: Option<Permit>,
}

/// The body of a request that publishes no messages.
pub type SettingsBody = RawBody<SETTINGS_BYTES_MAX>;
/// The body of a request that publishes.
pub type MessagesBody = RawBody<MESSAGES_BYTES_MAX>;

impl<const MAX: usize> RawBody<MAX> {
    /// The content type without its parameters, in lower case.
    pub fn media_type(&self) -> String {
        let value = self
            .headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        value
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
    }
}

impl<const MAX: usize> FromRequest<Node> for RawBody<MAX> {
    type Rejection = Problem;

    async fn from_request(request: Request, node: &Node) -> Result<Self> {
        let (head, body) = request.into_parts();
        if head
            .headers
            .get(CONTENT_ENCODING)
            .is_some_and(|coding| coding != "identity")
        {
            let problem = Problem::field(
                "Content-Encoding",
                "is not supported; send the body uncompressed",
            );
            return Err(problem.status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
        }
        let owner = head.extensions.get().map_or("", |Owner(name)| name);
        let (bytes, memory) = read_within_limits(body, MAX, owner, node).await?;
        if let Some(expiry) = head.extensions.get::<Expiry>() {
            expiry.check(node)?;
        }
        Ok(Self {
            headers: head.headers,
            bytes,
            _memory: memory,
        })
    }
}

async fn read_within_limits(
    body: Body,
    bytes_max: usize,
    owner: &str,
    node: &Node,
) -> Result<(Bytes, Option<Permit>)> {
    let too_large = || {
        Problem::field("body", format!("exceeds the limit of {bytes_max} bytes"))
            .status(StatusCode::PAYLOAD_TOO_LARGE)
    };
    let size = match body.size_hint().exact().map(usize::try_from) {
        Some(Ok(length)) if length <= bytes_max => Size::Exactly(length),
        Some(_) => return Err(too_large()),
        None => Size::AtMost(bytes_max),
    };
    let mut upload = node.half_read.begin_upload(owner, size);
    let mut chunks = body.into_data_stream();
    let mut deadline = Instant::now() + MESSAGE_TIMEOUT;
    loop {
        let next = upload.unless_overdue(timeout_at(deadline, chunks.next()));
        let chunk = match next.await {
            Ok(Ok(Some(chunk))) => chunk,
            Ok(Ok(None)) => break,
            _ => return Err(timeout_error(upload.received())),
        };
        let chunk =
            chunk.map_err(|error| Problem::invalid(format!("failed to read the body: {error}")))?;
        if upload.received() + chunk.len() > bytes_max {
            return Err(too_large());
        }
        let began = Instant::now();
        append_in_time(&mut upload, &chunk)
            .await
            .map_err(overloaded)?;
        // Extend the deadline by the time spent waiting for memory, which is not the client's
        // fault. Also extend it in proportion to the bytes received.
        deadline += began.elapsed();
        deadline += Duration::from_secs(chunk.len() as u64) / BYTES_PER_SECOND_MIN as u32;
    }
    if upload.received() == 0 {
        return Ok((Bytes::new(), None));
    }
    let finished = node.half_read.finish_upload(owner, upload).await;
    let (bytes, memory) = finished.map_err(overloaded)?;
    Ok((bytes, Some(memory)))
}

fn overloaded(why: UploadError) -> Problem {
    Problem::new(Reason::Overloaded, why.to_string())
}

fn timeout_error(received: usize) -> Problem {
    let message = format!("timed out reading the body after {received} bytes");
    let problem = Problem::new(Reason::Overloaded, message).status(StatusCode::REQUEST_TIMEOUT);
    problem.action("send smaller requests, or use a faster connection")
}

/// A JSON object. The content type is ignored, because `curl -d` labels every body as a form. An
/// empty body means `{}`.
pub struct JsonBody<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Node> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, node: &Node) -> Result<Self> {
        let body = SettingsBody::from_request(request, node).await?;
        // serde accepts an array in place of a struct, so `[]` would mean "no conditions".
        if text::without_bom(&body.bytes)
            .is_ok_and(|bytes| bytes.trim_ascii_start().starts_with(b"["))
        {
            return Err(Problem::field("body", "must be a JSON object"));
        }
        parse_with_field_paths(&body.bytes).map(Self)
    }
}

/// Parses a large body. Tracking the field path is slower, so it is done in a second pass, and only
/// after an error.
pub fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).or_else(|_| parse_with_field_paths(bytes))
}

/// Parses a type that borrows from the body. The type must have no integer fields, because this
/// parser does not rewrite `1.0` to `1`.
pub fn parse_borrowed<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    let bytes = text::without_bom(bytes).map_err(|error| Problem::field("body", error))?;
    let mut json = serde_json::Deserializer::from_slice(if bytes.trim_ascii().is_empty() {
        b"{}"
    } else {
        bytes
    });
    let value = serde_path_to_error::deserialize(&mut json).map_err(parse_error)?;
    json.end().map(|()| value).map_err(syntax_error)
}

fn parse_with_field_paths<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let bytes = text::without_bom(bytes).map_err(|error| Problem::field("body", error))?;
    let mut bytes = Cow::from(if bytes.trim_ascii().is_empty() {
        b"{}"
    } else {
        bytes
    });
    let mut passes_left = REPARSED_BYTES_MAX / bytes.len();
    loop {
        let mut json = serde_json::Deserializer::from_slice(&bytes);
        let error = match serde_path_to_error::deserialize(&mut json) {
            Ok(value) => return json.end().map(|()| value).map_err(syntax_error),
            Err(error) => error,
        };
        match find_zero_fraction(&bytes, error.inner()).filter(|_| passes_left > 0) {
            Some(fraction) => bytes.to_mut()[fraction].fill(b' '),
            None => return Err(parse_error(error)),
        }
        passes_left -= 1;
    }
}

/// The byte range of the `.0`, if the error is about an integer written as `600000.0`. Only numbers
/// that the parser rejects are rewritten, so JSON message bodies stay unchanged.
fn find_zero_fraction(bytes: &[u8], error: &serde_json::Error) -> Option<Range<usize>> {
    let lines = bytes
        .split_inclusive(|byte| *byte == b'\n')
        .take(error.line().checked_sub(1)?);
    let end = lines.map(<[u8]>::len).sum::<usize>() + error.column();
    let point = bytes.get(..end)?.iter().rposition(|byte| *byte != b'0')?;
    (error.is_data() && bytes[point] == b'.').then_some(point..end)
}

fn parse_error(error: serde_path_to_error::Error<serde_json::Error>) -> Problem {
    match error.inner().is_data() {
        true if error.path().iter().len() > 0 => {
            Problem::field(&error.path().to_string(), error.inner())
        }
        true => Problem::field("body", error.inner()),
        false => syntax_error(error.into_inner()),
    }
}

fn syntax_error(error: serde_json::Error) -> Problem {
    Problem::field("body", format!("is not valid JSON: {error}"))
}
