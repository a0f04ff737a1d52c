//! Protobuf: parsing, descriptors, bodies and compatibility.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_types::FileDescriptorProto;
use quorate_schema::{Format, Prefixed, Schema};
use serde_json::json;

use crate::{assert_fails, assert_invalid, assert_verdict, parse, parse_with};

pub(crate) const ORDER: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/timestamp.proto";
    import "google/type/money.proto";
    import "confluent/meta.proto";
    option java_package = "com.example";

    // An order.
    message Order {
      uint64 id = 1 [(confluent.field_meta) = { tags: ["PII"] }];
      map<string, Item> items = 2;
      message Item { string sku = 1 [json_name = "SKU"]; repeated sint32 sizes = 2; }
      oneof payment { string card = 3; google.type.Money cash = 4; }
      optional State state = 5 [deprecated = true];
      google.protobuf.Timestamp created_at = 6;
      reserved 7, 9 to 11;
      reserved "old";
    }
    message Refund { float cents = 1; }
    enum State { option allow_alias = true; NEW = 0; FRESH = 0; PAID = 1; reserved 5 to max; }
    service Orders { rpc Watch(Order) returns (stream Refund) { option deprecated = true; } }
"#;
pub(crate) const LEGACY: &str = r#"
    syntax = "proto2";
    message Legacy {
      required string name = 1 [default = "a \"b\"\n\\ ü"];
      message First {}
      repeated group Part = 2 { required int32 size = 3; }
      optional bytes raw = 4 [default = "\000\377'\""];
      optional double ratio = 5 [default = -inf];
      repeated int32 packed = 6 [packed = true];
      oneof choice { int32 one = 7; group Other = 8 { optional Legacy again = 9; } }
      extensions 100 to max;
    }
    extend Legacy { optional int32 more = 100; }
"#;

fn protobuf(text: impl ToString) -> Schema {
    parse(Format::Protobuf, text)
}

fn descriptor_of(schema: &Schema) -> FileDescriptorProto {
    let encoded = STANDARD.decode(schema.descriptor("a.proto").unwrap());
    FileDescriptorProto::decode(encoded.unwrap().as_slice()).unwrap()
}

fn prefixed(payload: &[u8]) -> Prefixed<'_> {
    Prefixed { id: 1, payload }
}

#[test]
fn descriptor_and_source_text_are_the_same_schema() {
    for source in [ORDER, LEGACY] {
        let from_source = protobuf(source);
        let from_descriptor = protobuf(from_source.descriptor("other.proto").unwrap());
        assert_eq!(from_source.text(), source);
        assert_eq!(from_descriptor.text(), from_source.canonical());
        assert_eq!(from_descriptor.canonical(), from_source.canonical());
        assert_eq!(descriptor_of(&from_descriptor), descriptor_of(&from_source));
    }
    let changed = protobuf(ORDER.replace("com.example", "org.example"));
    assert_ne!(changed.canonical(), protobuf(ORDER).canonical());
}

#[test]
fn body_is_decoded_to_plain_json() {
    let body = b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\
        \x12\x0e\x0a\x01k\x12\x09\x0a\x01x\x12\x02\x01\x02\x10\x03\
        \x28\x01\x32\x02\x08\x3c\x78\x01";
    let expected = json!({
        "id": u64::MAX,
        "items": {"k": {"sku": "x", "sizes": [-1, 1, -2]}},
        "state": "PAID",
        "created_at": "1970-01-01T00:01:00Z",
    });
    assert_eq!(protobuf(ORDER).validate(body), Ok(()));
    assert_eq!(protobuf(ORDER).decode(body), Ok(expected));
}

