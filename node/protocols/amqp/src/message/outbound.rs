//! Turns a delivery into the fields of `basic.deliver`.

use std::borrow::Cow;

use amq_protocol::types::{AMQPValue, FieldTable, ShortString};
use bytes::Bytes;
use quorate_client::{Delivery, Meta};
use quorate_terms::routing::{
    DEATH_HEADER, Death, EXCHANGE_HEADER, MORE_HEADERS_HEADER, ROUTING_KEY_HEADER,
};

use super::{MIRRORED, PROPERTIES_HEADER};
use crate::limits::FRAME_BYTES_MAX;
use crate::wire::properties::{Properties, Property};
use crate::wire::table::{self, string};

/// Maximum size of the headers. The rest of the frame is for the other properties and the headers
/// that the gateway adds.
const HEADERS_BYTES_MAX: usize = FRAME_BYTES_MAX as usize - (8 << 10);
/// The encoding overhead of a table field: its name length, value length and type tag.
const FIELD_OVERHEAD_BYTES: usize = 6;
const KEY_HEADER: &str = "x-quorate-key";

pub(crate) struct Outbound<'a> {
    pub(crate) exchange: ShortString,
    pub(crate) routing_key: ShortString,
    pub(crate) properties: Cow<'a, [u8]>,
}

/// Converts a delivery to its AMQP form. `with_lease` adds the position, fencing token, attempt and
/// any partition as headers.
pub(crate) fn to_outbound(delivery: &Delivery<Bytes>, with_lease: bool) -> Outbound<'_> {
    let meta = &delivery.meta;
    let exchange = meta.header(EXCHANGE_HEADER).unwrap_or_default();
    let fallback = if meta.subject.is_empty() && exchange.is_empty() {
        delivery.queue()
    } else {
        &meta.subject
    };
    let short = |bytes| table::short_string(&String::from_utf8_lossy(bytes));
    let routing_key = short(
        meta.header(ROUTING_KEY_HEADER)
            .unwrap_or(fallback.as_bytes()),
    );
    Outbound {
        exchange: short(exchange),
        routing_key,
        properties: encode_properties(delivery, with_lease),
    }
}

fn encode_properties(delivery: &Delivery<Bytes>, with_lease: bool) -> Cow<'_, [u8]> {
    let stored = delivery
        .meta
        .header(PROPERTIES_HEADER)
        .filter(|stored| Properties::parse(stored).is_some());
    let encoded = stored.map_or_else(|| Cow::from(native_properties(delivery)), Cow::from);
    let deaths = delivery
        .meta
        .headers
        .iter()
        .filter(|(name, _)| name == DEATH_HEADER);
    let deaths: Vec<Death<'_>> = deaths
        .filter_map(|(_, value)| Death::parse(value))
        .collect();
    if deaths.is_empty() && delivery.attempt == 1 && !with_lease {
        return encoded;
    }
    let mut properties = Properties::parse(&encoded).unwrap_or_default();
    let mut headers = properties[Property::Headers]
        .and_then(table::parse)
        .unwrap_or_default();
    if !deaths.is_empty() {
        add_deaths(
            &mut headers,
            &deaths,
            properties[Property::Expiration].take(),
        );
    }
    if delivery.attempt > 1 {
        headers.insert(
            "x-delivery-count".into(),
            long_value((delivery.attempt - 1).into()),
        );
    }
    if with_lease {
        headers.insert("x-quorate-position".into(), long_value(delivery.position));
        headers.insert("x-quorate-token".into(), long_value(delivery.token));
        headers.insert(
            "x-quorate-attempt".into(),
            long_value(delivery.attempt.into()),
        );
        if let Some(partition) = delivery.partition() {
            headers.insert("x-quorate-partition".into(), long_value(partition.into()));
        }
    }
    let headers = table::encode(&headers);
    properties[Property::Headers] = headers.as_deref();
    properties.encode().into()
}

