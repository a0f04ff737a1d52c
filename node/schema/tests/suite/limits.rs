//! Schemas and bodies that would take too much time, memory or stack. Without its guard, each test
//! here fails, overflows the stack of 2 MiB, or does not end.

use quorate_schema::Format;
use quorate_schema::limits::{
    BODY_VALUES_MAX, DEPTH_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, SCHEMA_VALUES_MAX,
};
use serde_json::{Map, Value, json};

use crate::{assert_fails, assert_invalid, assert_verdict, parse, parse_with, zigzag};

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), inner, &close.repeat(depth)].concat()
}

/// A JSON Schema whose definitions each refer to the next, and end in `last`.
fn chain(length: usize, link: impl Fn(Value) -> Value, last: Value) -> Value {
    let reference = |index| json!({"$ref": format!("#/$defs/{index}")});
    let mut defs = Map::from_iter((0..length).map(|it| (it.to_string(), link(reference(it + 1)))));
    defs.insert(length.to_string(), last);
    json!({"$defs": defs, "$ref": "#/$defs/0"})
}

/// An Avro union of records, each with `width` fields of the previous one.
fn avro_chain(length: usize, width: usize, default: Option<Value>) -> Value {
    let record = |index: usize| {
        let fields = (0..width).filter(|_| index > 0).map(|number| {
            let mut field =
                json!({"name": format!("f{number}"), "type": format!("R{}", index - 1)});
            if let Some(default) = &default {
                field["default"] = default.clone();
            }
            field
        });
        json!({"type": "record", "name": format!("R{index}"), "fields": Vec::from_iter(fields)})
    };
    (0..length).rev().map(record).rev().collect()
}

#[test]
fn schema_text_is_limited() {
    let padded = |bytes: usize| format!("{{}}{}", " ".repeat(bytes - 2));
    parse(Format::Json, padded(SCHEMA_BYTES_MAX));
    assert_invalid(
        Format::Json,
        padded(SCHEMA_BYTES_MAX + 1),
        "the limit is 262144",
    );

    let arrays = |depth| {
        nested(
            r#"{"type":"array","items":"#,
            r#"{"type":"string"}"#,
            "}",
            depth,
        )
    };
    for format in [Format::Avro, Format::Json] {
        let deepest = parse(format, arrays(DEPTH_MAX - 1));
        assert_verdict(&deepest, &deepest, "");
        assert_invalid(format, arrays(DEPTH_MAX), "nested 64 deep");
        assert_invalid(
            format,
            json!({"x": vec![0; SCHEMA_VALUES_MAX]}),
            "32768 JSON values",
        );
    }
    assert_invalid(
        Format::Protobuf,
        nested("message M {", "", "}", 10_000),
        "recursion limit",
    );
}

#[test]
fn references_are_limited() {
    let names = Vec::from_iter((0..=REFERENCES_MAX).map(|it| it.to_string()));
    let small = Vec::from_iter(names.iter().map(|name| (name.as_str(), "{}")));
    assert!(parse_with(Format::Json, "{}", &small[1..]).is_ok());
    assert_fails(parse_with(Format::Json, "{}", &small), "100 references");
    let text = format!("{{}}{}", " ".repeat(SCHEMA_BYTES_MAX - 2));
    let large = Vec::from_iter(names[..4].iter().map(|name| (name.as_str(), text.as_str())));
    assert_fails(parse_with(Format::Json, "{}", &large), "1048576 bytes");

    // The relative `$ref` resolves to a deeper URI each time, so loading it would never end.
    let endless = r#"{"items": {"$ref": "deeper/a.json"}}"#;
    assert_fails(
        parse_with(Format::Json, endless, &[("a.json", endless)]),
        "too many URIs",
    );
}