#[test]
fn violation_names_the_field() {
    for (source, body, expected) in [
        (
            ORDER,
            &b"\x0a\x00"[..],
            "/id: the value is not encoded as uint64",
        ),
        (ORDER, b"\x08\xff", "/id: the message ends before"),
        (
            ORDER,
            b"\x12\x05\x12\x03\x0a\x01\xff",
            "/items/value/sku: the string is not UTF-8",
        ),
        (
            ORDER,
            b"\x12\x05\x12\x03\x12\x01\xff",
            "/items/value/sizes: the message ends before",
        ),
        (ORDER, b"\x1a\x05abc", "/card: the message ends before"),
        (ORDER, b"{\"id\": 1}", "not a Protobuf message"),
        (LEGACY, b"", "/name: the field is required"),
        (
            LEGACY,
            b"\x0a\x00\x13\x14",
            "/part/size: the field is required",
        ),
        (
            LEGACY,
            b"\x0a\x00\x13\x18\x01",
            "/part: the message ends before",
        ),
        (
            LEGACY,
            b"\x0a\x00\x14",
            "/part: the value is not encoded as",
        ),
    ] {
        assert_fails(protobuf(source).validate(body), expected);
    }
    let with_group = protobuf(LEGACY).decode(b"\x13\x18\x01\x14\x0a\x00");
    assert_eq!(with_group, Ok(json!({"name": "", "part": [{"size": 1}]})));
}

#[test]
fn indexes_of_each_client_select_the_message() {
    let schema = protobuf(ORDER);
    for (payload, expected) in [
        (&b"\x00\x08\x07"[..], json!({"id": 7})),
        (b"\x02\x00\x08\x07", json!({"id": 7})),
        (b"\x02\x02\x0d\x00\x00\x80\x3f", json!({"cents": 1.0})),
        // `Item` follows the entry type of a map, which Python counts and Java does not.
        (b"\x04\x00\x02\x0a\x01x", json!({"sku": "x"})),
        (b"\x04\x00\x00\x0a\x01x", json!({"sku": "x"})),
        // Payloads without message indexes, as kafkajs sends them.
        (b"\x08\x07", json!({"id": 7})),
        (b"", json!({})),
    ] {
        assert_eq!(schema.validate_prefixed(prefixed(payload)), Ok(()));
        assert_eq!(schema.decode_prefixed(prefixed(payload)), Ok(expected));
    }
    assert_fails(
        schema.validate_prefixed(prefixed(b"\x02\x04")),
        "name no message",
    );
    assert_fails(
        schema.validate_prefixed(prefixed(b"\x02\x02\x08\x07")),
        "/cents: ",
    );
}

#[test]
fn imports_resolve_only_to_references_and_built_in_files() {
    let money = "syntax = 'proto3'; message Money { int32 cents = 1; }";
    let order = "syntax = 'proto3'; import 'a/money.proto'; message Order { Money total = 1; }";
    let encoded = protobuf(money).descriptor("elsewhere.proto").unwrap();
    let schema = parse_with(Format::Protobuf, order, &[("a/money.proto", &encoded)]).unwrap();
    assert_eq!(
        schema.decode(b"\x0a\x02\x08\x03"),
        Ok(json!({"total": {"cents": 3}}))
    );

    let changed = money.replace("int32", "string");
    let newer = parse_with(Format::Protobuf, order, &[("a/money.proto", &changed)]).unwrap();
    assert_verdict(
        &newer,
        &schema,
        "/Money/cents: the reader's string cannot read the writer's int32",
    );

    // An import must never be read from disk, even if its path exists, as this one does.
    let path = "../../proto/proto/quorate/v1/queues.proto";
    assert!(std::path::Path::new(path).exists());
    for path in [path, "Cargo.toml", "google/type/missing.proto"] {
        assert_invalid(Format::Protobuf, format!("import '{path}';"), "import");
    }
}

#[test]
fn every_built_in_file_compiles() {
    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng \
        localized_text money month phone_number postal_address quaternion timeofday";
    let imports = google
        .split(' ')
        .map(|name| format!("import 'google/type/{name}.proto';"));
    let text = String::from_iter(imports) + "import 'confluent/type/decimal.proto';";
    let fields = "optional google.type.DateTime at = 1; optional confluent.type.Decimal sum = 2;";
    let schema = protobuf(format!("{text} message M {{ {fields} }}"));
    let expected = json!({"at": {"year": 1}, "sum": {"scale": 2}});
    assert_eq!(
        schema.decode(b"\x0a\x02\x08\x01\x12\x02\x18\x02"),
        Ok(expected)
    );
}

