//! MQTT's packets. Only what a server receives is decoded, and only what it sends is encoded.

mod decode;
mod encode;
mod fields;
mod properties;

use bytes::Bytes;
pub use decode::{FixedHeader, decode, decode_connect};
pub(crate) use encode::{Encoder, Outgoing};
pub use properties::{Properties, Property};

/// The protocol level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1.
    V31,
    /// MQTT 3.1.1.
    V3,
    /// MQTT 5.
    V5,
}

/// A reason code of MQTT 5.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub u8);

impl Code {
    pub(crate) const SUCCESS: Self = Self(0);
    pub(crate) const NO_MATCHING_SUBSCRIBERS: Self = Self(0x10);
    pub(crate) const NO_SUBSCRIPTION_EXISTED: Self = Self(0x11);
    pub(crate) const UNSPECIFIED_ERROR: Self = Self(0x80);
    pub(crate) const MALFORMED_PACKET: Self = Self(0x81);
    pub(crate) const PROTOCOL_ERROR: Self = Self(0x82);
    pub(crate) const IMPLEMENTATION_ERROR: Self = Self(0x83);
    pub(crate) const UNSUPPORTED_VERSION: Self = Self(0x84);
    pub(crate) const CLIENT_ID_INVALID: Self = Self(0x85);
    pub(crate) const BAD_CREDENTIALS: Self = Self(0x86);
    pub(crate) const NOT_AUTHORIZED: Self = Self(0x87);
    pub(crate) const SERVER_BUSY: Self = Self(0x89);
    pub(crate) const SERVER_SHUTTING_DOWN: Self = Self(0x8B);
    pub(crate) const BAD_AUTHENTICATION_METHOD: Self = Self(0x8C);
    pub(crate) const KEEP_ALIVE_TIMEOUT: Self = Self(0x8D);
    pub(crate) const SESSION_TAKEN_OVER: Self = Self(0x8E);
    pub(crate) const TOPIC_FILTER_INVALID: Self = Self(0x8F);
    pub(crate) const TOPIC_NAME_INVALID: Self = Self(0x90);
    pub(crate) const PACKET_ID_NOT_FOUND: Self = Self(0x92);
    pub(crate) const TOPIC_ALIAS_INVALID: Self = Self(0x94);
    pub(crate) const PACKET_TOO_LARGE: Self = Self(0x95);
    pub(crate) const QUOTA_EXCEEDED: Self = Self(0x97);

    pub(crate) fn is_error(self) -> bool {
        self.0 >= Self::UNSPECIFIED_ERROR.0
    }
}

/// A `CONNECT` packet.
#[derive(Debug)]
pub struct Connect {
    pub(crate) clean_start: bool,
    pub(crate) keep_alive_seconds: u16,
    pub(crate) properties: Properties,
    pub(crate) client_id: String,
    pub(crate) will: Option<Publish>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Bytes>,
}

/// A `PUBLISH` packet, or a will.
#[derive(Debug)]
pub struct Publish {
    pub(crate) topic: String,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    /// The packet id; 0 at QoS 0.
    pub(crate) id: u16,
    pub(crate) properties: Properties,
    pub(crate) payload: Bytes,
}

/// The packets that acknowledge a `PUBLISH` or continue its QoS 2 handshake. Each value is the
/// packet's first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// `PUBACK`
    Accepted = 0x40,
    /// `PUBREC`
    Received = 0x50,
    /// `PUBREL`
    Released = 0x62,
    /// `PUBCOMP`
    Completed = 0x70,
}

/// The options byte of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options(pub u8);

impl Options {
    pub(crate) fn qos(self) -> u8 {
        self.0 & 3
    }

    pub(crate) fn with_qos_at_most(self, qos: u8) -> Self {
        Self(self.0 & !3 | self.qos().min(qos))
    }

    pub(crate) fn no_local(self) -> bool {
        self.0 & 4 != 0
    }

    pub(crate) fn retain_as_published(self) -> bool {
        self.0 & 8 != 0
    }

    /// Whether a `SUBSCRIBE` with these options gets the retained messages.
    pub(crate) fn wants_retained(self, is_new: bool) -> bool {
        match self.0 >> 4 {
            0 => true,
            1 => is_new,
            _ => false,
        }
    }
}

/// A packet that a client sends after `CONNECT`.
#[derive(Debug)]
pub enum Packet {
    /// `PUBLISH`
    Publish(Publish),
    /// An acknowledgement, with its packet id.
    Ack(Ack, u16, Code),
    /// `SUBSCRIBE`
    Subscribe {
        /// The packet id.
        id: u16,
        /// The subscription identifier; 0 if there is none.
        identifier: u32,
        /// The topic filters.
        filters: Vec<(String, Options)>,
    },
    /// `UNSUBSCRIBE`, with its packet id.
    Unsubscribe(u16, Vec<String>),
    /// `PINGREQ`
    Ping,
    /// `DISCONNECT`, with a new session expiry if it has one.
    Disconnect(Code, Option<u32>),
}

#[cfg(test)]
mod tests;