#[test]
fn long_names_are_refused_and_long_errors_are_cut() {
    let long = "é".repeat(50_000);
    let error = parse_with(Format::Json, json!({"type": long}), &[]).unwrap_err();
    assert!(error.len() <= 500 && error.ends_with('…'), "{error}");
    let long = "a".repeat(100_000);
    assert_invalid(
        Format::Json,
        json!({"properties": {&long: {}}}),
        "2048 bytes",
    );
    assert_invalid(Format::Protobuf, format!("package {long};"), "512 bytes");
    let named = json!({"type": "fixed", "name": "F", "namespace": long, "size": 1});
    assert_invalid(Format::Avro, named, "256 bytes");
}

#[test]
fn avro_aliases_and_nested_defaults_are_not_expanded() {
    let fields = (0..4000).map(|it| json!({"name": format!("f{it}"), "type": "int"}));
    let aliases = (0..12_000).map(|it| format!("A{it}"));
    let record = json!({
        "type": "record", "name": "R",
        "fields": Vec::from_iter(fields), "aliases": Vec::from_iter(aliases),
    });
    assert_fails(parse(Format::Avro, record).validate(&[0; 3999]), "/f3999: ");
    let defaults = parse(Format::Avro, avro_chain(60, 2, Some(json!({}))));
    assert_verdict(&defaults, &defaults, "");
}

#[test]
fn avro_values_without_bytes_are_counted() {
    let nulls = parse(Format::Avro, json!({"type": "array", "items": "null"}));
    let body = |count| [zigzag(count), zigzag(0)].concat();
    assert_eq!(nulls.validate(&body(1000)), Ok(()));
    assert_fails(nulls.validate(&body(i64::MAX)), "too many values");
    assert_fails(
        nulls.decode(&body(BODY_VALUES_MAX as i64)),
        "too many values",
    );
    let doubling = parse(Format::Avro, avro_chain(60, 2, None));
    assert_fails(doubling.validate(&zigzag(59)), "too many values");
}

#[test]
fn bodies_may_be_nested_only_so_deep() {
    let fields = json!([{"name": "next", "type": ["null", "R"]}]);
    let avro = parse(
        Format::Avro,
        json!({"type": "record", "name": "R", "fields": fields}),
    );
    let protobuf = parse(Format::Protobuf, "message M { optional M next = 1; }");
    let json = parse(Format::Json, json!({"items": {"$ref": "#"}}));
    let bodies = |depth: usize| {
        let message = (1..depth).fold(Vec::new(), |inner, _| {
            let mut outer = Vec::new();
            prost::encoding::bytes::encode(1, &inner, &mut outer);
            outer
        });
        [
            (&avro, [vec![2; depth - 1], vec![0]].concat()),
            (&protobuf, message),
            (&json, nested("[", "0", "]", depth).into()),
        ]
    };
    for (schema, body) in bodies(DEPTH_MAX) {
        assert_eq!(schema.validate(&body), Ok(()));
        assert!(schema.decode(&body).is_ok());
    }
    for (schema, body) in bodies(DEPTH_MAX + 1) {
        assert_fails(schema.validate(&body), "nested more than 64 deep");
    }
    for (schema, body) in bodies(10_000) {
        assert!(schema.validate(&body).is_err() && schema.decode(&body).is_err());
    }
}

#[test]
fn bodies_with_too_many_values_are_not_held_in_memory() {
    let anything = parse(Format::Json, "{}");
    let zeros = |count| json!(vec![0; count]).to_string();
    assert_eq!(
        anything.validate(zeros(BODY_VALUES_MAX - 1).as_bytes()),
        Ok(())
    );
    assert_fails(
        anything.validate(zeros(BODY_VALUES_MAX).as_bytes()),
        "250000 values",
    );
    assert_fails(
        anything.decode(zeros(BODY_VALUES_MAX).as_bytes()),
        "250000 values",
    );

    let list = parse(Format::Protobuf, "message M { repeated M all = 1; }");
    let body = b"\x0a\x00".repeat(BODY_VALUES_MAX + 1);
    assert_eq!(list.validate(&body), Ok(()));
    assert_fails(list.decode(&body), "too many values");
}