#[test]
fn mistakes_in_a_schema_are_refused() {
    let entry = "message E { option map_entry = true; int32 key = 1; } repeated E m = 1;";
    for (body, expected) in [
        (
            "\nmessage M {\n Missing m = 1; }",
            "line 3: name 'Missing' is not defined",
        ),
        (
            "message M { int32 a = 1; int32 b = 1; }",
            "field number '1' is already used",
        ),
        (
            &format!("message M {{ {entry} }}"),
            "M.E has the option map_entry",
        ),
        (
            "package google.protobuf; message FileOptions {}",
            "FileOptions is built in",
        ),
    ] {
        assert_invalid(
            Format::Protobuf,
            format!("syntax = 'proto3'; {body}"),
            expected,
        );
    }
    assert_invalid(
        Format::Protobuf,
        "////",
        "neither Protobuf source text nor a file descriptor",
    );
    let mut descriptor = descriptor_of(&protobuf(ORDER));
    descriptor.syntax = Some("editions".into());
    assert_invalid(
        Format::Protobuf,
        STANDARD.encode(descriptor.encode_to_vec()),
        "editions",
    );
}

#[test]
fn compatibility_depends_on_numbers_and_encodings() {
    let file = |fields: &str| protobuf(format!("message M {{ {fields} }} message N {{}}"));
    let one = "optional int32 a = 1;";
    let two = "optional int32 a = 1; optional int32 b = 2;";
    let oneof_of_one = "oneof o { int32 a = 1; }";
    let oneof_of_two = "oneof o { int32 a = 1; int32 b = 2; }";
    for (reader, writer, expected) in [
        (two, one, ""),
        (one, two, ""),
        ("optional uint64 renamed = 1;", one, ""),
        (
            "optional sint32 a = 1;",
            one,
            "/M/a: the reader's sint32 cannot read the writer's int32",
        ),
        ("optional bytes a = 1;", "optional string a = 1;", ""),
        (
            "optional string a = 1;",
            "optional bytes a = 1;",
            "string cannot read",
        ),
        (
            "optional N a = 1;",
            "optional M a = 1;",
            "N cannot read the writer's M",
        ),
        ("repeated int32 a = 1;", one, ""),
        (
            one,
            "repeated int32 a = 1;",
            "the writer repeats this number",
        ),
        ("map<int32, N> b = 1;", "map<int64, N> a = 1;", ""),
        (
            "map<int32, N> a = 1;",
            "map<string, N> a = 1;",
            "/M.AEntry/key: ",
        ),
        (
            "required int32 a = 1;",
            one,
            "/M/a: the reader requires this field",
        ),
        (
            "",
            "required int32 a = 1;",
            "/M/a: the reader lacks this required field",
        ),
        (oneof_of_two, oneof_of_one, ""),
        (oneof_of_two, one, ""),
        (two, oneof_of_two, ""),
        (
            oneof_of_two,
            two,
            "/M/b: the writer can set this field together with another",
        ),
        (
            oneof_of_one,
            oneof_of_two,
            "/M/b: the reader's oneof lacks this field",
        ),
        (
            "",
            "message Nested {}",
            "/M.Nested: the reader lacks this message",
        ),
    ] {
        assert_verdict(&file(reader), &file(writer), expected);
    }
    assert_verdict(
        &protobuf("package a;"),
        &protobuf("package b;"),
        "package is \"a\"",
    );
}

#[test]
fn proto2_has_closed_enums_and_extensions() {
    let file = |text: &str| parse(Format::Protobuf, format!("syntax = 'proto2'; {text}"));
    let with = |values| {
        file(&format!(
            "message M {{ required E e = 1; }} enum E {{ {values} }}"
        ))
    };
    assert_verdict(&with("A = 0;"), &with("A = 0; B = 1;"), "its enum lacks B");
    let writer = file("message M { extensions 9; } extend M { optional string s = 9; }");
    let reader = file("message M { optional int32 s = 9; }");
    assert_verdict(&reader, &writer, "an extension of another type");
}
