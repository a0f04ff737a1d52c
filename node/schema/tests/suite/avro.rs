//! Avro: parsing, bodies and compatibility.

use quorate_schema::{Format, Schema};
use serde_json::{Value, json};

use crate::{assert_fails, assert_invalid, assert_verdict, parse, parse_with, zigzag};

fn avro(schema: impl ToString) -> Schema {
    parse(Format::Avro, schema)
}

fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

/// A record with one field, `f`.
fn record_with_field(of: Value) -> Value {
    record("R", json!([{"name": "f", "type": of}]))
}

fn string(text: &[u8]) -> Vec<u8> {
    [&zigzag(text.len() as i64), text].concat()
}

fn order() -> Schema {
    let item = record(
        "Item",
        json!([{"name": "sku", "type": "string"}, {"name": "price", "type": "float"}]),
    );
    avro(record(
        "shop.Order",
        json!([
            {"name": "id", "type": {"type": "long", "logicalType": "timestamp-millis"}},
            {"name": "items", "type": {"type": "array", "items": item}},
            {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
            {"name": "tags", "type": {"type": "map", "values": ["null", "bytes", "boolean", "int"]}},
        ]),
    ))
}

/// An encoded order. `replaced` gives the index of one field and the bytes to put in its place.
fn order_body(replaced: Option<(usize, Vec<u8>)>) -> Vec<u8> {
    let item = [string("büch".as_bytes()), 0.1_f32.to_le_bytes().into()].concat();
    let mut fields = [
        zigzag(i64::MIN),
        [zigzag(1), item, zigzag(0)].concat(),
        zigzag(1),
        [
            zigzag(1),
            string(b"a/b"),
            zigzag(1),
            string(b"\xff"),
            zigzag(0),
        ]
        .concat(),
    ];
    if let Some((index, bytes)) = replaced {
        fields[index] = bytes;
    }
    fields.concat()
}

#[test]
fn body_is_decoded_to_plain_json() {
    assert_eq!(order().validate(&order_body(None)), Ok(()));
    let expected = json!({
        "id": i64::MIN,
        "items": [{"sku": "büch", "price": 0.1}],
        "state": "PAID",
        "tags": {"a/b": "/w=="},
    });
    assert_eq!(order().decode(&order_body(None)), Ok(expected));
    let nan = avro("\"double\"").decode(&f64::NAN.to_le_bytes());
    assert_eq!(nan, Ok(json!("NaN")));
}

#[test]
fn violation_names_the_field() {
    let entry = |value: &[u8]| [&zigzag(1), &string(b"a/b"), value, &zigzag(0)].concat();
    let sized = [zigzag(-1), zigzag(9), string(b"a"), vec![0; 4], zigzag(0)].concat();
    for (index, bytes, expected) in [
        (0, vec![0xff; 11], "/id: the number is malformed"),
        (
            1,
            [zigzag(1), string(b"\xff")].concat(),
            "/items/0/sku: the string is not UTF-8",
        ),
        (
            1,
            [zigzag(1), zigzag(-1)].concat(),
            "/items/0/sku: the length is negative",
        ),
        (
            1,
            [zigzag(1), zigzag(1 << 40)].concat(),
            "/items/0/sku: the body ends before",
        ),
        (1, sized, "/items: a block does not have its declared size"),
        (2, zigzag(2), "/state: the enum has no such symbol"),
        (
            3,
            entry(&zigzag(4)),
            "/tags/a~1b: the union has no such branch",
        ),
        (3, entry(&[4, 2]), "/tags/a~1b: a boolean must be 0 or 1"),
        (
            3,
            entry(&[zigzag(3), zigzag(1 << 31)].concat()),
            "/tags/a~1b: the int exceeds 32 bits",
        ),
        (3, vec![], "/tags: the body ends before"),
        (3, vec![0, 0, 0], "2 bytes follow the value"),
    ] {
        let body = order_body(Some((index, bytes)));
        assert_fails(order().validate(&body), expected);
        assert_fails(order().decode(&body), expected);
    }
}

#[test]
fn spellings_of_a_schema_are_equal_but_its_defaults_and_attributes_count() {
    let short = json!({
        "type": "record", "name": "Node", "namespace": "a.b",
        "fields": [{"name": "next", "type": ["null", "Node"]}, {"name": "id", "type": "int"}],
    });
    let long = record(
        "a.b.Node",
        json!([
            {"type": [{"type": "null"}, "a.b.Node"], "name": "next"},
            {"name": "id", "type": {"type": "int"}},
        ]),
    );
    assert_eq!(
        avro(format!("{short:#}")).canonical(),
        avro(&long).canonical()
    );
    for (key, value) in [
        ("default", json!(1)),
        ("doc", json!("the id")),
        ("type", json!({"type": "int", "connect.name": "Date"})),
    ] {
        let mut changed = long.clone();
        changed["fields"][1][key] = value;
        assert_ne!(avro(changed).canonical(), avro(&long).canonical(), "{key}");
    }
}

#[test]
fn type_without_a_namespace_can_be_nested_in_one_with_a_namespace() {
    let inner = json!({"type": "fixed", "name": "F", "namespace": "", "size": 1});
    let fields = json!([{"name": "f", "type": inner}, {"name": "g", "type": ".F"}]);
    let schema = avro(record("a.R", fields));
    assert_verdict(
        &avro(record("a.R", json!([{"name": "g", "type": "int"}]))),
        &schema,
        "fixed F",
    );
}

#[test]
fn mistakes_in_a_schema_are_refused() {
    let with_default = |of: Value, default: Value| {
        record("R", json!([{"name": "f", "type": of, "default": default}]))
    };
    let inner = record("Inner", json!([{"name": "x", "type": "int"}]));
    for (schema, expected) in [
        (record_with_field(json!("strng")), "strng"),
        (record_with_field(json!(["int", "int"])), "duplicate"),
        (
            record_with_field(record_with_field(json!("int"))),
            "R is defined twice",
        ),
        (json!({"type": "record", "fields": []}), "needs a `name`"),
        (record("no-dash", json!([])), "no-dash"),
        (
            with_default(json!("string"), json!(null)),
            "field f in record R is not a valid string",
        ),
        (
            with_default(json!("int"), json!(1_u64 << 31)),
            "not a valid int",
        ),
        (
            with_default(json!(["null", "int"]), json!("")),
            "not a valid union",
        ),
        (
            with_default(inner.clone(), json!({})),
            "not a valid record Inner",
        ),
    ] {
        assert_invalid(Format::Avro, schema, expected);
    }
    avro(with_default(inner, json!({"x": 1})));
    avro(with_default(
        json!({"type": "string", "logicalType": "uuid"}),
        json!(""),
    ));
}

#[test]
fn references_supply_named_types() {
    let money = record("shop.Money", json!([{"name": "cents", "type": "int"}])).to_string();
    let item = record("shop.Item", json!([{"name": "price", "type": "Money"}])).to_string();
    let event = json!(["shop.Item", "shop.Money"]);
    let references = [
        ("shop.Money", &*money),
        ("money.avsc", &money),
        ("shop.Item", &item),
    ];
    let schema = parse_with(Format::Avro, &event, &references).unwrap();
    assert_eq!(schema.decode(&[0, 6]), Ok(json!({"price": {"cents": 3}})));
    assert_invalid(Format::Avro, &event, "shop.Item");

    // The schema's own text is the same, and only a reference differs.
    let wider = money.replace("int", "long");
    let newer = parse_with(Format::Avro, event, &[("m", &wider), ("i", &item)]).unwrap();
    assert_verdict(&newer, &schema, "");
    assert_verdict(
        &schema,
        &newer,
        "/price/cents: the reader's int cannot read the writer's long",
    );
}

#[test]
fn resolution_follows_the_specification() {
    let symbols = |symbols: Value| json!({"type": "enum", "name": "E", "symbols": symbols});
    let mut with_default = symbols(json!(["A"]));
    with_default["default"] = json!("A");
    let decimal =
        |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale});
    let fixed = |size| json!({"type": "fixed", "name": "F", "size": size});
    let renamed = json!({"type": "fixed", "name": "G", "aliases": ["F"], "size": 1});
    let field = |field: Value| record("Inner", json!([field]));
    let plain = field(json!({"name": "a", "type": "int"}));
    for (reader, writer, expected) in [
        (json!("long"), json!("int"), ""),
        (
            json!("int"),
            json!("long"),
            "/f: the reader's int cannot read the writer's long",
        ),
        (json!(["null", "double"]), json!("float"), ""),
        (
            json!("int"),
            json!(["null", "int"]),
            "cannot read the writer's null",
        ),
        (
            json!(["null", "int"]),
            json!(["int", "string"]),
            "no branch for the writer's string",
        ),
        (symbols(json!(["B", "A"])), symbols(json!(["A"])), ""),
        (
            symbols(json!(["A"])),
            symbols(json!(["A", "B"])),
            "neither the symbol B nor a default",
        ),
        (with_default, symbols(json!(["A", "B"])), ""),
        (decimal(2), decimal(3), "precision and scale"),
        (json!("bytes"), decimal(3), ""),
        (fixed(1), fixed(2), "expects 1 bytes"),
        (renamed.clone(), fixed(1), ""),
        (
            fixed(1),
            renamed,
            "fixed F cannot read the writer's fixed G",
        ),
        (
            field(json!({"name": "b", "type": "int"})),
            plain.clone(),
            "/f/b: the writer lacks",
        ),
        (
            field(json!({"name": "b", "type": "null", "default": null})),
            plain.clone(),
            "",
        ),
        (
            field(json!({"name": "b", "type": "long", "aliases": ["a"]})),
            plain,
            "",
        ),
    ] {
        assert_verdict(
            &avro(record_with_field(reader)),
            &avro(record_with_field(writer)),
            expected,
        );
    }
}