#[test]
fn protobuf_options_are_not_parsed_recursively() {
    let declarations = "import 'google/protobuf/descriptor.proto'; message M { optional M m = 1; }
        extend google.protobuf.FileOptions { optional M o = 5000; }";
    let expected = parse(Format::Protobuf, declarations);
    for option in [
        format!("(o) = {}", nested("{m", "{}", "}", 50_000)),
        format!("(o){} = {{}}", ".m".repeat(50_000)),
    ] {
        let schema = parse(Format::Protobuf, format!("{declarations} option {option};"));
        assert_eq!(schema.canonical(), expected.canonical());
    }
}

#[test]
fn json_references_may_not_loop_or_multiply_for_one_value() {
    assert_invalid(
        Format::Json,
        json!({"anyOf": [{"$ref": "#"}]}),
        "form a loop",
    );
    assert_invalid(
        Format::Json,
        chain(1500, |next| next, json!({})),
        "more than 32 deep",
    );
    let multiplying = chain(
        14,
        |next| json!({"allOf": vec![next; 10]}),
        json!({"type": "null"}),
    );
    assert_invalid(Format::Json, multiplying, "more than 10000 subschemas");
}

#[test]
fn json_schema_that_multiplies_its_work_is_cut_short() {
    let link = |next: Value| json!({"allOf": [{"items": next}, {"items": next, "minItems": 0}]});
    let schema = parse(Format::Json, chain(50, link, json!({"type": "null"})));
    let deep = nested("[", "null", "]", 50);
    // This stays cheap, because `jsonschema` caches the result of a `$ref` for each array.
    assert_eq!(schema.validate(deep.as_bytes()), Ok(()));

    let wide = chain(
        3,
        |next| json!({"allOf": vec![next; 15]}),
        json!({"minimum": 0}),
    );
    let list = json!({"$defs": wide["$defs"], "items": {"$ref": "#/$defs/0"}});
    let list = parse(Format::Json, list);
    assert_eq!(list.validate(b"[0, 1, 2]"), Ok(()));
    let long = json!(vec![0; 100_000]).to_string();
    assert_fails(list.validate(long.as_bytes()), "would take too long");
}

#[test]
fn deepest_json_schema_and_body_fit_on_the_stack() {
    let link = |next| json!({"oneOf": [next, {"type": "null"}]});
    let schema = parse(
        Format::Json,
        chain(14, link, json!({"type": "array", "items": {"$ref": "#"}})),
    );
    let body = |inner, depth| nested("[", inner, "]", depth);
    assert_eq!(schema.validate(body("", 16).as_bytes()), Ok(()));
    assert!(schema.validate(body("1", 16).as_bytes()).is_err());
    assert_fails(
        schema.validate(body("1", 17).as_bytes()),
        "nested more than 16 deep",
    );
}

#[test]
fn costly_patterns_are_refused() {
    let schema = |pattern: &str| json!({"pattern": pattern});
    assert_invalid(
        Format::Json,
        schema("((a{100}){100}){100}"),
        "repeat too much",
    );
    assert_invalid(Format::Json, schema(r"\p{L}{5000}"), "repeat too much");
    let many = Vec::from_iter((0..1000).map(|it| schema(&format!("a+{it}"))));
    assert_invalid(
        Format::Json,
        json!({"prefixItems": many}),
        "patterns are too large",
    );

    let body = json!("a".repeat(100) + "!").to_string();
    let linear = parse(Format::Json, schema("^(a+)+$"));
    assert_fails(linear.validate(body.as_bytes()), "does not match");
    let backtracking = schema(r"^(a|aa)+\1$");
    for exponential in [backtracking.clone(), json!({"not": backtracking})] {
        let verdict = parse(Format::Json, exponential).validate(body.as_bytes());
        assert_fails(verdict, "would take too long");
    }
    let long = json!("ab".repeat(1 << 20)).to_string();
    let verdict = parse(Format::Json, schema("[ab]*a[ab]{9000}c")).validate(long.as_bytes());
    assert_fails(verdict, "would take too long");
}

