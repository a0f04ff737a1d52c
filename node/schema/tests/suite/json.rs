//! JSON Schema: parsing, references and bodies.

use quorate_schema::{Format, Schema};
use serde_json::{Value, json};

use crate::{assert_fails, assert_invalid, assert_verdict, parse, parse_with};

fn check(schema: &Schema, body: Value) -> Result<(), String> {
    let verdict = schema.validate(body.to_string().as_bytes());
    verdict.map_err(|error| error.to_string())
}

/// A schema in the style of Pydantic, with its pattern for a decimal.
fn order() -> Schema {
    let variant = |kind: &str, field: &str| {
        let fields = json!({"kind": {"const": kind}, field: {"type": "string"}});
        json!({"type": "object", "properties": fields, "required": ["kind", field]})
    };
    let schema = json!({
        "$defs": {"Card": variant("card", "number"), "Bank": variant("bank", "iban")},
        "type": "object",
        "properties": {
            "id": {"type": "integer", "maximum": 9_007_199_254_740_992_u64},
            "at": {"type": "string", "format": "date-time"},
            "total": {"type": "string", "pattern": r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$"},
            "items": {"type": "array", "items": {"type": "string"}, "uniqueItems": true},
            "a/b": {"anyOf": [{"$ref": "#/$defs/Card"}, {"type": "null"}]},
            "payment": {"oneOf": [{"$ref": "#/$defs/Card"}, {"$ref": "#/$defs/Bank"}]},
        },
        "required": ["id"],
        "additionalProperties": false,
    });
    parse(Format::Json, schema)
}

#[test]
fn violation_names_the_field_but_not_its_value() {
    let valid = json!({"id": 1.0, "at": "2020-01-01T00:00:00", "total": "1.50", "a/b": null});
    assert_eq!(check(&order(), valid), Ok(()));
    for (field, value, expected) in [
        (
            "id",
            json!("secret"),
            "/id: the value is not of type \"integer\"",
        ),
        (
            "id",
            json!(9_007_199_254_740_993_u64),
            "/id: the value is greater than the maximum",
        ),
        ("total", json!("secret"), "/total: the value does not match"),
        (
            "items",
            json!(["secret", 2]),
            "/items/1: the value is not of type \"string\"",
        ),
        (
            "items",
            json!(["secret", "secret"]),
            "/items: the value has non-unique elements",
        ),
        (
            "a/b",
            json!({"kind": "card", "number": 1}),
            "/a~1b/number: the value is not of type",
        ),
        (
            "a/b",
            json!("secret"),
            "/a~1b: the value is not valid under any",
        ),
        (
            "payment",
            json!({"kind": "bank"}),
            "/payment/iban: the field is required",
        ),
        ("idd", json!("secret"), "/idd: the schema has no such field"),
    ] {
        let mut body = json!({"id": 1});
        body[field] = value;
        let error = check(&order(), body).unwrap_err();
        assert!(
            error.starts_with(expected) && !error.contains("secret"),
            "{error}"
        );
    }
    assert_fails(check(&order(), json!({})), "/id: the field is required");
    for body in [&b""[..], b"{\"id\": 1} x", b"\"\xff\""] {
        assert_fails(order().validate(body), "the body is not JSON");
    }
}

#[test]
fn patterns_of_common_libraries_work() {
    let email = r"^(?!\.)(?!.*\.\.)([A-Za-z0-9_'+\-\.]*)[A-Za-z0-9_+-]@([A-Za-z0-9][A-Za-z0-9\-]*\.)+[A-Za-z]{2,}$";
    let long_base64 = "QUJD".repeat(1 << 20);
    let long_text = "é".repeat(2000);
    for (pattern, valid, invalid) in [
        (email, "anna.b@example.com", "anna..b@example.com"),
        (r"^[\p{L}\p{N} ]{1,255}$", "Größe 1", "a_b"),
        (r"^\d+$", "12", "١٢"),
        (r"\bword\b", "a word", "swords"),
        ("^.{0,2000}$", &long_text, "a\nb"),
        ("^(?:[0-9a-zA-Z+/]{4})*$", &long_base64, "QUJ"),
    ] {
        let schema = parse(Format::Json, json!({"items": {"pattern": pattern}}));
        assert_eq!(check(&schema, json!([valid])), Ok(()), "{pattern}");
        assert_fails(
            check(&schema, json!([invalid])),
            "/0: the value does not match",
        );
    }
    let emails = parse(Format::Json, json!({"items": {"pattern": email}}));
    assert_eq!(
        check(&emails, json!(vec!["anna.b@example.com"; 10_000])),
        Ok(())
    );
}

#[test]
fn draft_is_taken_from_the_schema_or_guessed() {
    let draft = |number| format!("http://json-schema.org/draft-0{number}/schema#");
    let defs = json!({"any": {}});
    for (schema, body, is_valid) in [
        (
            json!({"prefixItems": [{"type": "null"}]}),
            json!([1]),
            false,
        ),
        (
            json!({"$schema": draft(7), "prefixItems": [{"type": "null"}]}),
            json!([1]),
            true,
        ),
        (
            json!({"items": [{}], "additionalItems": false}),
            json!([1, 2]),
            false,
        ),
        (
            json!({"minimum": 1, "exclusiveMinimum": true}),
            json!(1),
            false,
        ),
        (
            json!({"definitions": defs, "$ref": "#/definitions/any", "minimum": 2}),
            json!(1),
            false,
        ),
        (
            json!({"$schema": draft(4), "type": "integer"}),
            json!(1.0),
            false,
        ),
    ] {
        assert_eq!(
            check(&parse(Format::Json, &schema), body).is_ok(),
            is_valid,
            "{schema}"
        );
    }
}

#[test]
fn mistakes_in_a_schema_are_refused() {
    let draft7 = "http://json-schema.org/draft-07/schema#";
    for (schema, expected) in [
        (
            json!({"properties": {"a": {"type": "int"}}}),
            "/properties/a/type: ",
        ),
        (json!({"required": "a"}), "/required: "),
        (json!([]), "not of type"),
        (json!({"pattern": "("}), "regular expression: ("),
        (json!({"$ref": "#/$defs/missing"}), "/$defs/missing"),
        (
            json!({"$schema": "urn:example:draft"}),
            "must name a draft from 4 to 2020-12",
        ),
        (json!({"items": {"$schema": draft7}}), "another draft"),
        (
            json!({"$dynamicAnchor": "a", "items": {"$dynamicRef": "#a"}}),
            "`$dynamicRef` is not",
        ),
    ] {
        assert_invalid(Format::Json, schema, expected);
    }
}

#[test]
fn files_and_urls_are_never_fetched() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/schema.json", listener.local_addr().unwrap());
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/referenced-schema.json");
    std::fs::write(file, "{}").unwrap();
    for uri in [&url, &format!("file://{file}"), file] {
        assert_invalid(Format::Json, json!({"$ref": uri}), "name it as a reference");
        assert_invalid(Format::Json, json!({"$schema": uri}), "must name a draft");
    }
    assert!(listener.accept().is_err());
}

