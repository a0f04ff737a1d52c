//! The JSON representation of messages. Its keys are a stable interface.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_client::Meta;
use serde_json::{Map, Value};

use crate::units::rfc3339;

/// The suffix of keys whose value is Base64-encoded.
const BASE64: &str = "_base64";

/// Puts `bytes` under `name` if they are UTF-8, else under `name` + `_base64`.
pub(crate) fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.into(), text.into()),
        Err(_) => object.insert(format!("{name}{BASE64}"), STANDARD.encode(bytes).into()),
    };
}

/// The JSON fields of a message that all subcommands print. Each subcommand adds its own.
pub(crate) fn message_to_json(
    position: u64,
    published_at_ms: u64,
    meta: &Meta,
    body: &[u8],
) -> Map<String, Value> {
    let mut object = Map::new();
    object.insert("position".into(), position.into());
    put_key(&mut object, &meta.key);
    put_bytes(&mut object, "body", body);
    let pairs = meta
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), &value[..]));
    object.insert("headers".into(), headers_to_json(pairs));
    object.insert("published_at".into(), rfc3339(published_at_ms).into());
    if !meta.id.is_empty() {
        object.insert("id".into(), meta.id.clone().into());
    }
    if !meta.subject.is_empty() {
        object.insert("subject".into(), meta.subject.clone().into());
    }
    if let Some(ttl) = meta.ttl {
        object.insert("ttl".into(), format!("{}ms", ttl.as_millis()).into());
    }
    if meta.priority > 0 {
        object.insert("priority".into(), meta.priority.into());
    }
    object
}

/// Inserts the message key, or `null` if it is empty.
fn put_key(object: &mut Map<String, Value>, key: &[u8]) {
    if key.is_empty() {
        object.insert("key".into(), Value::Null);
    } else {
        put_bytes(object, "key", key);
    }
}

/// Converts headers to an object, with an array for a repeated name. Values that are not UTF-8 are
/// encoded under `name_base64`. If a name already ends in `_base64`, its values are always encoded,
/// or they would be mistaken for Base64.
pub(crate) fn headers_to_json<'a>(headers: impl Iterator<Item = (&'a str, &'a [u8])>) -> Value {
    let mut object = Map::new();
    for (name, value) in headers {
        let mut one = Map::new();
        match name.ends_with(BASE64) {
            true => drop(one.insert(format!("{name}{BASE64}"), STANDARD.encode(value).into())),
            false => put_bytes(&mut one, name, value),
        }
        for (name, value) in one {
            match object.get_mut(&name) {
                None => drop(object.insert(name, value)),
                Some(Value::Array(values)) => values.push(value),
                Some(first) => *first = Value::Array(vec![first.take(), value]),
            }
        }
    }
    Value::Object(object)
}

/// The inverse of [`put_bytes`]: reads a string, and decodes it if `name` ends in `_base64`.
pub(crate) fn read_bytes(name: &str, value: &Value) -> Result<Bytes, String> {
    let text = value
        .as_str()
        .ok_or_else(|| format!("{name:?} is not a string"))?;
    if !name.ends_with(BASE64) {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    STANDARD
        .decode(text)
        .map(Bytes::from)
        .map_err(|error| format!("{name:?} is not valid Base64: {error}"))
}

/// The inverse of [`headers_to_json`].
pub(crate) fn read_headers(object: &Value) -> Result<Vec<(String, Bytes)>, String> {
    let object = object.as_object().ok_or("\"headers\" is not an object")?;
    let mut headers = Vec::new();
    for (name, value) in object {
        let values = value
            .as_array()
            .map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
        let plain = name.strip_suffix(BASE64).unwrap_or(name);
        for value in values {
            let value =
                read_bytes(name, value).map_err(|problem| format!("in \"headers\", {problem}"))?;
            headers.push((plain.to_owned(), value));
        }
    }
    Ok(headers)
}

/// Formats bytes for display, with control characters masked, truncated to `chars_max`.
pub(crate) fn printable(bytes: &[u8], chars_max: usize) -> String {
    let text = String::from_utf8_lossy(bytes);
    let shown: String = text
        .chars()
        .take(chars_max)
        .map(|c| if c.is_control() { '·' } else { c })
        .collect();
    if text.chars().nth(chars_max).is_some() {
        format!("{shown}…")
    } else {
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_utf8_bytes_are_printed_under_a_base64_json_key() {
        let mut object = Map::new();
        put_bytes(&mut object, "body", "ä".as_bytes());
        put_bytes(&mut object, "other", &[0xff, 0]);
        put_key(&mut object, b"");
        assert_eq!(
            Value::Object(object).to_string(),
            r#"{"body":"ä","key":null,"other_base64":"/wA="}"#
        );
    }

    #[test]
    fn repeated_headers_are_all_kept() {
        let given: [(&str, &[u8]); 5] = [
            ("a", b"1"),
            ("b", b"2"),
            ("a", b"3"),
            ("a", &[0xff]),
            ("a", b"4"),
        ];
        assert_eq!(
            headers_to_json(given.into_iter()).to_string(),
            r#"{"a":["1","3","4"],"a_base64":"/w==","b":"2"}"#
        );
    }

    #[test]
    fn headers_round_trip_through_json() {
        let given: [(&str, &[u8]); 6] = [
            ("a", b"1"),
            ("a", b"2"),
            ("a", &[0xff]),
            ("b_base64", b"/w=="),
            ("b_base64", &[0]),
            ("c", b""),
        ];
        let written = headers_to_json(given.into_iter());
        let read = read_headers(&written).unwrap();
        let read: Vec<(&str, &[u8])> = read
            .iter()
            .map(|(name, value)| (name.as_str(), &value[..]))
            .collect();
        assert_eq!(read, given);
        for wrong in [
            r#"7"#,
            r#"{"a":7}"#,
            r#"{"a":["x",null]}"#,
            r#"{"a_base64":"x"}"#,
        ] {
            assert!(
                read_headers(&serde_json::from_str(wrong).unwrap()).is_err(),
                "{wrong}"
            );
        }
    }

    #[test]
    fn tables_show_no_control_characters() {
        assert_eq!(printable(b"a\x1b[31mb\n", 20), "a·[31mb·");
        assert_eq!(printable(b"abcdef", 3), "abc…");
    }
}
