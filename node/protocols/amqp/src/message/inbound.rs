//! Converts a `basic.publish` to a message for a cluster transaction.

use std::borrow::Cow;
use std::time::Duration;

use amq_protocol::protocol::basic;
use amq_protocol::types::{AMQPValue, FieldTable};
use bytes::Bytes;
use quorate_client::{Message, Meta};
use quorate_terms::limits::{
    CONTENT_TYPE_BYTES_MAX, HEADERS_MAX, PACKED_HEADER_BYTES_MAX, TTL_MS_MAX,
};
use quorate_terms::pattern::check_subject;
use quorate_terms::routing::{MORE_HEADERS_HEADER, ROUTING_KEY_HEADER, pack_header};

use super::{MIRRORED, PROPERTIES_HEADER, REPLY_TO};
use crate::declare::priority_level;
use crate::exception::{PRECONDITION_FAILED, Result, SYNTAX_ERROR};
use crate::limits::{MIRRORED_BYTES_MAX, REQUEST_OVERHEAD_BYTES};
use crate::wire::properties::{Properties, Property};
use crate::wire::table;

/// A message as a client sent it.
pub(crate) struct Published {
    pub(crate) method: basic::Publish,
    pub(crate) properties: Bytes,
    pub(crate) body: Bytes,
    /// The message's permit from one of the node's memory budgets.
    pub(crate) memory: Option<quorate_budget::Permit>,
}

/// Whether a header's name is one that the cluster or the gateway interprets.
fn is_reserved(name: &str) -> bool {
    name.starts_with("quorate-") || name.starts_with("amqp-")
}

impl Published {
    pub(crate) fn bytes(&self) -> usize {
        self.properties.len() + self.body.len() + REQUEST_OVERHEAD_BYTES
    }

    /// The properties without the `BCC` header.
    pub(crate) fn visible_properties(&self) -> Cow<'_, [u8]> {
        let hidden = || {
            let headers = without_bcc(&table::parse(
                Properties::parse(&self.properties)?[Property::Headers]?,
            )?)?;
            let mut all = Properties::parse(&self.properties)?;
            all[Property::Headers] = Some(&headers);
            Some(all.encode())
        };
        hidden().map_or(Cow::Borrowed(&self.properties), Cow::Owned)
    }

    /// Converts a publish to the message to store and its content type. `replies` is the channel's
    /// direct reply-to queue. `has_current_format` means that the cluster has format version 6.
    pub(crate) fn convert(
        &self,
        user: &str,
        replies: Option<&str>,
        has_current_format: bool,
    ) -> Result<(Message<Bytes>, &str)> {
        let malformed = || {
            SYNTAX_ERROR
                .with("malformed content header, NUL in a header name, or tables nested too deeply")
        };
        let given = Properties::parse(&self.properties).ok_or_else(malformed)?;
        let headers =
            given[Property::Headers].map(|encoded| table::parse(encoded).ok_or_else(malformed));
        let headers = headers.transpose()?.unwrap_or_default();
        if let Some(other) = given[Property::UserId]
            .filter(|id| *id != user.as_bytes())
            .map(String::from_utf8_lossy)
        {
            return Err(PRECONDITION_FAILED.with(format!(
                "user_id property set to '{other}' but authenticated user was '{user}'"
            )));
        }

        let mut stored = given.clone();
        let visible = without_bcc(&headers);
        stored[Property::Headers] = visible.as_deref().or_else(|| given[Property::Headers]);
        if given[Property::ReplyTo] == Some(REPLY_TO.as_bytes()) {
            let queue = replies
                .ok_or_else(|| PRECONDITION_FAILED.with("fast reply consumer does not exist"))?;
            stored[Property::ReplyTo] = Some(queue.as_bytes());
        }

        let mut meta = self.routing_meta(&headers)?;
        meta.ttl = given[Property::Expiration]
            .map(parse_expiration)
            .transpose()?;
        meta.priority = given[Property::Priority].map_or(0, |level| priority_level(level[0]));
        let encoded = if stored == given {
            self.properties.clone()
        } else {
            stored.encode().into()
        };
        meta.headers.push((PROPERTIES_HEADER.into(), encoded));
        mirror_headers(&mut meta, &stored, &headers, has_current_format);
        let content_type =
            given[Property::ContentType].filter(|text| text.len() <= CONTENT_TYPE_BYTES_MAX);
        Ok((
            Message {
                value: self.body.clone(),
                meta,
            },
            content_type
                .and_then(|text| str::from_utf8(text).ok())
                .unwrap_or_default(),
        ))
    }

    /// Builds the routing metadata. The routing key becomes the message's subject if it is valid as
    /// a subject. If it is not valid, or the message has `CC` or `BCC` keys, all routing keys are
    /// stored in headers.
    fn routing_meta(&self, headers: &FieldTable) -> Result<Meta> {
        let key = self.method.routing_key.as_str();
        let mut meta = Meta::default();
        let header = |key: &[u8]| (ROUTING_KEY_HEADER.to_owned(), Bytes::copy_from_slice(key));
        for name in ["CC", "BCC"] {
            match headers.inner().get(name) {
                None => {}
                Some(AMQPValue::FieldArray(keys)) => {
                    meta.headers.extend(
                        keys.into_iter()
                            .filter_map(|key| Some(header(key.as_long_string()?.as_bytes()))),
                    );
                }
                Some(_) => {
                    return Err(PRECONDITION_FAILED.with(format!(
                        "invalid message: the header {name} must be an array"
                    )));
                }
            }
        }
        if check_subject(key).is_ok() {
            meta.subject = key.into();
        }
        if meta.subject != key || !meta.headers.is_empty() {
            meta.headers.insert(0, header(key.as_bytes()));
        }
        Ok(meta)
    }
}

