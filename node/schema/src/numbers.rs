//! Number decoding and JSON conversion that Avro and Protobuf share.

use std::fmt::LowerExp;

use serde_json::{Number, Value};

/// Reads a zigzag-encoded varint, and advances `bytes`.
pub(crate) fn read_zigzag(bytes: &mut &[u8]) -> Option<i64> {
    let encoded = prost::encoding::decode_varint(bytes).ok()?;
    Some((encoded >> 1).cast_signed() ^ -(encoded & 1).cast_signed())
}

/// Converts through the shortest decimal text, so that the 32-bit 0.1 is shown as 0.1. JSON has no
/// infinities and no NaN, so those become strings.
pub(crate) fn float_to_json(number: impl LowerExp) -> Value {
    let text = format!("{number:e}");
    let finite = text.parse().ok().and_then(Number::from_f64);
    finite.map_or_else(|| text.replace("inf", "Infinity").into(), Value::Number)
}
