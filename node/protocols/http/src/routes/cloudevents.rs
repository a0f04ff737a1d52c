//! Publishes CloudEvents 1.0 in the binary, structured and batched modes of the HTTP binding.
//!
//! Every mode is stored as the binary one: the data is the body, and each attribute is a `ce-`
//! header.

use std::collections::BTreeMap;

use axum::response::Response;
use bytes::Bytes;
use quorate_machine::limits::{MESSAGE_ID_BYTES_MAX, SUBJECT_BYTES_MAX, TRANSACTION_MESSAGES_MAX};
use quorate_machine::message::{Header, Message};
use quorate_terms::pattern::check_subject;
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

#[cfg(test)]
use super::publish::Raw;
use super::publish::{Published, publish_to_queue};
#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::conditions::{single_header, single_header_text};
use crate::extract::{Caller, MessagesBody, Path, parse_borrowed};
use crate::json::bounded;
use crate::json::headers::HEADERS_PARSED_MAX;
use crate::json::message::json_body;
use crate::json::values::from_base64;
use crate::partitions::declared_queue;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![publish_events];

/// An event in the JSON format. It may have more attributes, and `data` or `data_base64`.
#[cfg(test)]
#[derive(utoipa::ToSchema)]
#[expect(dead_code, reason = "only its description is used")]
struct CloudEvent {
    #[schema(pattern = "^1\\.0$")]
    specversion: String,
    id: String,
    source: String,
    #[schema(rename = "type")]
    kind: String,
}

#[derive(Deserialize)]
struct Structured<'a>(
    #[serde(
        borrow,
        deserialize_with = "bounded::members::<_, _, HEADERS_PARSED_MAX>"
    )]
    Vec<(String, &'a RawValue)>,
);

#[derive(Deserialize)]
struct Batched<'a>(
    #[serde(
        borrow,
        deserialize_with = "bounded::list::<_, _, TRANSACTION_MESSAGES_MAX>"
    )]
    Vec<Structured<'a>>,
);

/// Publish CloudEvents
///
/// An event's `source` and `id` become the message's id, its `type` the subject, and its
/// `partitionkey` the key.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/events", tag = "messages", params(IdempotencyKey),
    request_body(content(
        (CloudEvent = "application/cloudevents+json"),
        (Vec<CloudEvent> = "application/cloudevents-batch+json"),
        (Raw = "application/octet-stream"), (Raw = "*/*"))),
    responses((status = CREATED, description = "Stored.", body = Published),
        (status = OK, description = "The batch was empty.", body = Published))))]
async fn publish_events(
    caller: Caller,
    Path(queue): Path<String>,
    body: MessagesBody,
) -> Result<Response> {
    let (messages, is_batch) = match body.media_type().as_str() {
        "application/cloudevents+json" => (
            vec![parse_structured_mode(parse_borrowed(&body.bytes)?)?],
            false,
        ),
        "application/cloudevents-batch+json" => {
            let Batched(events) = parse_borrowed(&body.bytes)?;
            if events.is_empty() {
                declared_queue(&caller, &caller.context, &queue).await?;
                return caller.json_response(&Published::Batch {
                    receipts: Vec::new(),
                });
            }
            (
                events
                    .into_iter()
                    .map(parse_structured_mode)
                    .collect::<Result<_>>()?,
                true,
            )
        }
        other if other.starts_with("application/cloudevents") => {
            return Err(Problem::field(
                "Content-Type",
                "only the JSON event format is supported",
            ));
        }
        _ => (vec![parse_binary_mode(&body)?], false),
    };
    publish_to_queue(&caller, queue, &body.headers, messages, is_batch).await
}

