//! Damaged schemas and random bodies. The server aborts on a panic, so each must give an error.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_schema::{Format, Prefixed, Schema};

use super::{Dice, avro, for_each_change, json, protobuf};
use crate::parse;
use crate::protobuf::{LEGACY, ORDER};

/// Corrupts `original` at random: changes a byte, or overwrites, repeats or removes a range.
fn damage(dice: Dice, original: &[u8]) -> Vec<u8> {
    let mut bytes = original.to_vec();
    let [from, to] = ["from", "to"].map(|label| dice.below(label, bytes.len()));
    let length = dice.below("length", 12).min(bytes.len() - from.max(to));
    let part = original[from..from + length].to_vec();
    match dice.below("kind", 5) {
        0 => bytes[to] = bytes[to].wrapping_add(1),
        1 => bytes[to] = dice.below("byte", 20) as u8,
        2 => bytes[to..to + length].copy_from_slice(&part),
        3 => drop(bytes.splice(to..to, part)),
        _ => drop(bytes.drain(to..to + length)),
    }
    bytes
}

/// Parses the damaged text and uses the result, which must not panic. Returns whether it parsed.
fn parse_and_exercise(dice: Dice, original: &Schema, damaged: &str) -> Option<bool> {
    let Ok(schema) = Schema::parse(original.format(), damaged, &[]) else {
        return Some(false);
    };
    assert_eq!(schema.can_read(&schema), Ok(()), "{damaged}");
    let canonical = parse(schema.format(), schema.canonical());
    assert_eq!(canonical.canonical(), schema.canonical(), "{damaged}");
    let _ = (schema.can_read(original), original.can_read(&schema));
    for length in 0..12 {
        let body = Vec::from_iter((0..length).map(|it| dice.at(length).below(it, 28) as u8));
        let prefixed = Prefixed {
            id: 1,
            payload: &body,
        };
        let is_valid = schema.validate_prefixed(prefixed).is_ok();
        let is_decoded = schema.decode_prefixed(prefixed).is_ok();
        assert!(
            is_valid == is_decoded || schema.format() == Format::Json,
            "{body:?} {damaged}"
        );
    }
    Some(true)
}

#[test]
fn damaged_text_is_refused_or_works() {
    for_each_change(|dice, _| {
        let original = match dice.below("format", 4) {
            0 => parse(Format::Avro, avro::schema(dice, 2)),
            1 => parse(Format::Json, json::schema(dice, 1, false)),
            2 => parse(Format::Protobuf, protobuf::file(dice)),
            _ => parse(Format::Protobuf, dice.pick("file", &[ORDER, LEGACY])),
        };
        let damaged = damage(dice, original.text().as_bytes());
        parse_and_exercise(dice, &original, &String::from_utf8_lossy(&damaged))
    });
}

#[test]
fn damaged_descriptor_is_refused_or_works() {
    let originals = [ORDER, LEGACY].map(|text| parse(Format::Protobuf, text));
    for_each_change(|dice, _| {
        let original = dice.pick("file", &originals.each_ref());
        let descriptor = STANDARD.decode(original.descriptor("a.proto").unwrap());
        let damaged = STANDARD.encode(damage(dice, &descriptor.unwrap()));
        parse_and_exercise(dice, original, &damaged)
    });
}
