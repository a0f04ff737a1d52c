//! The fourteen properties of a message, kept as bytes so that a binary correlation id survives.

use std::ops::{Index, IndexMut};

use bytes::{Buf as _, BufMut as _};

/// The properties that the gateway reads or writes, numbered by their order on the wire.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the protocol names them")]
pub enum Property {
    ContentType = 0,
    ContentEncoding = 1,
    Headers = 2,
    DeliveryMode = 3,
    Priority = 4,
    CorrelationId = 5,
    ReplyTo = 6,
    Expiration = 7,
    MessageId = 8,
    Timestamp = 9,
    Type = 10,
    UserId = 11,
    AppId = 12,
}

/// Raw property values. Strings exclude their length prefix, and the header table includes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties<'a>([Option<&'a [u8]>; 14]);

impl<'a> Properties<'a> {
    /// Parses encoded properties, or returns `None` if they are malformed. The header table is not
    /// validated.
    pub fn parse(mut encoded: &'a [u8]) -> Option<Self> {
        let flags = encoded.try_get_u16().ok()?;
        let mut all = Self::default();
        for at in (0..all.0.len()).filter(|at| flags & 0x8000 >> at != 0) {
            let length = match at {
                2 => 4 + { encoded }.try_get_u32().ok()? as usize,
                3 | 4 => 1,
                9 => 8,
                _ => encoded.try_get_u8().ok()?.into(),
            };
            all.0[at] = Some(encoded.split_off(..length)?);
        }
        (encoded.is_empty() && flags & 3 == 0).then_some(all)
    }

    /// Encodes the properties, truncating strings to 255 bytes.
    pub fn encode(&self) -> Vec<u8> {
        let present = || {
            self.0
                .iter()
                .enumerate()
                .filter_map(|(at, value)| Some((at, (*value)?)))
        };
        let mut out = Vec::new();
        out.put_u16(present().map(|(at, _)| 0x8000_u16 >> at).sum());
        for (at, mut value) in present() {
            if !matches!(at, 2..=4 | 9) {
                value = value.get(..255).unwrap_or(value);
                out.put_u8(value.len() as u8);
            }
            out.put_slice(value);
        }
        out
    }
}

impl<'a> Index<Property> for Properties<'a> {
    type Output = Option<&'a [u8]>;

    fn index(&self, property: Property) -> &Self::Output {
        &self.0[property as usize]
    }
}

impl IndexMut<Property> for Properties<'_> {
    fn index_mut(&mut self, property: Property) -> &mut Self::Output {
        &mut self.0[property as usize]
    }
}
