//! Generated JSON Schemas, over so few names and numbers that random values often fit them.

use quorate_schema::Format;
use serde_json::{Map, Value, json};

use super::{Dice, for_each_change};
use crate::parse;

const NAMES: [&str; 3] = ["a", "b", "ab"];
const TYPES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];

fn value(dice: Dice, depth: usize) -> Value {
    match dice.below("kind", if depth == 0 { 4 } else { 8 }) {
        0 => dice.pick("literal", &[json!(null), json!(true), json!(false)]),
        1 => dice.pick("float", &[0.5, 1.0, 2.5]).into(),
        2 => dice.below("integer", 5).into(),
        3 => dice.pick("string", &["", "a", "b", "ab", "bab"]).into(),
        4 => (0..dice.below("length", 4))
            .map(|it| value(dice.at(it), depth - 1))
            .collect(),
        _ => (NAMES.iter().filter(|name| dice.one_in(name, 2)))
            .map(|name| (*name, value(dice.at(name), depth - 1)))
            .collect(),
    }
}

pub(super) fn schema(dice: Dice, depth: usize, may_recurse: bool) -> Value {
    if dice.one_in("constant", 10) {
        return (!dice.one_in("false", 2)).into();
    }
    let in_place =
        |label: &dyn ToString| schema(dice.at(label.to_string()), depth - 1, may_recurse);
    let inner = |label: &dyn ToString| schema(dice.at(label.to_string()), depth - 1, true);
    let names = |label: &str| Vec::from_iter(NAMES.iter().filter(|it| dice.one_in((label, it), 2)));
    let mut keywords = Map::new();
    let mut add = |rarity, keyword: &str, make: &dyn Fn(&str) -> Value| {
        if dice.one_in(("has", keyword), rarity) {
            keywords.insert(keyword.into(), make(keyword));
        }
    };
    add(2, "type", &|_| match dice.one_in("single", 3) {
        true => dice.pick("type", &TYPES).into(),
        false => [
            TYPES[dice.below("one", 5)],
            TYPES[5 + dice.below("other", 2)],
        ]
        .into(),
    });
    add(12, "const", &|it| value(dice.at(it), 1));
    add(12, "enum", &|_| {
        (0..3).map(|it| value(dice.at(it), it % 2)).collect()
    });
    add(12, "pattern", &|it| {
        dice.pick(it, &["^a", "b$", "^(?!a)"]).into()
    });
    add(12, "uniqueItems", &|it| dice.one_in(it, 2).into());
    add(12, "multipleOf", &|it| {
        dice.pick(it, &[json!(1), json!(2), json!(4), json!(0.5)])
    });
    add(4, "required", &|it| json!(names(it)));
    add(30, "dependentRequired", &|it| json!({"a": names(it)}));
    for bound in ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"] {
        add(16, bound, &|it| dice.below(it, 4).into());
    }
    for count in ["Length", "Items", "Properties"] {
        add(20, &format!("min{count}"), &|it| dice.below(it, 3).into());
        add(20, &format!("max{count}"), &|it| dice.below(it, 3).into());
    }
    if may_recurse {
        add(10, "$ref", &|_| "#".into());
    }
    if depth > 0 {
        add(2, "properties", &|it| {
            names(it).iter().map(|it| (**it, inner(it))).collect()
        });
        add(
            8,
            "patternProperties",
            &|it| json!({dice.pick(it, &["^a", "b$"]): inner(&it)}),
        );
        add(8, "prefixItems", &|it| json!([inner(&it)]));
        add(
            3,
            "additionalProperties",
            &|it| match dice.one_in("closed", 2) {
                true => false.into(),
                false => inner(&it),
            },
        );
        add(4, "items", &|it| inner(&it));
        for rare in [
            "contains",
            "propertyNames",
            "unevaluatedProperties",
            "unevaluatedItems",
        ] {
            add(25, rare, &|it| inner(&it));
        }
        for rare in ["not", "if", "then", "else"] {
            add(16, rare, &|it| in_place(&it));
        }
        for list in ["allOf", "anyOf", "oneOf"] {
            let branch = |index| in_place(&format!("{list}{index}"));
            add(6, list, &|it| (0..=dice.below(it, 3)).map(branch).collect());
        }
    }
    keywords.into()
}

#[test]
fn compatible_reader_accepts_the_writers_values() {
    let dice = |place| Dice {
        place,
        change_rate: 0,
    };
    let values = (0..400).map(|seed| value(dice(seed), 2).to_string());
    let values = std::collections::BTreeSet::from_iter(values);
    for_each_change(|reader, writer| {
        let depth = 1 + (reader.place % 2) as usize;
        let [reader, writer] =
            [reader, writer].map(|it| parse(Format::Json, schema(it, depth, false)));
        let verdict = reader.can_read(&writer);
        if reader.text() == writer.text() {
            assert_eq!(verdict, Ok(()), "{}", reader.text());
            return None;
        }
        for value in values.iter().filter(|_| verdict.is_ok()) {
            assert!(
                writer.validate(value.as_bytes()).is_err()
                    || reader.validate(value.as_bytes()).is_ok(),
                "{value}\nreader: {}\nwriter: {}",
                reader.text(),
                writer.text()
            );
        }
        Some(verdict.is_ok())
    });
}

#[test]
fn metered_validation_agrees_with_the_plain_library() {
    for_each_change(|dice, values| {
        let schema = schema(dice, 2, false);
        let plain = jsonschema::validator_for(&schema).unwrap();
        let metered = parse(Format::Json, &schema);
        let verdicts = (0..20).map(|index| {
            let value = value(values.at(index), 2);
            let verdict = metered.validate(value.to_string().as_bytes());
            assert_eq!(verdict.is_ok(), plain.is_valid(&value), "{value} {schema}");
            verdict.is_ok()
        });
        Vec::from_iter(verdicts).pop()
    });
}
