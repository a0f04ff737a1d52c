//! Generated Avro schemas, checked against `apache-avro`'s own verdicts and its decoder.

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};
use quorate_schema::Format;
use serde_json::{Value, json};

use super::{Dice, for_each_change};
use crate::{parse, zigzag};

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

/// Generates a schema without aliases or references to named types, because `apache-avro`'s
/// compatibility check ignores both.
pub(super) fn schema(dice: Dice, depth: usize) -> Value {
    match dice.one_in("union", 4) {
        // A union may have only one branch of each kind.
        true => (0..13)
            .filter(|kind| *kind == 0 || dice.one_in(kind, 4))
            .filter_map(|kind| schema_of_kind(dice.at("branch"), kind, depth))
            .collect(),
        false => {
            schema_of_kind(dice, dice.below("kind", 18), depth).unwrap_or_else(|| "int".into())
        }
    }
}

fn schema_of_kind(dice: Dice, kind: usize, depth: usize) -> Option<Value> {
    let name = format!(
        "n{}.T{kind}_{}",
        dice.place,
        usize::from(dice.one_in("renamed", 10))
    );
    let inner = |label| Some(schema(dice.at(label), depth.checked_sub(1)?));
    Some(match kind {
        ..8 => PRIMITIVES[kind].into(),
        8 => json!({"type": "fixed", "name": name, "size": 1 + dice.below("size", 2)}),
        9 => {
            let symbols = &["A", "B", "C"][..=dice.below("symbols", 3)];
            let mut of = json!({"type": "enum", "name": name, "symbols": symbols});
            if dice.one_in("default", 3) {
                of["default"] = "A".into();
            }
            of
        }
        10 => json!({"type": "array", "items": inner("items")?}),
        11 => json!({"type": "map", "values": inner("values")?}),
        _ => {
            let names = ["a", "b", "c"]
                .into_iter()
                .filter(|it| !dice.one_in(("absent", it), 3));
            let fields = names.map(|name| {
                let mut field = json!({"name": name, "type": inner(name)?});
                if field["type"].is_array() && !dice.one_in(("default", name), 3) {
                    field["default"] = Value::Null;
                }
                Some(field)
            });
            json!({"type": "record", "name": name, "fields": fields.collect::<Option<Vec<_>>>()?})
        }
    })
}

fn encode(dice: Dice, schema: &Value) -> Vec<u8> {
    let choose = |all: &Value| dice.below("choice", all.as_array().unwrap().len());
    let block = |item: Vec<u8>| match dice.below("block", 3) {
        0 => vec![0],
        1 => [zigzag(1), item, zigzag(0)].concat(),
        _ => [zigzag(-1), zigzag(item.len() as i64), item, zigzag(0)].concat(),
    };
    if schema.is_array() {
        let index = choose(schema);
        return [zigzag(index as i64), encode(dice.at(index), &schema[index])].concat();
    }
    match schema.as_str().or_else(|| schema["type"].as_str()).unwrap() {
        "null" => Vec::new(),
        "boolean" => vec![1],
        "int" => zigzag(i32::MIN.into()),
        "long" => zigzag(i64::MAX),
        "float" => 0.5_f32.to_le_bytes().into(),
        "double" => 1e300_f64.to_le_bytes().into(),
        "bytes" | "string" => b"\x02x".into(),
        "fixed" => vec![7; schema["size"].as_u64().unwrap() as usize],
        "enum" => zigzag(choose(&schema["symbols"]) as i64),
        "array" => block(encode(dice.at("item"), &schema["items"])),
        "map" => block([b"\x02k".into(), encode(dice.at("item"), &schema["values"])].concat()),
        _ => (schema["fields"].as_array().unwrap().iter())
            .flat_map(|field| encode(dice.at(field["name"].as_str()), &field["type"]))
            .collect(),
    }
}

#[test]
fn verdicts_agree_with_another_library_and_its_reader_accepts_the_data() {
    for_each_change(|dice, writer| {
        let texts = [dice, writer].map(|it| schema_of_kind(it, 12, 2).unwrap());
        let context = format!("reader: {}\nwriter: {}", texts[0], texts[1]);
        let [reader, writer] = texts.each_ref().map(|it| parse(Format::Avro, it));
        let [their_reader, their_writer] = texts
            .clone()
            .map(|it| apache_avro::Schema::parse(it).unwrap());
        let verdict = reader.can_read(&writer);
        let theirs = SchemaCompatibility::can_read(&their_writer, &their_reader);
        assert_eq!(
            verdict.is_ok(),
            theirs == Ok(Compatibility::Full),
            "{verdict:?}\n{context}"
        );

        let resolving = GenericDatumReader::builder(&their_writer).reader_schema(&their_reader);
        let resolving = resolving.build().unwrap();
        for index in 0..10 {
            let body = encode(dice.at(index), &texts[1]);
            assert_eq!(writer.validate(&body), Ok(()), "{context}");
            assert!(body.is_empty() || writer.validate(&body[..body.len() - 1]).is_err());
            if verdict.is_ok() {
                let read = resolving.read_value(&mut body.as_slice());
                assert!(read.is_ok(), "{read:?}\n{context}");
            }
        }
        (texts[0] != texts[1]).then_some(verdict.is_ok())
    });
}
