//! Decodes the packets that clients send.

use bytes::Bytes;

use super::fields::{Fields, parse_variable};
use super::{Ack, Code, Connect, Options, Packet, Properties, Property, Publish, Version};
use crate::fault::{Fault, Result};
use crate::limits::{CONTROL_BYTES_MAX, ITEMS_MAX, PACKET_BYTES_MAX};

const CONNECT: u8 = 0x10;
const PUBLISH: u8 = 0x30;
const SUBSCRIBE: u8 = 0x82;
const UNSUBSCRIBE: u8 = 0xA2;
const PINGREQ: u8 = 0xC0;
const DISCONNECT: u8 = 0xE0;
const AUTH: u8 = 0xF0;

const CONNECT_PROPERTIES: [Property; 8] = [
    Property::SessionExpiry,
    Property::ReceiveMaximum,
    Property::MaximumPacketSize,
    Property::TopicAliasMaximum,
    Property::RequestResponseInformation,
    Property::RequestProblemInformation,
    Property::AuthenticationMethod,
    Property::AuthenticationData,
];
const MESSAGE_PROPERTIES: [Property; 5] = [
    Property::PayloadFormat,
    Property::MessageExpiry,
    Property::ContentType,
    Property::ResponseTopic,
    Property::CorrelationData,
];

/// The start of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FixedHeader {
    first: u8,
    /// The length of this header.
    pub bytes: usize,
    /// The length of the rest of the packet.
    pub remaining: usize,
}

impl FixedHeader {
    /// Parses the header at the start of `input`; `None` if it is incomplete.
    ///
    /// # Errors
    /// The packet's length is malformed, or exceeds the limit for its packet type.
    pub fn parse(input: &[u8]) -> Result<Option<Self>> {
        let Some((first, rest)) = input.split_first() else {
            return Ok(None);
        };
        let Some((remaining, count)) = parse_variable(rest)? else {
            return Ok(None);
        };
        let header = Self {
            first: *first,
            bytes: 1 + count,
            remaining: remaining as usize,
        };
        let limit = match header.is_publish() {
            true => PACKET_BYTES_MAX,
            false => CONTROL_BYTES_MAX,
        };
        if header.bytes + header.remaining > limit {
            let text = format!("this kind of packet may have {limit} bytes");
            return Err(Fault::new(Code::PACKET_TOO_LARGE, text));
        }
        Ok(Some(header))
    }

    pub(crate) fn is_publish(self) -> bool {
        self.first & 0xF0 == PUBLISH
    }

    pub(crate) fn is_retained_publish(self) -> bool {
        self.is_publish() && self.first & 1 != 0
    }

    pub(crate) fn is_connect(self) -> bool {
        self.first == CONNECT
    }
}

/// Decodes a `CONNECT` from the bytes after its fixed header. Also returns the protocol version for
/// the `CONNACK`, even if decoding fails.
pub fn decode_connect(body: Bytes) -> (Version, Result<Connect>) {
    let mut fields = Fields(body);
    let name = fields.binary().unwrap_or_default();
    let version = match (&name[..], fields.u8()) {
        (b"MQTT", Ok(5)) => Version::V5,
        (b"MQTT", Ok(4)) => Version::V3,
        (b"MQIsdp", Ok(3)) => Version::V31,
        (b"MQTT" | b"MQIsdp", Ok(_)) => {
            let text = "the versions are 3.1, 3.1.1 and 5";
            return (
                Version::V3,
                Err(Fault::new(Code::UNSUPPORTED_VERSION, text)),
            );
        }
        _ => return (Version::V3, Err(Fault::malformed("this is not MQTT"))),
    };
    (version, read_connect(fields, version))
}

fn read_connect(mut fields: Fields, version: Version) -> Result<Connect> {
    let flags = fields.u8()?;
    let has = |bit: u8| flags & 1 << bit != 0;
    let [has_will, has_password, has_user] = [2, 6, 7].map(has);
    let will_qos = flags >> 3 & 3;
    if has(0)
        || will_qos == 3
        || !has_will && (will_qos != 0 || has(5))
        || version != Version::V5 && has_password && !has_user
    {
        return Err(Fault::malformed("the flags of CONNECT are invalid"));
    }
    let keep_alive_seconds = fields.u16()?;
    let own = read_properties(&mut fields, version, &CONNECT_PROPERTIES)?;
    let client_id = fields.text()?;
    let will = has_will.then(|| {
        let allowed = [&MESSAGE_PROPERTIES[..], &[Property::WillDelay]].concat();
        Result::Ok(Publish {
            properties: read_properties(&mut fields, version, &allowed)?,
            topic: fields.text()?,
            payload: fields.binary()?,
            qos: will_qos,
            retain: has(5),
            id: 0,
        })
    });
    let connect = Connect {
        clean_start: has(1),
        keep_alive_seconds,
        properties: own,
        client_id,
        will: will.transpose()?,
        user: has_user.then(|| fields.text()).transpose()?,
        password: has_password.then(|| fields.binary()).transpose()?,
    };
    fields.finish()?;
    Ok(connect)
}

