//! Outgoing messages, their metadata and their wire encoding.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use quorate_proto::v1;

/// The header that holds an outgoing message's explicit partition until the message is encoded. It
/// is never sent. A header is used because a new field in [`Meta`] would break the public API.
const PARTITION: &str = "quorate-partition";

/// A message to publish. Limits: id and subject 256 bytes each, key 1 KiB, 64 headers totalling 64
/// KiB, body 16 MiB.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Error, Message};
/// # async fn example() -> Result<(), Error> {
/// let reminder = Message::new("pay invoice 7")
///     .id("invoice-7") // deduplicated while it is unfinished
///     .key("customer-3")
///     .header("tenant", "acme")
///     .delay(Duration::from_secs(3600));
/// let plain: Message<&str> = "just this".into();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message<T> {
    /// The body, before encoding.
    pub value: T,
    /// Id, key, headers and other metadata.
    pub meta: Meta,
}

/// Message metadata: everything except the body.
///
/// ```no_run
/// # use quorate_client::{Delivery, Error};
/// # async fn example(delivery: Delivery<u64>) -> Result<(), Error> {
/// let tenant = delivery.meta.header("tenant").unwrap_or_default();
/// println!("{:?} of {:?}", delivery.meta.key, tenant);
/// delivery.ack().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// Deduplication id, chosen by the producer; empty means none.
    pub id: String,
    /// Key that groups related messages, for per-key ordering and retention; empty means none.
    pub key: Bytes,
    /// Subject for routing and filtering, such as "orders.eu.created"; empty means none.
    pub subject: String,
    /// Header names and values, in order.
    pub headers: Vec<(String, Bytes)>,
    /// Delay between publishing and delivery, with millisecond precision; at most 10 years.
    pub delay: Option<Duration>,
    /// Earliest delivery time by the cluster clock, with millisecond precision. Cannot be combined
    /// with `delay`.
    pub deliver_at: Option<SystemTime>,
    /// Time to live, counted from when the message becomes due, with millisecond precision; at most
    /// 10 years. `None` uses the queue's TTL.
    pub ttl: Option<Duration>,
    /// Priority from 0 to 127 (highest). Must be 0 unless the queue has priorities enabled.
    pub priority: u8,
}

impl Meta {
    /// Returns the value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| &value[..])
    }

    /// The partition that [`Message::partition`] has set. Received messages have none.
    pub fn partition(&self) -> Option<u32> {
        std::str::from_utf8(self.header(PARTITION)?)
            .ok()?
            .parse()
            .ok()
    }

    /// Sets or removes the explicit partition. It is kept in `headers`, as `quorate-partition`,
    /// until the message is encoded.
    pub fn set_partition(&mut self, partition: Option<u32>) {
        self.headers.retain(|(name, _)| name != PARTITION);
        self.headers
            .extend(partition.map(|partition| (PARTITION.into(), partition.to_string().into())));
    }
}

impl<T> Message<T> {
    /// Creates a message with this body and no metadata.
    pub fn new(value: T) -> Self {
        Self {
            value,
            meta: Meta::default(),
        }
    }

    /// Sets the deduplication id. While the queue has an unfinished message with this id, another
    /// is not stored.
    #[must_use]
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.meta.id = id.into();
        self
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.meta.key = key.into();
        self
    }

    /// Sets the subject.
    #[must_use]
    pub fn subject(mut self, subject: impl Into<String>) -> Self {
        self.meta.subject = subject.into();
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.meta.headers.push((name.into(), value.into()));
        self
    }

    /// Delays delivery by this duration after publishing.
    #[must_use]
    pub fn delay(mut self, delay: Duration) -> Self {
        self.meta.delay = Some(delay);
        self
    }

    /// Delays delivery until this time.
    #[must_use]
    pub fn deliver_at(mut self, time: SystemTime) -> Self {
        self.meta.deliver_at = Some(time);
        self
    }

    /// Sets the time to live, counted from when the message becomes due. A message does not expire
    /// while it is leased.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.meta.ttl = Some(ttl);
        self
    }

    /// Sets the priority, from 0 to 127 (highest).
    #[must_use]
    pub fn priority(mut self, priority: u8) -> Self {
        self.meta.priority = priority;
        self
    }

    /// Sets the partition. By default the partition is derived from the key, or from the id if
    /// there is no key. A queue without partitions ignores this setting.
    ///
    /// ```
    /// let message = quorate_client::Message::new("flush").partition(3);
    /// assert_eq!(message.meta.partition(), Some(3));
    /// ```
    #[must_use]
    pub fn partition(mut self, partition: u32) -> Self {
        self.meta.set_partition(Some(partition));
        self
    }
}

/// Converts an optional duration to milliseconds. 0 means unset on the wire, so an explicit
/// duration becomes at least 1 ms.
fn millis(duration: Option<Duration>) -> u64 {
    duration.map_or(0, |duration| {
        u64::try_from(duration.as_millis())
            .unwrap_or(u64::MAX)
            .max(1)
    })
}

fn duration(ms: u64) -> Option<Duration> {
    (ms != 0).then(|| Duration::from_millis(ms))
}

impl<T> From<T> for Message<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

/// Converts a string slice for a queue of [`String`]s.
impl From<&str> for Message<String> {
    fn from(text: &str) -> Self {
        Self::new(text.to_owned())
    }
}

/// Converts the body to a [`String`] and keeps the metadata.
impl From<Message<&str>> for Message<String> {
    fn from(Message { value, meta }: Message<&str>) -> Self {
        Self {
            value: value.to_owned(),
            meta,
        }
    }
}

