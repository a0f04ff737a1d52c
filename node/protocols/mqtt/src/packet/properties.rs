//! The properties of MQTT 5.

use bytes::{BufMut as _, Bytes};

use super::Code;
use super::fields::{Fields, as_text, put_binary, put_variable};
use crate::fault::{Fault, Result};
use crate::limits::{CONTROL_BYTES_MAX, ITEMS_MAX};

/// A property's identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they have the specification's names")]
pub enum Property {
    PayloadFormat = 0x01,
    MessageExpiry = 0x02,
    ContentType = 0x03,
    ResponseTopic = 0x08,
    CorrelationData = 0x09,
    SubscriptionIdentifier = 0x0B,
    SessionExpiry = 0x11,
    AssignedClientId = 0x12,
    AuthenticationMethod = 0x15,
    AuthenticationData = 0x16,
    RequestProblemInformation = 0x17,
    WillDelay = 0x18,
    RequestResponseInformation = 0x19,
    ServerReference = 0x1C,
    ReasonString = 0x1F,
    ReceiveMaximum = 0x21,
    TopicAliasMaximum = 0x22,
    TopicAlias = 0x23,
    User = 0x26,
    MaximumPacketSize = 0x27,
}

enum Type {
    Flag,
    Short,
    Long,
    Variable,
    Text,
    Binary,
    Pair,
}

impl Property {
    fn value_type(self) -> Type {
        match self {
            Self::PayloadFormat
            | Self::RequestProblemInformation
            | Self::RequestResponseInformation => Type::Flag,
            Self::ReceiveMaximum | Self::TopicAliasMaximum | Self::TopicAlias => Type::Short,
            Self::MessageExpiry
            | Self::SessionExpiry
            | Self::WillDelay
            | Self::MaximumPacketSize => Type::Long,
            Self::SubscriptionIdentifier => Type::Variable,
            Self::ContentType
            | Self::ResponseTopic
            | Self::AssignedClientId
            | Self::AuthenticationMethod
            | Self::ServerReference
            | Self::ReasonString => Type::Text,
            Self::CorrelationData | Self::AuthenticationData => Type::Binary,
            Self::User => Type::Pair,
        }
    }
}

/// The properties of a packet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    numbers: Vec<(Property, u32)>,
    strings: Vec<(Property, Bytes)>,
    /// The user properties, in order.
    pub(crate) user: Vec<(String, String)>,
}

impl Properties {
    /// Reads a length-prefixed list of properties. Accepts only user properties and the properties
    /// in `allowed`.
    pub(super) fn read(packet: &mut Fields, allowed: &[Property]) -> Result<Self> {
        let length = packet.variable()? as usize;
        let fields = Fields(packet.take(length)?);
        if length > CONTROL_BYTES_MAX {
            let text = format!("properties may have {CONTROL_BYTES_MAX} bytes");
            return Err(Fault::new(Code::PACKET_TOO_LARGE, text));
        }
        Self::parse(fields, allowed)
    }

    /// Parses what [`Self::encode`] wrote for user properties.
    pub(crate) fn parse_user(encoded: Bytes) -> Option<Vec<(String, String)>> {
        Some(Self::parse(Fields(encoded), &[]).ok()?.user)
    }

    fn parse(mut fields: Fields, allowed: &[Property]) -> Result<Self> {
        let mut all = Self::default();
        while !fields.is_empty() {
            let id = fields.variable()?;
            let mut known = allowed.iter().copied().chain([Property::User]);
            let property = (known.find(|it| *it as u32 == id))
                .ok_or_else(|| Fault::malformed(format!("this packet has no property {id}")))?;
            if all.number(property).is_some() || all.bytes(property).is_some() {
                return Err(Fault::protocol(format!("{property:?} is repeated")));
            }
            match property.value_type() {
                Type::Flag => match fields.u8()? {
                    flag @ (0 | 1) => all.set_number(property, flag.into()),
                    _ => return Err(Fault::protocol(format!("{property:?} must be 0 or 1"))),
                },
                Type::Short => all.set_number(property, fields.u16()?.into()),
                Type::Long => all.set_number(property, fields.u32()?),
                Type::Variable => all.set_number(property, fields.variable()?),
                Type::Text => all.strings.push((property, fields.text()?.into())),
                Type::Binary => all.strings.push((property, fields.binary()?)),
                Type::Pair => all.user.push((fields.text()?, fields.text()?)),
            }
            if all.user.len() > ITEMS_MAX {
                let text = format!("a packet may have {ITEMS_MAX} user properties");
                return Err(Fault::new(Code::PACKET_TOO_LARGE, text));
            }
        }
        Ok(all)
    }

    pub(crate) fn number(&self, property: Property) -> Option<u32> {
        Some(self.numbers.iter().find(|it| it.0 == property)?.1)
    }

    /// Like [`Self::number`], for a property that must not be 0.
    pub(crate) fn nonzero_number(&self, property: Property) -> Result<Option<u32>> {
        match self.number(property) {
            Some(0) => Err(Fault::protocol(format!("{property:?} cannot be 0"))),
            other => Ok(other),
        }
    }

    pub(crate) fn bytes(&self, property: Property) -> Option<&Bytes> {
        Some(&self.strings.iter().find(|it| it.0 == property)?.1)
    }

    pub(crate) fn set_number(&mut self, property: Property, value: u32) {
        self.numbers.push((property, value));
    }

    /// Sets a string or binary property, unless the value is invalid for it.
    pub(crate) fn set_bytes(&mut self, property: Property, value: &[u8]) {
        let is_valid = match property.value_type() {
            _ if property == Property::ResponseTopic => {
                as_text(value).is_some_and(|it| !it.is_empty() && !it.contains(['+', '#']))
            }
            Type::Text => as_text(value).is_some(),
            _ => value.len() <= u16::MAX.into(),
        };
        if is_valid {
            self.strings.push((property, Bytes::copy_from_slice(value)));
        }
    }

    /// Adds a user property, unless it is not text.
    pub(crate) fn add_user(&mut self, name: &str, value: &[u8]) {
        if let Some((name, value)) = as_text(name.as_bytes()).zip(as_text(value)) {
            self.user.push((name.into(), value.into()));
        }
    }

    /// Encodes the properties, without the length prefix.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (property, value) in &self.numbers {
            out.push(*property as u8);
            match property.value_type() {
                Type::Flag => out.push(*value as u8),
                Type::Short => out.put_u16(*value as u16),
                Type::Variable => put_variable(&mut out, *value as usize),
                _ => out.put_u32(*value),
            }
        }
        for (property, value) in &self.strings {
            out.push(*property as u8);
            put_binary(&mut out, value);
        }
        for (name, value) in &self.user {
            out.push(Property::User as u8);
            put_binary(&mut out, name.as_bytes());
            put_binary(&mut out, value.as_bytes());
        }
        out
    }
}
