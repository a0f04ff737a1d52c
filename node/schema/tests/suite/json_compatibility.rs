//! JSON Schema: which changes are compatible, and the reasons given for the others.

use quorate_schema::Format;
use serde_json::{Value, json};

use crate::{assert_verdict, parse};

/// Asserts that `wider` can read `narrower`, and that the reverse is refused for `reason`.
#[track_caller]
fn assert_widens(narrower: Value, wider: Value, reason: &str) {
    let narrower = parse(Format::Json, narrower);
    let wider = parse(Format::Json, wider);
    assert_verdict(&wider, &narrower, "");
    assert_verdict(&narrower, &wider, reason);
}

fn closed_object(fields: Value, required: &[&str]) -> Value {
    json!({"type": "object", "properties": fields, "required": required, "additionalProperties": false})
}

#[test]
fn constraints_may_only_be_loosened() {
    let big = 9_007_199_254_740_992_u64;
    for (narrower, wider, reason) in [
        (
            json!({"type": "integer"}),
            json!({"type": "number"}),
            "allows a fraction",
        ),
        (
            json!({"type": "string"}),
            json!({"type": ["string", "null"]}),
            "allows null",
        ),
        (
            json!({"enum": ["a", 1]}),
            json!({"enum": [1.0, "b", "a"]}),
            "allows \"b\"",
        ),
        (
            json!({"const": "ab"}),
            json!({"type": "string", "pattern": "^a"}),
            "only listed values",
        ),
        (
            json!({"exclusiveMinimum": 0}),
            json!({"minimum": 0}),
            "`exclusiveMinimum` of 0",
        ),
        (
            json!({"minimum": 0, "exclusiveMinimum": true}),
            json!({"minimum": 0}),
            "`exclusiveMinimum`",
        ),
        (
            json!({"maximum": big}),
            json!({"maximum": big + 1}),
            "`maximum`",
        ),
        (
            json!({"multipleOf": 6}),
            json!({"multipleOf": 3}),
            "`multipleOf` of 6",
        ),
        (
            json!({"maxLength": 3}),
            json!({"maxLength": 4}),
            "`maxLength` of 3",
        ),
        (json!({"format": "uuid"}), json!({}), "`format` of \"uuid\""),
        (json!({"pattern": "^a"}), json!({}), "`pattern`"),
        (
            json!({"uniqueItems": true}),
            json!({"uniqueItems": false}),
            "`uniqueItems`",
        ),
        (
            json!({"items": {"minimum": 2}}),
            json!({"items": {"minimum": 1}}),
            "/*: ",
        ),
        (
            json!({"items": [{"minimum": 2}]}),
            json!({"prefixItems": [{"minimum": 1}]}),
            "/0: ",
        ),
        (
            json!({"required": ["a", "b"]}),
            json!({"required": ["b"]}),
            "/a: the reader requires",
        ),
        (
            json!({"propertyNames": {"maxLength": 1}}),
            json!({}),
            "/(names): ",
        ),
    ] {
        assert_widens(narrower, wider, reason);
    }
}

#[test]
fn field_can_be_added_to_a_closed_object_and_removed_from_an_open_one() {
    let one = json!({"a": {"type": "string"}});
    let two = json!({"a": {"type": "string"}, "b": {"type": "integer"}});
    let forbidden = "/b: the writer may send this field, and the reader forbids it";
    assert_widens(
        closed_object(one.clone(), &["a"]),
        closed_object(two.clone(), &["a"]),
        forbidden,
    );
    assert_widens(
        json!({"properties": two}),
        json!({"properties": one}),
        "/b: the reader restricts this field, and the writer may send any value",
    );
    assert_widens(
        json!({"properties": one, "unevaluatedProperties": false}),
        json!({"properties": one}),
        "the writer may send other fields",
    );
    assert_widens(
        json!({"properties": two, "additionalProperties": false}),
        json!({"properties": one, "patternProperties": {"^b": {}}, "additionalProperties": false}),
        "/b: ",
    );
}

#[test]
fn variants_of_a_union_are_matched_by_their_tags() {
    let internal =
        |tag: &str, of| closed_object(json!({"tag": {"const": tag}, "x": {"type": of}}), &["tag"]);
    let external = |tag: &str, of| closed_object(json!({tag: {"type": of}}), &[tag]);
    for variant in [&internal as &dyn Fn(&str, &'static str) -> Value, &external] {
        for keyword in ["oneOf", "anyOf"] {
            let old = json!({keyword: [variant("a", "integer"), variant("b", "string")]});
            let added = [
                variant("c", "null"),
                variant("b", "string"),
                variant("a", "integer"),
            ];
            let widened = [variant("a", "number"), variant("b", "string")];
            assert_widens(old.clone(), json!({keyword: added}), "no branch");
            assert_widens(old, json!({keyword: widened}), "allows a fraction");
        }
    }
}

#[test]
fn branch_that_overlaps_another_breaks_one_of() {
    let writer = parse(Format::Json, json!({"oneOf": [{"type": "integer"}]}));
    let reader = parse(
        Format::Json,
        json!({"oneOf": [{"type": "integer"}, {"type": "number"}]}),
    );
    assert_verdict(&reader, &writer, "may match several branches");
}

#[test]
fn recursive_schemas_are_compared_through_references() {
    let tree = |name: &str, of| {
        let reference = json!({"$ref": format!("#/$defs/{name}")});
        let left = json!({"anyOf": [reference, {"type": "null"}]});
        let node = closed_object(json!({"left": left, "value": {"type": of}}), &["value"]);
        json!({"$defs": {name: node}, "type": "array", "items": reference})
    };
    assert_widens(
        tree("Node", "integer"),
        tree("Renamed", "number"),
        "value: the writer allows",
    );
}

#[test]
fn keyword_without_a_rule_must_be_unchanged() {
    for keyword in ["not", "contains", "if", "unevaluatedProperties"] {
        let schema = |limit, items| {
            let inner = json!({keyword: {"maxProperties": limit}, "allOf": [{}], "then": false});
            parse(Format::Json, json!({"items": inner, "maxItems": items}))
        };
        assert_verdict(&schema(1, 6), &schema(1, 5), "");
        let expected = format!("/*: a change that involves `{keyword}` cannot be checked");
        assert_verdict(&schema(2, 5), &schema(1, 5), &expected);
    }
}

#[test]
fn large_unions_and_enums_can_grow() {
    let variants = |count| {
        let each = (0..count).map(|tag| closed_object(json!({"tag": {"const": tag}}), &["tag"]));
        json!({"oneOf": Vec::from_iter(each)})
    };
    assert_widens(variants(200), variants(201), "no branch");
    let codes = |count| json!({"enum": Vec::from_iter(0..count)});
    assert_widens(codes(8000), codes(8001), "allows 8000");
}
