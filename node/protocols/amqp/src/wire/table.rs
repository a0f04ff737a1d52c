//! Field tables and their values.

use std::borrow::Cow;

use amq_protocol::types::generation::gen_field_table;
use amq_protocol::types::parsing::parse_field_table;
use amq_protocol::types::{AMQPValue, FieldTable, ShortString};

/// Parses a table, or returns `None` if it is malformed or nested too deeply.
pub fn parse(encoded: &[u8]) -> Option<FieldTable> {
    parse_field_table(encoded)
        .ok()
        .map(|(_, table)| table)
        .filter(has_valid_names)
}

/// Whether no name in the table contains NUL, at any depth. AMQP forbids NUL in short strings, and
/// `amq-protocol` reads such names but refuses to write them.
fn has_valid_names(table: &FieldTable) -> bool {
    fn is_valid(value: &AMQPValue) -> bool {
        value.as_field_table().is_none_or(has_valid_names)
            && value
                .as_array()
                .is_none_or(|all| all.into_iter().all(is_valid))
    }
    table
        .into_iter()
        .all(|(name, value)| !name.as_str().contains('\0') && is_valid(value))
}

/// Converts any text to an encodable short string.
pub(crate) fn short_string(text: &str) -> ShortString {
    ShortString::truncated(text.replace('\0', "\u{fffd}"))
}

/// Encodes a table, or returns `None` if it is nested too deeply.
pub fn encode(table: &FieldTable) -> Option<Vec<u8>> {
    gen_field_table(table)(Vec::new().into())
        .ok()
        .map(|encoded| encoded.write)
}

/// A table of these entries.
pub fn of<'a>(entries: impl IntoIterator<Item = (&'a str, AMQPValue)>) -> FieldTable {
    let mut table = FieldTable::default();
    entries
        .into_iter()
        .for_each(|(name, value)| _ = table.insert(short_string(name), value));
    table
}

/// A string value.
pub fn string(text: impl AsRef<[u8]>) -> AMQPValue {
    AMQPValue::LongString(text.as_ref().into())
}

/// Returns a string's bytes, or a number or boolean as text. Values are compared in this form,
/// since clients choose integer widths freely.
pub fn scalar(value: &AMQPValue) -> Option<Cow<'_, [u8]>> {
    let text = match value {
        AMQPValue::LongString(text) => return Some(text.as_bytes().into()),
        AMQPValue::ByteArray(bytes) => return Some(bytes.as_slice().into()),
        AMQPValue::FieldArray(_) | AMQPValue::FieldTable(_) | AMQPValue::Void => return None,
        AMQPValue::DecimalValue(number) => format!("{}e-{}", number.value, number.scale),
        AMQPValue::ShortString(value) => value.to_string(),
        AMQPValue::Boolean(value) => value.to_string(),
        AMQPValue::ShortShortInt(value) => value.to_string(),
        AMQPValue::ShortShortUInt(value) => value.to_string(),
        AMQPValue::ShortInt(value) => value.to_string(),
        AMQPValue::ShortUInt(value) => value.to_string(),
        AMQPValue::LongInt(value) => value.to_string(),
        AMQPValue::LongUInt(value) => value.to_string(),
        AMQPValue::LongLongInt(value) => value.to_string(),
        AMQPValue::Float(value) => value.to_string(),
        AMQPValue::Double(value) => value.to_string(),
        AMQPValue::Timestamp(value) => value.to_string(),
    };
    Some(text.into_bytes().into())
}
