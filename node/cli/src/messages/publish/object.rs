//! Parses a message from a JSON line, so that the output of `quorate receive -o json` can be
//! published again.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Message, Meta};
use quorate_terms::limits::BODY_BYTES_MAX;
use serde_json::{Map, Value};

use crate::output::json::{read_bytes, read_headers};
use crate::units::{duration, parse_lifetime, parse_time};

/// Fields of the JSON output that describe a stored message's position or state. They are ignored
/// when publishing.
const IGNORED_FIELDS: [&str; 13] = [
    "partition",
    "position",
    "published_at",
    "attempt",
    "token",
    "missing",
    "state",
    "consumer",
    "failures",
    "due_at",
    "with_key",
    "from_partition",
    "queue",
];
/// The valid fields, for error messages.
const FIELDS: &str =
    "body or body_base64, key or key_base64, id, headers, subject, delay or at, ttl and priority";

/// Parses a message from a JSON line. `given` supplies defaults for omitted fields, and its headers
/// are combined with the line's. The caller puts a prefix such as "line 7: " before the error.
pub(super) fn parse_message(line: &[u8], given: Meta) -> Result<Message<Bytes>, String> {
    let object: Map<String, Value> = serde_json::from_slice(line).map_err(|error| {
        let problem = error.to_string(); // ends in "at line 1", which would mislead
        format!(
            "not a JSON object: {}",
            problem.split(" at line ").next().unwrap_or_default()
        )
    })?;
    let mut meta = given;
    let mut body = None;
    let is_timed = ["delay", "at"]
        .iter()
        .any(|name| object.get(*name).is_some_and(|value| !value.is_null()));
    if is_timed {
        meta.delay = None;
        meta.deliver_at = None;
    }
    for (name, value) in &object {
        let text = || {
            value
                .as_str()
                .ok_or_else(|| format!("{name:?} is not a string"))
        };
        let span = || duration(text()?).map_err(|problem| format!("{name:?}: {problem}"));
        match name.as_str() {
            name if IGNORED_FIELDS.contains(&name) => {}
            // Null counts as omitted: a message without a key is printed with a null key.
            "key" | "id" | "subject" | "headers" | "delay" | "at" | "ttl" | "priority"
                if value.is_null() => {}
            "body" | "body_base64" if body.is_some() => {
                return Err("the object has two bodies".into());
            }
            "body" | "body_base64" => body = Some(read_bytes(name, value)?),
            "key" | "key_base64" => meta.key = read_bytes(name, value)?,
            "id" => meta.id = text()?.into(),
            "subject" => meta.subject = text()?.into(),
            "headers" => meta.headers.extend(read_headers(value)?),
            "delay" => meta.delay = Some(span()?).filter(|delay| *delay > Duration::ZERO),
            "at" => {
                meta.deliver_at =
                    Some(parse_time(text()?).map_err(|problem| format!("{name:?}: {problem}"))?)
            }
            "ttl" => {
                meta.ttl = Some(
                    parse_lifetime(text()?).map_err(|problem| format!("{name:?}: {problem}"))?,
                )
            }
            "priority" => {
                let priority = value
                    .as_u64()
                    .and_then(|priority| u8::try_from(priority).ok());
                meta.priority = priority
                    .filter(|priority| *priority <= 127)
                    .ok_or("\"priority\" must be 0 to 127")?;
            }
            _ => {
                return Err(format!(
                    "{name:?} is not a message field; valid fields are {FIELDS}"
                ));
            }
        }
    }
    if meta.delay.is_some() && meta.deliver_at.is_some() {
        return Err("the object has both \"delay\" and \"at\"".into());
    }
    match body {
        None => Err("the object has neither \"body\" nor \"body_base64\"".into()),
        Some(body) if body.len() > BODY_BYTES_MAX => {
            Err("the body exceeds the maximum size of 16 MiB".into())
        }
        Some(value) => Ok(Message { value, meta }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    fn parse_line(line: &str) -> Result<Message<Bytes>, String> {
        parse_message(line.as_bytes(), Meta::default())
    }

    #[test]
    fn printed_json_parses_back_to_the_same_message() {
        let meta = Meta {
            id: "i".into(),
            key: Bytes::from_static(&[0xff]),
            subject: "a.b".into(),
            headers: vec![("h".into(), "1".into()), ("h".into(), "2".into())],
            priority: 9,
            ..Meta::default()
        };
        for body in ["ä".as_bytes(), &[0xff, 0xfe], b""] {
            let mut printed =
                crate::output::json::message_to_json(7, 1_700_000_000_000, &meta, body);
            printed.insert("token".into(), 3.into());
            let published = parse_line(&Value::Object(printed).to_string()).unwrap();
            assert_eq!(
                published,
                Message {
                    value: Bytes::copy_from_slice(body),
                    meta: meta.clone()
                }
            );
        }
    }

    #[test]
    fn json_line_fields_override_cli_options() {
        let given = Meta {
            key: "k".into(),
            headers: vec![("a".into(), "1".into())],
            delay: Some(Duration::from_secs(1)),
            ttl: Some(Duration::from_secs(9)),
            ..Meta::default()
        };
        let plain =
            parse_message(br#"{"body":"x","key":null,"delay":null}"#, given.clone()).unwrap();
        assert_eq!(plain.meta, given);
        let line = br#"{"body":"x","key":"own","headers":{"b":"2"},"at":"1970-01-01T00:00:07Z","ttl":"5s"}"#;
        let own = parse_message(line, given).unwrap().meta;
        assert_eq!(
            (&own.key[..], own.headers.len(), own.delay),
            (&b"own"[..], 2, None)
        );
        assert_eq!(own.deliver_at, Some(UNIX_EPOCH + Duration::from_secs(7)));
        assert_eq!(own.ttl, Some(Duration::from_secs(5)));
    }

    #[test]
    fn invalid_message_json_is_reported() {
        for (line, told) in [
            ("", "not a JSON object"),
            ("7", "not a JSON object"),
            ("{\"body\":", "not a JSON object"),
            ("{}", "neither"),
            (r#"{"body":null}"#, "\"body\" is not a string"),
            (r#"{"body":{"id":1}}"#, "\"body\" is not a string"),
            (r#"{"body":"a","body_base64":"AA=="}"#, "two bodies"),
            (r#"{"body_base64":"?"}"#, "not valid Base64"),
            (
                r#"{"body":"a","colour":"red"}"#,
                "\"colour\" is not a message field",
            ),
            (r#"{"body":"a","key":7}"#, "\"key\" is not a string"),
            (r#"{"body":"a","delay":"soon"}"#, "a number with a unit"),
            (
                r#"{"body":"a","delay":"1s","at":"2026-12-24T18:00:00Z"}"#,
                "both",
            ),
            (r#"{"body":"a","priority":128}"#, "0 to 127"),
            (r#"{"body":"a","headers":["a"]}"#, "not an object"),
        ] {
            let problem = parse_line(line).unwrap_err();
            assert!(
                problem.contains(told) && !problem.contains(" at line "),
                "{line}: {problem}"
            );
        }
    }
}
