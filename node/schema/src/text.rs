//! Cleans a schema's text and checks its size, before it is parsed.

use serde_json::Value;

use crate::limits::{
    DEPTH_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, SCHEMA_TOTAL_BYTES_MAX, SCHEMA_VALUES_MAX,
};
use crate::{InvalidSchema, Reference};

/// A referenced schema whose text has passed through [clean].
pub(crate) struct Import<'a> {
    pub(crate) name: &'a str,
    pub(crate) text: String,
}

/// Removes what editors add to a file: a byte order mark and carriage returns.
pub(crate) fn clean(text: &str) -> Result<String, InvalidSchema> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(InvalidSchema::new(format!(
            "the schema has {} bytes, and the limit is {SCHEMA_BYTES_MAX}",
            text.len()
        )));
    }
    if text.trim().is_empty() {
        return Err(InvalidSchema::new("the schema is empty"));
    }
    Ok(text.replace('\r', "\n"))
}

/// Checks the number and size of the references, and drops repeated ones.
pub(crate) fn check_references<'a>(
    text: &str,
    references: &[Reference<'a>],
) -> Result<Vec<Import<'a>>, InvalidSchema> {
    let mut imports: Vec<Import<'a>> = Vec::new();
    let mut bytes = text.len();
    for Reference { name, text } in references {
        let text = clean(text).map_err(|error| error.in_reference(name))?;
        match imports.iter().find(|import| import.name == *name) {
            Some(earlier) if earlier.text == text => continue,
            Some(_) => {
                return Err(InvalidSchema::new(format!(
                    "two different references have the name {name:?}"
                )));
            }
            None => bytes += text.len(),
        }
        if imports.len() == REFERENCES_MAX || bytes > SCHEMA_TOTAL_BYTES_MAX {
            return Err(InvalidSchema::new(format!(
                "a schema may have {REFERENCES_MAX} references, and {SCHEMA_TOTAL_BYTES_MAX} bytes \
                 with them"
            )));
        }
        imports.push(Import { name, text });
    }
    Ok(imports)
}

/// Parses a schema that is written in JSON.
pub(crate) fn parse_json(text: &str) -> Result<Value, InvalidSchema> {
    let extent = JsonExtent::of(text.as_bytes());
    if extent.depth > DEPTH_MAX || extent.values > SCHEMA_VALUES_MAX {
        return Err(InvalidSchema::new(format!(
            "a schema may have {SCHEMA_VALUES_MAX} JSON values, nested {DEPTH_MAX} deep"
        )));
    }
    serde_json::from_str(text)
        .map_err(|error| InvalidSchema::new(format!("the schema is not JSON: {error}")))
}

/// The value count and nesting depth of a JSON text, measured without allocating. The text need not
/// be valid.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct JsonExtent {
    /// The number of values. An empty object or array counts twice.
    pub(crate) values: usize,
    pub(crate) depth: usize,
    /// The longest run of digits in a number.
    pub(crate) digits: usize,
}

impl JsonExtent {
    pub(crate) fn of(text: &[u8]) -> Self {
        let mut extent = Self {
            values: 1,
            ..Self::default()
        };
        let mut digits = 0;
        let mut depth = 0_usize;
        let mut is_in_string = false;
        let mut bytes = text.iter();
        while let Some(byte) = bytes.next() {
            let is_digit = !is_in_string && byte.is_ascii_digit();
            digits = if is_digit { digits + 1 } else { 0 };
            extent.digits = extent.digits.max(digits);
            match byte {
                b'"' => is_in_string = !is_in_string,
                b'\\' if is_in_string => drop(bytes.next()),
                _ if is_in_string => {}
                b',' => extent.values += 1,
                b'{' | b'[' => {
                    depth += 1;
                    extent.depth = extent.depth.max(depth);
                    extent.values += 1;
                }
                b'}' | b']' => depth = depth.saturating_sub(1),
                _ => {}
            }
        }
        extent
    }
}

#[test]
fn extent_ignores_brackets_and_commas_in_strings() {
    let extent = JsonExtent::of(br#"{"a\"[,": [1, "]]\\", [2]], "b": 3}"#);
    let expected = JsonExtent {
        values: 7,
        depth: 3,
        digits: 1,
    };
    assert_eq!(extent, expected);
}
