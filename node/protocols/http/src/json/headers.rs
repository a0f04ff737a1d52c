//! Message headers in JSON, in the same format that the CLI uses.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_machine::limits::{HEADER_BYTES_MAX, OWN_HEADER_BYTES_MAX};
use quorate_machine::message::Header;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::bounded;

const BASE64: &str = "_base64";
/// A loose bound for parsing. The exact limit is checked when the message is published.
pub const HEADERS_PARSED_MAX: usize = 96;

/// Headers by name. Several with one name are an array. Values that are not UTF-8 are in Base64,
/// under the name followed by `_base64`.
#[derive(Clone, Default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(value_type = BTreeMap<String, HeaderValues>))]
pub struct Headers(pub Vec<Header>);

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(untagged)]
pub enum HeaderValues {
    One(String),
    Many(Vec<String>),
}

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let mut by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for Header { name, value } in &self.0 {
            // If the name already ends in the Base64 suffix, encode even a text value. Otherwise a
            // reader would mistake the text for Base64.
            let (name, value) = match std::str::from_utf8(value) {
                Ok(text) if !name.ends_with(BASE64) => (name.clone(), text.to_owned()),
                _ => (format!("{name}{BASE64}"), STANDARD.encode(value)),
            };
            by_name.entry(name).or_default().push(value);
        }
        let values = |mut all: Vec<String>| match all.len() {
            1 => HeaderValues::One(all.remove(0)),
            _ => HeaderValues::Many(all),
        };
        output.collect_map(by_name.into_iter().map(|(name, all)| (name, values(all))))
    }
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let mut headers = Vec::new();
        let mut name_bytes = 0;
        for (name, Values(values)) in bounded::members::<_, _, HEADERS_PARSED_MAX>(input)? {
            for value in values {
                let (name, value) = match name.strip_suffix(BASE64) {
                    Some(plain) => (plain, STANDARD.decode(value).map_err(D::Error::custom)?),
                    None => (&*name, value.into_bytes()),
                };
                if headers.len() == HEADERS_PARSED_MAX {
                    return Err(D::Error::custom("has too many values"));
                }
                // Count the name once per value, since each value is stored with a copy of the
                // name. The exact limit is checked on publish.
                name_bytes += name.len();
                if name_bytes > HEADER_BYTES_MAX + OWN_HEADER_BYTES_MAX {
                    return Err(D::Error::custom(format!(
                        "exceeds {HEADER_BYTES_MAX} bytes including names"
                    )));
                }
                headers.push(Header {
                    name: name.into(),
                    value: Bytes::from(value),
                });
            }
        }
        Ok(Self(headers))
    }
}

/// The values of one header. This type parses the [`HeaderValues`] format by hand, because serde
/// would buffer the input of an untagged enum.
struct Values(Vec<String>);

impl<'de> Deserialize<'de> for Values {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Values {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or an array of strings")
    }

    fn visit_str<E>(self, text: &str) -> Result<Self, E> {
        Ok(Self(vec![text.to_owned()]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, input: A) -> Result<Self, A::Error> {
        bounded::list::<_, _, HEADERS_PARSED_MAX>(SeqAccessDeserializer::new(input)).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_name_counts_towards_the_size_limit_once_per_value() {
        let parse = |values| {
            let json = serde_json::json!({ "n".repeat(HEADER_BYTES_MAX / 2): vec![""; values] });
            serde_json::from_str::<Headers>(&json.to_string()).map(|headers| headers.0.len())
        };
        assert_eq!(parse(2).unwrap(), 2);
        assert!(
            parse(3)
                .unwrap_err()
                .to_string()
                .contains("exceeds 65536 bytes")
        );
    }

    #[test]
    fn any_headers_survive_a_round_trip() {
        let pairs: [(&str, &[u8]); 4] = [
            ("a", b"1"),
            ("a", b"2"),
            ("b", b"\xff"),
            ("c_base64", b"text"),
        ];
        let headers = pairs
            .map(|(name, value)| Header {
                name: name.into(),
                value: value.into(),
            })
            .to_vec();
        let text = serde_json::to_string(&Headers(headers.clone())).unwrap();
        assert_eq!(
            text,
            r#"{"a":["1","2"],"b_base64":"/w==","c_base64_base64":"dGV4dA=="}"#
        );
        assert_eq!(serde_json::from_str::<Headers>(&text).unwrap().0, headers);
    }
}
