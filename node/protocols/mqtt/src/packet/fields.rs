//! MQTT's data types: integers, binary data and strings.

use bytes::{Buf as _, BufMut as _, Bytes};
use quorate_terms::topics::is_disallowed;

use crate::fault::{Fault, Result};

/// The unread part of a packet.
pub(super) struct Fields(pub(super) Bytes);

impl Fields {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self, count: usize) -> Result<Bytes> {
        match self.0.len() < count {
            true => Err(truncated()),
            false => Ok(self.0.split_to(count)),
        }
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        self.0.try_get_u8().map_err(|_| truncated())
    }

    pub(super) fn u16(&mut self) -> Result<u16> {
        self.0.try_get_u16().map_err(|_| truncated())
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.0.try_get_u32().map_err(|_| truncated())
    }

    pub(super) fn variable(&mut self) -> Result<u32> {
        let (value, count) = parse_variable(&self.0)?.ok_or_else(truncated)?;
        self.0.advance(count);
        Ok(value)
    }

    pub(super) fn binary(&mut self) -> Result<Bytes> {
        let length = self.u16()?;
        self.take(length.into())
    }

    pub(super) fn text(&mut self) -> Result<String> {
        let bytes = self.binary()?;
        let text = as_text(&bytes)
            .ok_or_else(|| Fault::malformed("a string is not UTF-8, or has a control character"))?;
        Ok(text.into())
    }

    pub(super) fn finish(self) -> Result {
        match self.is_empty() {
            true => Ok(()),
            false => Err(Fault::malformed("a packet is longer than its fields")),
        }
    }
}

fn truncated() -> Fault {
    Fault::malformed("a packet is shorter than its fields")
}

/// The bytes as a string, or `None` if an MQTT client might reject them: they are not UTF-8, are
/// too long, or contain a disallowed character.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    (text.len() <= u16::MAX.into() && !text.contains(is_disallowed)).then_some(text)
}

/// A variable byte integer and its length; `None` if it is incomplete.
pub(super) fn parse_variable(bytes: &[u8]) -> Result<Option<(u32, usize)>> {
    let mut value = 0;
    for (nth, byte) in bytes.iter().take(4).enumerate() {
        value |= u32::from(byte & 0x7F) << (7 * nth);
        if nth > 0 && *byte == 0 {
            return Err(Fault::malformed("a length has more bytes than it needs"));
        }
        if byte & 0x80 == 0 {
            return Ok(Some((value, nth + 1)));
        }
    }
    match bytes.len() < 4 {
        true => Ok(None),
        false => Err(Fault::malformed("a length has more than four bytes")),
    }
}

pub(super) fn put_variable(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn variable_bytes(value: usize) -> usize {
    value.max(1).ilog(128) as usize + 1
}

/// Writes binary data with its length. The caller checks that the length fits in 16 bits.
pub(super) fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u16(bytes.len() as u16);
    out.extend(bytes);
}
