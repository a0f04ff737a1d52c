//! Rewrites a schema's JSON, so that equivalent spellings become equal.
//!
//! Avro's own canonical form is of no use for this, because it drops defaults and logical types.

use serde_json::{Map, Value};

use crate::InvalidSchema;

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];
/// The maximum length of a full name. Every name is expanded to include its namespace, so a long
/// namespace would multiply the schema's size.
const NAME_BYTES_MAX: usize = 256;

/// Replaces all names with full names, and `{"type": T}` with `T`. Leaves malformed parts for the
/// parser to report.
pub(super) fn normalize(schema: &mut Value, namespace: &str) -> Result<(), InvalidSchema> {
    match schema {
        Value::String(name) if !PRIMITIVES.contains(&name.as_str()) => {
            *name = full_name(name, namespace)?;
        }
        Value::Array(branches) => {
            for branch in branches {
                normalize(branch, namespace)?;
            }
        }
        Value::Object(object) => {
            normalize_object(object, namespace)?;
            if object.len() == 1
                && let Some(inner) = object.get_mut("type")
                && !inner.as_str().is_some_and(is_complex)
            {
                *schema = inner.take();
            }
        }
        _ => {}
    }
    Ok(())
}

fn is_complex(kind: &str) -> bool {
    matches!(kind, "record" | "enum" | "fixed" | "array" | "map")
}

fn normalize_object(object: &mut Map<String, Value>, namespace: &str) -> Result<(), InvalidSchema> {
    let inner = match object.get("type").and_then(Value::as_str) {
        Some("record" | "enum" | "fixed") => return normalize_named(object, namespace),
        Some("array") => "items",
        Some("map") => "values",
        _ => "type",
    };
    object
        .get_mut(inner)
        .map_or(Ok(()), |inner| normalize(inner, namespace))
}

fn normalize_named(object: &mut Map<String, Value>, enclosing: &str) -> Result<(), InvalidSchema> {
    let given = object.remove("namespace");
    let namespace = match &given {
        Some(Value::String(namespace)) => namespace,
        None | Some(Value::Null) => enclosing,
        Some(_) => return Err(InvalidSchema::new("a `namespace` must be a string")),
    };
    let Some(Value::String(name)) = object.get("name") else {
        return Err(InvalidSchema::new(
            "a record, enum or fixed type needs a `name`",
        ));
    };
    let full = full_name(name, namespace)?;
    let namespace = full.rsplit_once('.').map_or("", |(namespace, _)| namespace);
    for alias in elements_mut(object, "aliases") {
        if let Value::String(alias) = alias {
            *alias = full_name(alias, namespace)?;
        }
    }
    for field in elements_mut(object, "fields") {
        if let Some(of) = field.get_mut("type") {
            normalize(of, namespace)?;
        }
    }
    object.insert("name".into(), full.into());
    Ok(())
}

pub(super) fn elements_mut<'a>(
    object: &'a mut Map<String, Value>,
    key: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object
        .get_mut(key)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// Qualifies `name` with its namespace. A name without a namespace gets a leading dot, so that it
/// does not inherit the namespace of an enclosing type.
fn full_name(name: &str, namespace: &str) -> Result<String, InvalidSchema> {
    let full = match name.contains('.') {
        true => name.to_owned(),
        false => format!("{namespace}.{name}"),
    };
    if full.len() > NAME_BYTES_MAX {
        return Err(InvalidSchema::new(format!(
            "a name with its namespace may have {NAME_BYTES_MAX} bytes: {full}"
        )));
    }
    Ok(full)
}