/// Size of the shared buffers into which small messages are encoded back to back.
const CHUNK_BYTES: usize = 16 * 1024;
/// The largest message that is encoded into a shared buffer. Larger ones get their own allocation.
const SMALL_BYTES_MAX: usize = 4 * 1024;

/// Encodes each message once, however often it is sent. Small messages share an allocation.
pub(crate) struct Encoder {
    /// Reused for every message; only the content type stays the same.
    message: v1::Message,
    chunk: BytesMut,
    is_new: bool,
}

impl Encoder {
    pub(crate) fn new(content_type: &str) -> Self {
        let message = v1::Message {
            content_type: content_type.to_owned(),
            ..Default::default()
        };
        Self {
            message,
            chunk: BytesMut::new(),
            is_new: true,
        }
    }

    pub(crate) fn encode(&mut self, mut meta: Meta, body: Bytes) -> Bytes {
        let message = &mut self.message;
        message.partition = meta.partition();
        if message.partition.is_some() {
            meta.set_partition(None);
        }
        message.id = meta.id;
        message.key = meta.key;
        message.subject = meta.subject;
        message.headers.extend(
            meta.headers
                .into_iter()
                .map(|(name, value)| v1::Header { name, value }),
        );
        message.body = body;
        message.delay_ms = millis(meta.delay);
        // A time before 1970 means immediate delivery.
        let deliver_at = meta
            .deliver_at
            .map(|at| at.duration_since(UNIX_EPOCH).unwrap_or_default());
        message.deliver_at_ms = millis(deliver_at);
        message.ttl_ms = millis(meta.ttl);
        message.priority = meta.priority.into();
        let bytes = message.encoded_len();
        // The first message gets its own allocation. A transaction's encoder encodes only one
        // message, so a shared buffer would be wasted on it.
        let encoded = if std::mem::take(&mut self.is_new) || bytes > SMALL_BYTES_MAX {
            message.encode_to_vec().into()
        } else {
            if self.chunk.capacity() < bytes {
                self.chunk = BytesMut::with_capacity(CHUNK_BYTES);
            }
            message
                .encode(&mut self.chunk)
                .expect("a chunk was made long enough");
            self.chunk.split().freeze()
        };
        message.headers.clear();
        message.key = Bytes::new();
        message.body = Bytes::new();
        encoded
    }
}

/// Decodes a message into its metadata, body and content type.
pub(crate) fn decode(encoded: Bytes) -> Result<(Meta, Bytes, String), prost::DecodeError> {
    v1::Message::decode(encoded).map(from_wire)
}

/// Like [`decode`], but keeps the explicit partition. Use it for a message that is still to be
/// published.
pub(crate) fn decode_outgoing(encoded: Bytes) -> Result<(Meta, Bytes, String), prost::DecodeError> {
    let message = v1::Message::decode(encoded)?;
    let partition = message.partition;
    let mut decoded = from_wire(message);
    if partition.is_some() {
        decoded.0.set_partition(partition);
    }
    Ok(decoded)
}

/// Splits a message into its metadata, body and content type.
pub(crate) fn from_wire(message: v1::Message) -> (Meta, Bytes, String) {
    let headers = message
        .headers
        .into_iter()
        .map(|header| (header.name, header.value))
        .collect();
    let meta = Meta {
        id: message.id,
        key: message.key,
        subject: message.subject,
        headers,
        delay: duration(message.delay_ms),
        deliver_at: duration(message.deliver_at_ms).map(|since| UNIX_EPOCH + since),
        ttl: duration(message.ttl_ms),
        // The server accepts nothing above 127.
        priority: u8::try_from(message.priority).unwrap_or(u8::MAX),
    };
    (meta, message.body, message.content_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_partition_is_encoded_on_publish_but_omitted_from_received_messages() {
        let Message { meta, value } = Message::new(Bytes::new())
            .partition(1)
            .header("h", "v")
            .partition(0);
        let encoded = Encoder::new("").encode(meta.clone(), value);
        assert_eq!(
            v1::Message::decode(encoded.clone()).unwrap().partition,
            Some(0)
        );
        assert_eq!(
            decode(encoded.clone()).unwrap().0,
            Message::new(()).header("h", "v").meta
        );
        assert_eq!(decode_outgoing(encoded).unwrap().0, meta);
    }

    #[test]
    fn messages_of_any_length_round_trip() {
        let mut encoder = Encoder::new("text/plain");
        let lengths = [
            0, 1, 100, 4000, 4090, 4096, 5000, 100, 20_000, 3000, 3000, 3000, 3000, 3000, 3000, 7,
        ];
        let given: Vec<_> = (0..)
            .zip(lengths)
            .map(|(i, length)| {
                let body = Bytes::from(vec![i as u8; length]);
                let message = Message::new(body).id(format!("m{i}")).key(vec![i as u8]);
                match i % 4 {
                    0 => message.header("h", vec![i as u8; 3]),
                    1 => message.subject("s"),
                    2 => message
                        .delay(Duration::from_secs(3))
                        .ttl(Duration::from_millis(9))
                        .priority(7),
                    _ => message.deliver_at(UNIX_EPOCH + Duration::from_secs(2_000_000_000)),
                }
            })
            .collect();
        let wire: Vec<_> = given
            .iter()
            .cloned()
            .map(|message| encoder.encode(message.meta, message.value))
            .collect();
        for (given, encoded) in given.into_iter().zip(wire) {
            assert_eq!(
                decode(encoded).unwrap(),
                (given.meta, given.value, "text/plain".to_owned())
            );
        }
    }
}