#[test]
fn error_under_a_long_key_does_not_copy_it_for_each_branch() {
    let items = json!({"items": {"anyOf": [{"type": "null"}, {"type": "string"}]}});
    let schema = parse(
        Format::Json,
        json!({"anyOf": [{"additionalProperties": items}, false]}),
    );
    let body = json!({"k".repeat(1 << 20): vec![0; 100_000]}).to_string();
    assert_fails(schema.validate(body.as_bytes()), "too complex to say where");
}

#[test]
fn comparisons_are_limited() {
    let records = avro_chain(1000, 1, None);
    let fields = json!([{"name": "a", "type": records}, {"name": "b", "type": "R999"}]);
    let writer = parse(
        Format::Avro,
        json!({"type": "record", "name": "Top", "fields": fields}),
    );
    let reader = parse(
        Format::Avro,
        writer
            .text()
            .replace(r#""name":"a""#, r#""name":"c","default":{}"#),
    );
    assert_verdict(&reader, &writer, "too complex to compare");

    let arrays = |last| {
        parse(
            Format::Json,
            chain(900, |next| json!({"items": next}), last),
        )
    };
    assert_verdict(
        &arrays(json!({})),
        &arrays(json!({"type": "null"})),
        "too complex to compare",
    );

    let unions = vec![json!({"anyOf": [{"minimum": 1}, {"minimum": 2}]}); 40];
    let writer = parse(Format::Json, json!({"allOf": unions}));
    assert_verdict(
        &parse(Format::Json, json!({"minimum": 0})),
        &writer,
        "too complex to compare",
    );
}

#[test]
fn chain_of_references_through_items_is_limited() {
    let link = |next| json!({"items": {"items": next}});
    parse(Format::Json, chain(600, link, json!({})));
    assert_invalid(Format::Json, chain(700, link, json!({})), "2000 subschemas");
    let cycle = chain(700, link, json!({"items": {"$ref": "#/$defs/0"}}));
    assert_invalid(Format::Json, cycle, "2000 subschemas");
}

#[test]
fn paths_through_ids_are_limited() {
    let layers = |count: usize| {
        let node = |side, at: usize| {
            let next = |side| json!({"$ref": format!("urn:{side}:{}", at + 1)});
            let fields = json!({"a": next("a"), "b": next("b")});
            let fields = if at < count { fields } else { json!({}) };
            let schema = json!({"$id": format!("urn:{side}:{at}"), "properties": fields});
            (format!("{side}{at}"), schema)
        };
        let defs = (0..=count).flat_map(|at| [node("a", at), node("b", at)]);
        json!({"$defs": Map::from_iter(defs), "$ref": "urn:a:0"})
    };
    parse(Format::Json, layers(4));
    assert_invalid(Format::Json, layers(40), "too many paths");
}

#[test]
fn long_numbers_and_repeated_lookaheads_are_charged() {
    let bounds = Vec::from_iter((0..1000).map(|it| json!({"minimum": -it})));
    let schema = parse(Format::Json, json!({"allOf": bounds}));
    schema.validate(b"0.1").unwrap();
    let long = format!("0.{}", "1".repeat(100_000));
    assert_fails(schema.validate(long.as_bytes()), "too");

    let text = |length| json!("a".repeat(length)).to_string().into_bytes();
    let schema = parse(Format::Json, json!({"pattern": "^(?:(?=.*a.{12}$).)*"}));
    assert_fails(schema.validate(&text(8000)), "too");
    let schema = parse(Format::Json, json!({"pattern": "^((?!<script).)*$"}));
    schema.validate(&text(2000)).unwrap();
}

#[test]
fn memory_estimate_counts_patterns() {
    let schema = parse(Format::Json, json!({"pattern": r"^\p{L}{1,100}$"}));
    assert!(schema.memory_bytes() > 2 << 20);
}