/// Decodes any packet but the initial `CONNECT`, from the bytes after its fixed header.
///
/// # Errors
/// The packet is malformed, or is one that a client must not send.
pub fn decode(header: FixedHeader, body: Bytes, version: Version) -> Result<Packet> {
    let mut fields = Fields(body);
    let acks = [Ack::Accepted, Ack::Received, Ack::Released, Ack::Completed];
    // MQTT 3.1 sets the DUP flag on any request that it repeats.
    let is_repeated =
        version == Version::V31 && !header.is_publish() && header.first & 0x0F == 0x0A;
    let packet = match header.first & !(u8::from(is_repeated) << 3) {
        first if header.is_publish() => {
            return read_publish(first, fields, version).map(Packet::Publish);
        }
        first if let Some(ack) = acks.into_iter().find(|it| *it as u8 == first) => {
            let id = read_packet_id(&mut fields)?;
            Packet::Ack(
                ack,
                id,
                read_reason(&mut fields, version, &[Property::ReasonString])?.0,
            )
        }
        SUBSCRIBE => read_subscribe(&mut fields, version)?,
        UNSUBSCRIBE => {
            let id = read_packet_id(&mut fields)?;
            read_properties(&mut fields, version, &[])?;
            Packet::Unsubscribe(id, read_filters(&mut fields, Fields::text)?)
        }
        PINGREQ => Packet::Ping,
        DISCONNECT => {
            let allowed = [
                Property::SessionExpiry,
                Property::ReasonString,
                Property::ServerReference,
            ];
            let (code, properties) = read_reason(&mut fields, version, &allowed)?;
            Packet::Disconnect(code, properties.number(Property::SessionExpiry))
        }
        CONNECT => return Err(Fault::protocol("a connection has only one CONNECT")),
        AUTH => return Err(Fault::protocol("CONNECT had no authentication method")),
        first => {
            let text = format!("no packet of a client starts with {first:#04x}");
            return Err(Fault::malformed(text));
        }
    };
    fields.finish()?;
    Ok(packet)
}

fn read_publish(first: u8, mut fields: Fields, version: Version) -> Result<Publish> {
    let qos = first >> 1 & 3;
    if qos == 3 || qos == 0 && first & 8 != 0 {
        return Err(Fault::malformed("the flags of PUBLISH are invalid"));
    }
    let topic = fields.text()?;
    let id = if qos == 0 {
        0
    } else {
        read_packet_id(&mut fields)?
    };
    let mut allowed = [Property::TopicAlias; MESSAGE_PROPERTIES.len() + 1];
    allowed[1..].copy_from_slice(&MESSAGE_PROPERTIES);
    Ok(Publish {
        topic,
        qos,
        retain: first & 1 != 0,
        id,
        properties: read_properties(&mut fields, version, &allowed)?,
        payload: fields.0,
    })
}

fn read_subscribe(fields: &mut Fields, version: Version) -> Result<Packet> {
    let id = read_packet_id(fields)?;
    let properties = read_properties(fields, version, &[Property::SubscriptionIdentifier])?;
    let identifier = properties.nonzero_number(Property::SubscriptionIdentifier)?;
    let filters = read_filters(fields, |fields| {
        let filter = fields.text()?;
        let options = Options(fields.u8()?);
        let reserved = if version == Version::V5 { 0xC0 } else { 0xFC };
        if options.0 & reserved != 0 || options.qos() == 3 {
            return Err(Fault::malformed("a subscription's options are invalid"));
        }
        if options.0 >> 4 == 3 || options.no_local() && filter.starts_with("$share/") {
            return Err(Fault::protocol("a subscription's options are invalid"));
        }
        Ok((filter, options))
    })?;
    Ok(Packet::Subscribe {
        id,
        identifier: identifier.unwrap_or_default(),
        filters,
    })
}

fn read_filters<T>(fields: &mut Fields, read: impl Fn(&mut Fields) -> Result<T>) -> Result<Vec<T>> {
    if fields.is_empty() {
        return Err(Fault::protocol("the packet has no topic filter"));
    }
    let mut all = Vec::new();
    while !fields.is_empty() {
        if all.len() == ITEMS_MAX {
            let text = format!("a packet may have {ITEMS_MAX} topic filters");
            return Err(Fault::new(Code::PACKET_TOO_LARGE, text));
        }
        all.push(read(fields)?);
    }
    Ok(all)
}

fn read_packet_id(fields: &mut Fields) -> Result<u16> {
    match fields.u16()? {
        0 => Err(Fault::protocol("a packet id cannot be 0")),
        id => Ok(id),
    }
}

fn read_properties(
    fields: &mut Fields,
    version: Version,
    allowed: &[Property],
) -> Result<Properties> {
    match version {
        Version::V31 | Version::V3 => Ok(Properties::default()),
        Version::V5 => Properties::read(fields, allowed),
    }
}

/// Reads a packet's trailing reason code and properties, which may be omitted.
fn read_reason(
    fields: &mut Fields,
    version: Version,
    allowed: &[Property],
) -> Result<(Code, Properties)> {
    if version != Version::V5 || fields.is_empty() {
        return Ok((Code::SUCCESS, Properties::default()));
    }
    let code = Code(fields.u8()?);
    match fields.is_empty() {
        true => Ok((code, Properties::default())),
        false => Ok((code, Properties::read(fields, allowed)?)),
    }
}