#[test]
fn references_resolve_by_name_or_id() {
    let address = |of| {
        let fields = json!({"zip": {"$ref": "#/$defs/zip"}, "country": {"$ref": "country.json"}});
        let defs = json!({"zip": {"type": of}});
        json!({"$id": "https://example.com/geo/address", "$defs": defs, "properties": fields})
    };
    let order = |uri: &str, id: Option<&str>, of| {
        let mut order = json!({"properties": {"to": {"$ref": uri}}});
        if let Some(id) = id {
            order["$id"] = id.into();
        }
        let address = address(of).to_string();
        let references = [
            ("./country.json", "{\"maxLength\": 2}"),
            ("address.json", &address),
        ];
        parse_with(Format::Json, order, &references).unwrap()
    };
    for uri in [
        "address.json",
        "./address.json#",
        "https://example.com/geo/address",
    ] {
        for id in [
            None,
            Some("https://example.com/shop/order.json"),
            Some("shop/order.json"),
        ] {
            let schema = order(uri, id, "integer");
            assert_eq!(
                check(&schema, json!({"to": {"zip": 1, "country": "DE"}})),
                Ok(())
            );
            assert_fails(check(&schema, json!({"to": {"zip": "1"}})), "/to/zip: ");
            assert_fails(
                check(&schema, json!({"to": {"country": "DEU"}})),
                "/to/country: ",
            );
            assert_verdict(&order(uri, id, "number"), &schema, "");
            assert_verdict(&order(uri, id, "string"), &schema, "/to/zip: ");
        }
    }
}

#[test]
fn layout_and_key_order_do_not_make_another_schema() {
    let one = parse(Format::Json, r#"{"type":"string","title":"a"}"#);
    let other = parse(Format::Json, r#"{ "title": "a", "type": "string" }"#);
    assert_eq!(one.canonical(), other.canonical());
    assert_ne!(one.text(), other.text());
}

#[test]
fn mistakes_are_not_hidden_by_an_older_draft() {
    let divisor = json!({"$ref": "#/$defs/a", "$defs": {"a": {"multipleOf": 0}}});
    assert_invalid(Format::Json, divisor, "multipleOf");
    let dependency = json!({"dependentRequired": {"a": "b"}});
    assert_invalid(Format::Json, dependency, "dependentRequired");
}

#[test]
fn content_keywords_assert_nothing_in_any_draft() {
    let schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "contentEncoding": "base64",
        "contentMediaType": "application/json",
    });
    parse(Format::Json, schema).validate(br#""!""#).unwrap();
}

#[test]
fn hyphen_after_a_class_is_literal() {
    let schema = parse(Format::Json, json!({"pattern": r"^[\w-.]+$"}));
    schema.validate(br#""a-b.c""#).unwrap();
    schema.validate(br#""a,b""#).unwrap_err();
}