#[test]
fn named_type_is_compared_wherever_it_is_used() {
    let inner = |of| record("Inner", json!([{"name": "x", "type": of}]));
    let writer = avro(record(
        "R",
        json!([{"name": "a", "type": inner("long")}, {"name": "b", "type": ["Inner", "R"]}]),
    ));
    // The reader drops the field that defined the named type, so another field defines it instead.
    let reader = |of| {
        avro(record(
            "R",
            json!([{"name": "b", "type": ["R", inner(of)]}]),
        ))
    };
    assert_verdict(&reader("double"), &writer, "");
    assert_verdict(&reader("int"), &writer, "/b/x: the reader's int");
}

#[test]
fn each_written_value_has_one_place_in_the_reader() {
    let union = |symbols: &[&str]| {
        let one = |name, symbols| json!({"type": "enum", "name": name, "symbols": symbols});
        parse(
            Format::Avro,
            json!([one("a.E", symbols), one("b.E", &["A", "B"])]),
        )
    };
    assert_verdict(&union(&["A"]), &union(&["A", "B"]), "the symbol B");

    let of = |fields| {
        parse(
            Format::Avro,
            json!({"type": "record", "name": "R", "fields": fields}),
        )
    };
    let kept = json!({"name": "x", "type": "int"});
    let reader = of(json!([kept, {"name": "z", "type": "int", "aliases": ["x"]}]));
    assert_verdict(&reader, &of(json!([kept])), "no default");
}

#[test]
fn decimal_is_shown_with_its_digits() {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2});
    let schema = parse(Format::Avro, decimal);
    assert_eq!(schema.decode(&[4, 0x07, 0xcf]).unwrap(), "19.99");
    assert_eq!(schema.decode(&[2, 0xfb]).unwrap(), "-0.05");
}
