//! Tests what all schema formats share: text cleanup, references, schema id prefixes and
//! compatibility levels.

use quorate_schema::{Direction, Format, Level, Prefixed, Schema};
use serde_json::json;

use crate::{assert_fails, assert_invalid, assert_verdict, parse, parse_with};

const SAMPLES: [(Format, &str); 3] = [
    (
        Format::Avro,
        "{\n  \"type\": \"record\",\n  \"name\": \"A\",\n  \"doc\": \"Größe\",\n  \"fields\": []\n}\n",
    ),
    (
        Format::Protobuf,
        "syntax = \"proto3\";\n// Größe\nmessage A {\n  int32 id = 1;\n}\n",
    ),
    (Format::Json, "{\n  \"title\": \"Größe\"\n}\n"),
];

#[test]
fn byte_order_mark_and_line_ends_make_no_difference() {
    for (format, clean) in SAMPLES {
        let expected = parse(format, clean);
        for line_end in ["\n", "\r\n", "\r"] {
            let saved = parse(format, format!("\u{feff}{}", clean.replace('\n', line_end)));
            assert_eq!(saved.text(), clean);
            assert_eq!(saved.canonical(), expected.canonical());
        }
    }
}

#[test]
fn empty_and_truncated_files_are_refused_with_a_place() {
    for (format, clean) in SAMPLES {
        assert_invalid(format, "\u{feff} \r\n", "the schema is empty");
        let truncated = clean.trim_end().trim_end_matches('}').to_owned() + "?";
        let line = format!("line {}", truncated.lines().count());
        assert_invalid(format, truncated, &line);
    }
}

#[test]
fn error_in_a_reference_names_it() {
    for (format, clean) in SAMPLES {
        let broken = parse_with(format, clean, &[("address", "{")]);
        assert_fails(broken, "in the reference \"address\": ");
    }
}

#[test]
fn reference_may_repeat_but_not_differ() {
    assert!(parse_with(Format::Json, "{}", &[("a", "true"), ("a", "true")]).is_ok());
    let differing = parse_with(Format::Json, "{}", &[("a", "true"), ("a", "false")]);
    assert_fails(differing, "two different references have the name \"a\"");
}

#[test]
fn formats_cannot_read_each_other() {
    let avro = parse(Format::Avro, "\"string\"");
    let json = parse(Format::Json, "true");
    assert_verdict(
        &json,
        &avro,
        "the reader's format is JSON, and the writer's is AVRO",
    );
}

#[test]
fn prefix_has_a_zero_byte_and_a_big_endian_id() {
    let expected = Prefixed {
        id: 258,
        payload: b"x",
    };
    assert_eq!(Prefixed::of(b"\0\0\0\x01\x02x"), Ok(expected));
    for body in [&b""[..], b"\0\0\0\x01", b"\x01\0\0\0\x01", b"{\"a\":1}"] {
        assert_fails(Prefixed::of(body), "does not start with a zero byte");
    }
}

#[test]
fn level_decides_the_direction_and_the_number_of_versions() {
    let narrow = parse(Format::Json, json!({"type": "integer"}));
    let wide = parse(Format::Json, json!({"type": "number"}));
    let widening = Some(Direction::Forward);
    let narrowing = Some(Direction::Backward);
    for (name, versions, when_widened, when_narrowed) in [
        ("none", 0, None, None),
        ("BACKWARD", 1, None, narrowing),
        ("BACKWARD_TRANSITIVE", usize::MAX, None, narrowing),
        ("FORWARD", 1, widening, None),
        ("FORWARD_TRANSITIVE", usize::MAX, widening, None),
        ("Full", 1, widening, narrowing),
        ("FULL_TRANSITIVE", usize::MAX, widening, narrowing),
    ] {
        let level = Level::from_name(name).unwrap();
        let conflict = |new, old| {
            Schema::check_level(new, level, old, 3)
                .err()
                .map(|it| it.direction)
        };
        assert_eq!(level.versions_compared(), versions, "{name}");
        assert_eq!(conflict(&wide, &narrow), when_widened, "{name}");
        assert_eq!(conflict(&narrow, &wide), when_narrowed, "{name}");
    }
    assert_fails(
        narrow.check_level(Level::default(), &wide, 3),
        "the new schema cannot read version 3: the writer allows a fraction",
    );
}