fn long_value(value: u64) -> AMQPValue {
    AMQPValue::LongLongInt(value.cast_signed())
}

/// The properties of a message that was not published through AMQP.
fn native_properties(delivery: &Delivery<Bytes>) -> Vec<u8> {
    let Meta {
        id,
        key,
        headers,
        priority,
        ..
    } = &delivery.meta;
    let is_own = |name: &str| {
        name.starts_with("amqp-")
            || [
                DEATH_HEADER,
                EXCHANGE_HEADER,
                MORE_HEADERS_HEADER,
                ROUTING_KEY_HEADER,
            ]
            .contains(&name)
    };
    let headers = headers
        .iter()
        .filter(|(name, _)| !is_own(name))
        .map(|(name, value)| (name.as_str(), &value[..]));
    // The key goes first, so that it is kept if the headers overflow the frame.
    let own_key = (!key.is_empty()).then(|| (KEY_HEADER, &key[..]));
    let headers = headers.filter(|(name, _)| key.is_empty() || *name != KEY_HEADER);
    let headers = table::encode(&headers_within_frame(own_key.into_iter().chain(headers)));
    let timestamp = (delivery.published_at_ms / 1000).to_be_bytes();
    let mut all = Properties::default();
    for (property, name) in MIRRORED {
        all[property] = delivery.meta.header(name);
    }
    for (property, text) in [
        (Property::ContentType, &delivery.content_type),
        (Property::MessageId, id),
    ] {
        if !text.is_empty() {
            all[property] = Some(&text.as_bytes()[..text.floor_char_boundary(255)]);
        }
    }
    all[Property::Headers] = headers.as_deref();
    all[Property::DeliveryMode] = Some(&[2]);
    all[Property::Priority] = (*priority > 0).then_some(std::slice::from_ref(priority));
    all[Property::Timestamp] = Some(&timestamp);
    all.encode()
}

/// Builds a table of the headers that fit in a frame, plus a count of those omitted. Only a Kafka
/// record can have headers larger than a frame.
fn headers_within_frame<'a>(headers: impl Iterator<Item = (&'a str, &'a [u8])>) -> FieldTable {
    let mut left = HEADERS_BYTES_MAX;
    let mut omitted = 0;
    let kept = headers.filter(|(name, value)| {
        let rest = left.checked_sub(name.len() + value.len() + FIELD_OVERHEAD_BYTES);
        left = rest.unwrap_or(left);
        omitted += u64::from(rest.is_none());
        rest.is_some()
    });
    let mut all = table::of(kept.map(|(name, value)| (name, string(value))));
    if omitted > 0 {
        all.insert("x-quorate-omitted-headers".into(), long_value(omitted));
    }
    all
}

fn add_deaths(headers: &mut FieldTable, deaths: &[Death<'_>], expiration: Option<&[u8]>) {
    let copies = headers
        .inner()
        .get("CC")
        .and_then(AMQPValue::as_array)
        .cloned()
        .unwrap_or_default();
    let record = |death: &Death<'_>| {
        let keys = [&[string(death.routing_key)], copies.as_slice()].concat();
        let fields = [
            ("count", long_value(death.count)),
            ("reason", string(death.amqp_reason())),
            ("queue", string(death.queue)),
            ("time", AMQPValue::Timestamp(death.time_ms / 1000)),
            ("exchange", string(death.exchange)),
            ("routing-keys", AMQPValue::FieldArray(keys.into())),
        ];
        let original = expiration
            .filter(|_| death.nth == 0)
            .map(|text| ("original-expiration", string(text)));
        AMQPValue::FieldTable(table::of(fields.into_iter().chain(original)))
    };
    headers.insert(
        "x-death".into(),
        AMQPValue::FieldArray(deaths.iter().map(record).collect::<Vec<_>>().into()),
    );
    for (name, value) in Death::summary(deaths) {
        headers.insert(name.into(), string(value));
    }
}
