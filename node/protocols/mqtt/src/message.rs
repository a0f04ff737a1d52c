//! Translates between MQTT's messages and Quorate's. User properties become headers of the same
//! name. Most other MQTT fields are stored in headers that start with `mqtt-`.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::{Delivery, Message, Meta};
use quorate_terms::limits::{CONTENT_TYPE_BYTES_MAX, HEADERS_MAX, TTL_MS_MAX};
use quorate_terms::mqtt::RETAINED_FOR_HEADER;
use quorate_terms::pattern::check_subject;
use quorate_terms::routing::{EXCHANGE_HEADER, ROUTING_KEY_HEADER};
use quorate_terms::topics;

use crate::packet::{Properties, Property, Publish};

const QOS: &str = "mqtt-qos";
const RETAIN: &str = "mqtt-retain";
const CLIENT: &str = "mqtt-client";
const UTF8: &str = "mqtt-utf8";
/// The header that holds all user properties in wire format, if some of them cannot be ordinary
/// headers.
const USER_PROPERTIES: &str = "mqtt-user-properties";
/// The header for a content type that the message's own field cannot hold.
const CONTENT_TYPE: &str = "mqtt-content-type";
const RESPONSE_TOPIC: &str = "mqtt-response-topic";
/// The header for correlation data that is a short text. The AMQP and STOMP gateways use the same
/// header for their correlation id.
const CORRELATION_ID: &str = "amqp-correlation-id";
const CORRELATION_DATA: &str = "mqtt-correlation-data";
/// Maximum user properties stored as headers. The remaining headers are reserved for the gateway
/// and the cluster.
const USER_HEADERS_MAX: usize = HEADERS_MAX - 12;

/// A message to store.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) message: Message<Bytes>,
    pub(crate) content_type: String,
}

impl Stored {
    pub(crate) fn of(publish: &Publish, client_id: &Bytes) -> Self {
        let properties = &publish.properties;
        let mut meta = Meta::default();
        let mut add = |name: &str, value: Bytes| meta.headers.push((name.into(), value));
        add(QOS, ["0", "1", "2"][usize::from(publish.qos)].into());
        add(CLIENT, client_id.clone());
        if publish.retain {
            add(RETAIN, "1".into());
        }
        if let Some(format) = properties.number(Property::PayloadFormat) {
            add(UTF8, format.to_string().into());
        }
        if let Some(topic) = properties.bytes(Property::ResponseTopic) {
            add(RESPONSE_TOPIC, topic.clone());
        }
        if let Some(data) = properties.bytes(Property::CorrelationData) {
            let is_id = data.len() <= u8::MAX.into() && !data.contains(&0) && data.is_ascii();
            add(
                if is_id {
                    CORRELATION_ID
                } else {
                    CORRELATION_DATA
                },
                data.clone(),
            );
        }
        let content_type = match properties.bytes(Property::ContentType) {
            Some(text) if text.is_empty() || text.len() > CONTENT_TYPE_BYTES_MAX => {
                add(CONTENT_TYPE, text.clone());
                String::new()
            }
            Some(text) => String::from_utf8_lossy(text).into(),
            None => String::new(),
        };
        let plain = properties.user.iter().filter(|(name, _)| is_plain(name));
        let plain = plain.take(USER_HEADERS_MAX);
        if plain.clone().count() < properties.user.len() {
            let mut all = Properties::default();
            all.user.clone_from(&properties.user);
            add(USER_PROPERTIES, all.encode().into());
        }
        plain.for_each(|(name, value)| add(name, value.clone().into()));

        let key = topics::to_key(&publish.topic);
        match check_subject(&key) {
            Ok(()) => meta.subject = key,
            Err(_) => add(ROUTING_KEY_HEADER, key.into()),
        }
        let expiry = properties
            .number(Property::MessageExpiry)
            .filter(|it| *it > 0);
        meta.ttl = expiry.map(|it| Duration::from_millis(TTL_MS_MAX.min(u64::from(it) * 1000)));
        let value = publish.payload.clone();
        Self {
            message: Message { value, meta },
            content_type,
        }
    }

    /// Encodes the message for storage as a will or a retained message. The leader adds the topic
    /// back when it publishes the message.
    pub(crate) fn encode(&self) -> Bytes {
        quorate_client::mqtt::encode(self.message.clone(), &self.content_type)
    }
}

