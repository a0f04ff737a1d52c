//! Tests of the schema languages, through the crate's public API.

#![allow(clippy::unwrap_used)]

mod avro;
mod generated;
mod json;
mod json_compatibility;
mod limits;
mod protobuf;
mod texts;

use quorate_schema::{Format, Reference, Schema};

#[track_caller]
fn parse(format: Format, text: impl ToString) -> Schema {
    parse_with(format, text, &[]).unwrap()
}

/// Parses a schema with references, each given as its name and text.
fn parse_with(
    format: Format,
    text: impl ToString,
    references: &[(&str, &str)],
) -> Result<Schema, String> {
    let references = Vec::from_iter(
        references
            .iter()
            .map(|(name, text)| Reference { name, text }),
    );
    Schema::parse(format, &text.to_string(), &references).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_invalid(format: Format, text: impl ToString, part: &str) {
    assert_fails(parse_with(format, text, &[]).map(drop), part);
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, part: &str) {
    let error = result.map_err(|error| error.to_string()).unwrap_err();
    assert!(error.contains(part), "{error:?} lacks {part:?}");
}

/// Asserts whether `reader` can read `writer`. `expected` is empty if it can, and otherwise a part
/// of the error text.
#[track_caller]
fn assert_verdict(reader: &Schema, writer: &Schema, expected: &str) {
    let reason = reader.can_read(writer).err().map(|it| it.to_string());
    let is_right = match &reason {
        Some(reason) => !expected.is_empty() && reason.contains(expected),
        None => expected.is_empty(),
    };
    assert!(
        is_right,
        "expected {expected:?}, got {reason:?}\nreader: {}\nwriter: {}",
        reader.text(),
        writer.text()
    );
}

/// A signed integer as Avro and Confluent's message indexes encode it.
fn zigzag(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, &mut bytes);
    bytes
}
