//! Confluent's wire format, in which a body names its schema.

use crate::Violation;

/// A body that starts with a zero byte and a schema's id, in four big-endian bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prefixed<'a> {
    /// The schema's id in the registry.
    pub id: u32,
    /// The rest of the body. For Protobuf, it starts with the indexes of the message's type.
    pub payload: &'a [u8],
}

impl<'a> Prefixed<'a> {
    /// Splits a body into its schema id and its payload.
    ///
    /// # Errors
    /// The body has no such prefix.
    pub fn of(body: &'a [u8]) -> Result<Self, Violation> {
        match *body {
            [0, a, b, c, d, ref payload @ ..] => Ok(Self {
                id: u32::from_be_bytes([a, b, c, d]),
                payload,
            }),
            _ => Err(Violation::new(
                "the body does not start with a zero byte and a schema id",
            )),
        }
    }
}
