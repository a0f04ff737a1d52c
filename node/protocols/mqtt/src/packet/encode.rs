//! Encodes the packets that the gateway sends.

use bytes::BufMut as _;

use super::fields::{put_binary, put_variable, variable_bytes};
use super::{Ack, Code, Properties, Property, Version};
use crate::fault::Fault;

const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xB0;
const PINGRESP: u8 = 0xD0;
const DISCONNECT: u8 = 0xE0;
const REASON_BYTES_MAX: usize = 512;

/// Encodes packets for a client's protocol version, within the limits that it announced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoder {
    pub(crate) version: Version,
    pub(crate) packet_bytes_max: usize,
    /// Whether acknowledgements may have a reason string.
    pub(crate) explains: bool,
}

/// A `PUBLISH` packet.
pub(crate) struct Outgoing<'a> {
    pub(crate) topic: &'a str,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    pub(crate) is_duplicate: bool,
    pub(crate) id: u16,
    pub(crate) properties: &'a Properties,
    pub(crate) payload: &'a [u8],
}

impl Encoder {
    pub(crate) fn new(version: Version) -> Self {
        Self {
            version,
            packet_bytes_max: usize::MAX,
            explains: true,
        }
    }

    /// An encoder for refusing a connection, with the version guessed from the client's first
    /// bytes.
    pub(crate) fn for_refusal(first: &[u8]) -> Self {
        let is_v5 = first.windows(5).any(|it| it == b"MQTT\x05");
        Self::new(if is_v5 { Version::V5 } else { Version::V3 })
    }

    pub(crate) fn accept_connect(self, out: &mut Vec<u8>, present: bool, properties: &Properties) {
        self.put(
            out,
            CONNACK,
            &[(present && self.version != Version::V31).into(), 0],
            properties,
            &[],
        );
    }

    /// Writes a `CONNACK` that refuses the connection. Writes nothing for a malformed `CONNECT` in
    /// MQTT 3, because that version has no suitable return code.
    pub(crate) fn refuse_connect(self, out: &mut Vec<u8>, fault: &Fault) {
        let code = match (self.version, fault.code) {
            (Version::V5, Code::SESSION_TAKEN_OVER | Code::SERVER_SHUTTING_DOWN) => {
                Code::SERVER_BUSY.0
            }
            (Version::V5, code) => code.0,
            (_, Code::UNSUPPORTED_VERSION) => 1,
            (_, Code::CLIENT_ID_INVALID) => 2,
            (_, Code::BAD_CREDENTIALS) => 4,
            (_, Code::NOT_AUTHORIZED) => 5,
            (_, Code::MALFORMED_PACKET | Code::PROTOCOL_ERROR | Code::PACKET_TOO_LARGE) => return,
            (_, Code::TOPIC_NAME_INVALID) => return,
            _ => 3,
        };
        self.put_with_reason_string(out, CONNACK, &[0, code], &fault.text, &[]);
    }

    /// Writes a `PUBLISH`. Returns false, and writes nothing, if it exceeds the client's maximum
    /// packet size.
    pub(crate) fn publish(self, out: &mut Vec<u8>, message: &Outgoing<'_>) -> bool {
        let first = PUBLISH
            | u8::from(message.is_duplicate) << 3
            | message.qos << 1
            | u8::from(message.retain);
        let mut head = Vec::with_capacity(message.topic.len() + 4);
        put_binary(&mut head, message.topic.as_bytes());
        if message.qos > 0 {
            head.put_u16(message.id);
        }
        self.put(out, first, &head, message.properties, message.payload)
    }

    pub(crate) fn ack(self, out: &mut Vec<u8>, ack: Ack, id: u16, code: Code, text: &str) {
        let [high, low] = id.to_be_bytes();
        match (self.version, code, self.reason_string_if_allowed(text)) {
            (Version::V31 | Version::V3, ..) | (_, Code::SUCCESS, _) => {
                out.extend([ack as u8, 2, high, low])
            }
            (_, _, "") => out.extend([ack as u8, 3, high, low, code.0]),
            (_, _, text) => {
                self.put_with_reason_string(out, ack as u8, &[high, low, code.0], text, &[])
            }
        }
    }

    pub(crate) fn suback(self, out: &mut Vec<u8>, id: u16, codes: &[Code], text: &str) {
        let byte = |code: &Code| match self.version {
            Version::V31 | Version::V3 if code.is_error() => Code::UNSPECIFIED_ERROR.0,
            _ => code.0,
        };
        let codes = Vec::from_iter(codes.iter().map(byte));
        self.put_with_reason_string(
            out,
            SUBACK,
            &id.to_be_bytes(),
            self.reason_string_if_allowed(text),
            &codes,
        );
    }

    pub(crate) fn unsuback(self, out: &mut Vec<u8>, id: u16, codes: &[Code]) {
        let codes = codes.iter().filter(|_| self.version == Version::V5);
        let codes = Vec::from_iter(codes.map(|code| code.0));
        self.put_with_reason_string(out, UNSUBACK, &id.to_be_bytes(), "", &codes);
    }

    pub(crate) fn pingresp(out: &mut Vec<u8>) {
        out.extend([PINGRESP, 0]);
    }

    /// Writes a `DISCONNECT` with the reason. Only MQTT 5 lets a server send one.
    pub(crate) fn disconnect(self, out: &mut Vec<u8>, fault: &Fault) {
        if self.version == Version::V5 {
            self.put_with_reason_string(out, DISCONNECT, &[fault.code.0], &fault.text, &[]);
        }
    }

    fn reason_string_if_allowed(self, text: &str) -> &str {
        if self.explains { text } else { "" }
    }

    /// Writes a packet with a reason string. The string is omitted if it would make the packet too
    /// large.
    fn put_with_reason_string(
        self,
        out: &mut Vec<u8>,
        first: u8,
        head: &[u8],
        text: &str,
        tail: &[u8],
    ) {
        let mut properties = Properties::default();
        if !text.is_empty() {
            let text = &text[..text.floor_char_boundary(REASON_BYTES_MAX)];
            let text = text.replace(char::is_control, " ");
            properties.set_bytes(Property::ReasonString, text.as_bytes());
        }
        if !self.put(out, first, head, &properties, tail) {
            self.put(out, first, head, &Properties::default(), tail);
        }
    }

    fn put(
        self,
        out: &mut Vec<u8>,
        first: u8,
        head: &[u8],
        properties: &Properties,
        tail: &[u8],
    ) -> bool {
        let properties = (self.version == Version::V5).then(|| properties.encode());
        let property_bytes =
            (properties.as_ref()).map_or(0, |it| variable_bytes(it.len()) + it.len());
        let remaining = head.len() + property_bytes + tail.len();
        if 1 + variable_bytes(remaining) + remaining > self.packet_bytes_max {
            return false;
        }
        out.push(first);
        put_variable(out, remaining);
        out.extend(head);
        if let Some(properties) = properties {
            put_variable(out, properties.len());
            out.extend(properties);
        }
        out.extend(tail);
        true
    }
}