/// Whether a name can be used unchanged as both a user property and a header, with no special
/// meaning to the cluster.
fn is_plain(name: &str) -> bool {
    let reserved = ["mqtt-", "quorate-", "amqp-"];
    !name.is_empty() && !reserved.iter().any(|prefix| name.starts_with(prefix))
}

/// Reads a delivery's MQTT fields, whichever protocol published it.
pub(crate) struct View<'a>(pub(crate) &'a Delivery<Bytes>);

impl View<'_> {
    /// The message's MQTT topics, one for each routing key.
    pub(crate) fn topics(&self) -> impl Iterator<Item = String> {
        let meta = &self.0.meta;
        let keys = meta.headers.iter().filter(|it| it.0 == ROUTING_KEY_HEADER);
        let subject = (keys.clone().next().is_none()).then_some(meta.subject.as_bytes());
        let keys = keys.map(|(_, key)| &key[..]).chain(subject);
        (keys.filter(|key| !key.is_empty()))
            .map(|key| topics::from_key(&String::from_utf8_lossy(key)))
    }

    /// Whether the message reached the queue through an MQTT subscription, rather than a direct
    /// publish or another exchange.
    pub(crate) fn is_from_subscription(&self) -> bool {
        let exchange = self.0.meta.header(EXCHANGE_HEADER);
        exchange == Some(topics::EXCHANGE.as_bytes()) || self.retained_for().is_some()
    }

    /// If this is a copy of a retained message, the topic filter of the subscription that the
    /// leader copied it for.
    pub(crate) fn retained_for(&self) -> Option<&[u8]> {
        let meta = &self.0.meta;
        (meta.header(RETAINED_FOR_HEADER)).filter(|_| meta.header(EXCHANGE_HEADER).is_none())
    }

    pub(crate) fn qos(&self) -> u8 {
        match self.0.meta.header(QOS) {
            Some(b"0") => 0,
            Some(b"2") => 2,
            _ => 1,
        }
    }

    pub(crate) fn was_retained(&self) -> bool {
        self.0.meta.header(RETAIN).is_some()
    }

    pub(crate) fn is_from(&self, client_id: &[u8]) -> bool {
        self.0.meta.header(CLIENT) == Some(client_id)
    }

    /// Whether the message expired at least a second ago. Without this grace period, a message with
    /// a very short TTL could never be delivered.
    pub(crate) fn has_expired(&self) -> bool {
        // A delay postpones the expiry, so a delayed message is not checked here.
        let is_delayed = self.0.meta.delay.is_some() || self.0.meta.deliver_at.is_some();
        let is_over = |ttl: Duration| self.time_left(ttl + Duration::from_secs(1)).is_zero();
        !is_delayed && self.0.meta.ttl.is_some_and(is_over)
    }

    /// The time left until the message is `age` old.
    fn time_left(&self, age: Duration) -> Duration {
        let published_at = UNIX_EPOCH + Duration::from_millis(self.0.published_at_ms);
        self.0.until(published_at + age).min(age)
    }

    pub(crate) fn properties(&self) -> Properties {
        let Delivery {
            meta, content_type, ..
        } = self.0;
        let mut all = Properties::default();
        if let Some(format) = meta.header(UTF8) {
            all.set_number(Property::PayloadFormat, (format == b"1").into());
        }
        if let Some(ttl) = meta.ttl {
            let seconds = self.time_left(ttl).as_millis().div_ceil(1000).max(1);
            all.set_number(Property::MessageExpiry, seconds as u32);
        }
        let own_type = (!content_type.is_empty()).then_some(content_type.as_bytes());
        if let Some(text) = own_type.or_else(|| meta.header(CONTENT_TYPE)) {
            all.set_bytes(Property::ContentType, text);
        }
        if let Some(topic) = meta.header(RESPONSE_TOPIC) {
            all.set_bytes(Property::ResponseTopic, topic);
        }
        if let Some(data) = (meta.header(CORRELATION_DATA)).or_else(|| meta.header(CORRELATION_ID))
        {
            all.set_bytes(Property::CorrelationData, data);
        }
        let exact = meta.header(USER_PROPERTIES).map(Bytes::copy_from_slice);
        match exact.and_then(Properties::parse_user) {
            Some(user) => all.user = user,
            None => (meta.headers.iter())
                .filter(|(name, _)| is_plain(name))
                .for_each(|(name, value)| all.add_user(name, value)),
        }
        all
    }
}
