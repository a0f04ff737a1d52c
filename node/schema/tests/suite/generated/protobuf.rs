//! Generated Protobuf files, with messages that the reflection library writes and reads.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MapKey, MessageDescriptor, Value};
use quorate_schema::{Format, Schema};

use super::{Dice, for_each_change};
use crate::parse;

const TYPES: [&str; 14] = [
    "int32", "int64", "uint64", "bool", "State", "sint32", "fixed32", "float", "double", "string",
    "bytes", "Inner", "Inner", "Inner",
];

pub(super) fn file(dice: Dice) -> String {
    let is_proto3 = dice.one_in("proto3", 2);
    let message = |name: &str| {
        let mut fields = String::new();
        let mut oneof = String::new();
        for number in 1..4 {
            let dice = dice.at((name, number));
            let of = dice.pick("type", &TYPES);
            let tail = format!("{}{number} = {number};", dice.pick("name", &["a", "b"]));
            match dice.below("label", 9) {
                0 => {}
                1 | 2 => oneof += &format!("{of} {tail}"),
                3 => fields += &format!("repeated {of} {tail}"),
                4 => fields += &format!("map<string, {of}> {tail}"),
                5 if is_proto3 => fields += &format!("{of} {tail}"),
                5 if of != "Inner" => fields += &format!("required {of} {tail}"),
                _ => fields += &format!("optional {of} {tail}"),
            }
        }
        if !oneof.is_empty() {
            fields += &format!("oneof choice {{ {oneof} }}");
        }
        format!("message {name} {{ {fields} }}")
    };
    let syntax = if is_proto3 { 3 } else { 2 };
    let [outer, inner] = ["Outer", "Inner"].map(message);
    format!("syntax = 'proto{syntax}'; {outer} {inner} enum State {{ NEW = 0; PAID = 1; }}")
}

fn outer_message(schema: &Schema) -> MessageDescriptor {
    let encoded = STANDARD.decode(schema.descriptor("a.proto").unwrap());
    let mut pool = DescriptorPool::new();
    pool.decode_file_descriptor_proto(encoded.unwrap().as_slice())
        .unwrap();
    pool.get_message_by_name("Outer").unwrap()
}

fn message(dice: Dice, of: MessageDescriptor, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(of.clone());
    for field in of.fields() {
        let dice = dice.at(field.number());
        if !field.is_required() && (depth == 0 || dice.one_in("unset", 4)) {
            continue;
        }
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let value = value(dice, entry.map_entry_value_field().kind(), depth);
                Value::Map([(MapKey::String("k".into()), value)].into())
            }
            kind if field.is_list() => Value::List(vec![value(dice, kind, depth); 2]),
            kind => value(dice, kind, depth),
        };
        message.set_field(&field, value);
    }
    message
}

fn value(dice: Dice, kind: Kind, depth: usize) -> Value {
    match kind {
        Kind::Message(of) => Value::Message(message(dice, of, depth - 1)),
        Kind::Int32 | Kind::Sint32 => Value::I32(-1),
        Kind::Int64 => Value::I64(i64::MIN),
        Kind::Uint64 => Value::U64(u64::MAX),
        Kind::Fixed32 => Value::U32(7),
        Kind::Float => Value::F32(0.5),
        Kind::Double => Value::F64(0.5),
        Kind::Bool => Value::Bool(true),
        Kind::String => Value::String("é".into()),
        Kind::Bytes => Value::Bytes(vec![0xff].into()),
        _ => Value::EnumNumber(1),
    }
}

#[test]
fn compatible_reader_accepts_the_writers_messages() {
    for_each_change(|dice, writer| {
        let [reader, writer] = [dice, writer].map(|it| parse(Format::Protobuf, file(it)));
        let context = format!("reader: {}\nwriter: {}", reader.text(), writer.text());
        let printed = parse(Format::Protobuf, writer.canonical());
        assert_eq!(printed.descriptor("a"), writer.descriptor("a"), "{context}");

        let is_compatible = reader.can_read(&writer).is_ok();
        let [read, written] = [&reader, &writer].map(outer_message);
        for index in 0..10 {
            let body = message(dice.at(index), written.clone(), 3).encode_to_vec();
            assert!(writer.decode(&body).is_ok(), "{context}");
            let verdict = reader.validate(&body);
            assert!(verdict.is_ok() || !is_compatible, "{verdict:?}\n{context}");
            let decoded = DynamicMessage::decode(read.clone(), body.as_slice());
            assert!(
                decoded.is_ok() || verdict.is_err(),
                "{decoded:?}\n{context}"
            );
        }
        (reader.text() != writer.text()).then_some(is_compatible)
    });
}