fn parse_binary_mode(body: &MessagesBody) -> Result<Message> {
    let mut attributes = BTreeMap::new();
    for header in body.headers.keys().map(|name| name.as_str()) {
        let Some(name) = header.strip_prefix("ce-") else {
            continue;
        };
        let value = unquoted(single_header(&body.headers, header)?.unwrap_or_default());
        let value = percent_encoding::percent_decode(&value);
        let value = value
            .decode_utf8()
            .map_err(|_| Problem::field(header, "is not valid UTF-8"))?;
        attributes.insert(name.to_owned(), value.into_owned());
    }
    let content_type = single_header_text(&body.headers, "Content-Type")?.unwrap_or_default();
    event_to_message(attributes, content_type.into(), body.bytes.clone())
}

/// Unescapes a quoted string (RFC 9110). Any other value is returned unchanged.
fn unquoted(value: &[u8]) -> Vec<u8> {
    let [b'"', inner @ .., b'"'] = value else {
        return value.into();
    };
    let mut bytes = inner.iter().copied();
    std::iter::from_fn(|| {
        bytes
            .next()
            .and_then(|it| if it == b'\\' { bytes.next() } else { Some(it) })
    })
    .collect()
}

fn parse_structured_mode(Structured(members): Structured<'_>) -> Result<Message> {
    let mut attributes = BTreeMap::new();
    let mut data = None;
    for (name, value) in members {
        let text = match value.get().as_bytes().first() {
            _ if name == "data" => {
                data = Some(value);
                continue;
            }
            Some(b'n') => continue,
            Some(b'[' | b'{') => {
                return Err(Problem::field(
                    &name,
                    "must be a string, a number or a boolean",
                ));
            }
            Some(b'"') => parse_borrowed(value.get().as_bytes())?,
            _ => value.get().to_owned(),
        };
        attributes.insert(name, text);
    }
    let content_type = attributes.remove("datacontenttype");
    let (body, content_type) = match (attributes.remove("data_base64"), data) {
        (Some(_), Some(_)) => {
            return Err(Problem::field(
                "data",
                "cannot be combined with data_base64",
            ));
        }
        (Some(encoded), None) => (from_base64("data_base64", &encoded)?, content_type),
        (None, None) => (Bytes::new(), content_type),
        (None, Some(data))
            if data.get().starts_with('"') && !content_type.as_deref().is_none_or(is_json) =>
        {
            (
                parse_borrowed::<String>(data.get().as_bytes())?.into(),
                content_type,
            )
        }
        (None, Some(data)) => (
            json_body("data", data)?,
            content_type.or_else(|| Some("application/json".into())),
        ),
    };
    event_to_message(attributes, content_type.unwrap_or_default(), body)
}

fn is_json(content_type: &str) -> bool {
    let media_type = content_type
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase();
    media_type.ends_with("/json") || media_type.ends_with("+json")
}

fn event_to_message(
    attributes: BTreeMap<String, String>,
    content_type: String,
    body: Bytes,
) -> Result<Message> {
    let required = |name: &str| {
        let value = attributes.get(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| {
            Problem::field(
                name,
                format!("a CloudEvent needs this attribute (header ce-{name})"),
            )
        })
    };
    if required("specversion")? != "1.0" {
        return Err(Problem::field("specversion", "must be 1.0"));
    }
    // Escape spaces in the source, as in a URI reference. The first space in the message id then
    // separates the event's source from its id.
    let mut id = format!(
        "{} {}",
        required("source")?.replace(' ', "%20"),
        required("id")?
    );
    if id.len() > MESSAGE_ID_BYTES_MAX {
        id = quorate_raft::hex(&Sha256::digest(&id));
    }
    let kind = required("type")?;
    let is_subject = kind.len() <= SUBJECT_BYTES_MAX && check_subject(kind).is_ok();
    let subject = if is_subject {
        kind.clone()
    } else {
        String::new()
    };
    let key = attributes
        .get("partitionkey")
        .cloned()
        .unwrap_or_default()
        .into();
    let header = |(name, value): (String, String)| Header {
        name: format!("ce-{name}"),
        value: value.into(),
    };
    let headers = attributes.into_iter().map(header).collect();
    Ok(Message {
        id,
        key,
        subject,
        headers,
        body,
        content_type,
        ..Message::default()
    })
}