/// The encoded table without `BCC`, if it has that header.
fn without_bcc(headers: &FieldTable) -> Option<Vec<u8>> {
    let mut others = headers
        .contains_key("BCC")
        .then(|| headers.inner().clone())?;
    others.remove("BCC");
    table::encode(&others.into())
}

fn parse_expiration(text: &[u8]) -> Result<Duration> {
    let text = String::from_utf8_lossy(text);
    let ms = text.parse().ok().filter(|ms| *ms <= TTL_MS_MAX);
    ms.map(Duration::from_millis)
        .ok_or_else(|| PRECONDITION_FAILED.with(format!("invalid expiration '{text}'")))
}

/// Copies the [`MIRRORED`] properties and the AMQP headers to Quorate headers in `meta`.
fn mirror_headers(
    meta: &mut Meta,
    properties: &Properties<'_>,
    headers: &FieldTable,
    has_current_format: bool,
) {
    for (property, name) in MIRRORED {
        meta.headers
            .extend(properties[property].map(|value| (name.into(), Bytes::copy_from_slice(value))));
    }
    let own = headers
        .into_iter()
        .filter(|(name, _)| !is_reserved(name.as_str()) && name.as_str() != "BCC");
    let own = own.map(|(name, value)| (name, table::scalar(value).unwrap_or_default()));
    let keys = meta
        .headers
        .iter()
        .filter(|(name, _)| has_current_format && name == ROUTING_KEY_HEADER)
        .count();
    // Leave room for the header that names the exchange. Routing key headers do not count against
    // `HEADERS_MAX`.
    let limit = HEADERS_MAX - 1 + keys;
    let mut packed = Vec::new();
    for (name, value) in own {
        let value = Some(value).filter(|value| value.len() <= MIRRORED_BYTES_MAX);
        match value {
            Some(value) if meta.headers.len() < limit => meta
                .headers
                .push((name.to_string(), value.into_owned().into())),
            // Pack the remaining headers into a single header, read only by bindings. Long values
            // are omitted, since no binding can match a long value.
            _ => pack_header(&mut packed, name.as_str(), value.as_deref()),
        }
    }
    if has_current_format && !packed.is_empty() {
        packed.truncate(PACKED_HEADER_BYTES_MAX);
        meta.headers
            .push((MORE_HEADERS_HEADER.into(), packed.into()));
    }
}
