//! Gives a queue a schema.

use serde_json::Value;

use super::Queues;
use crate::error::Error;
use crate::schemas::{Schema, Schemas};
use crate::settings::QueueSpec;

const COMBINATORS: [&str; 6] = ["$ref", "allOf", "anyOf", "oneOf", "then", "else"];

impl Queues {
    /// Registers a schema as a version of the subject `NAME-value`, where `NAME` is the queue's
    /// name. The queue then refuses bodies that do not match the schema. Returns the schema's id.
    ///
    /// Safe to call at every startup: an older version of the schema never replaces a newer one on
    /// the queue.
    ///
    /// # Errors
    /// As for [`Schemas::register`] and [`Queues::modify`].
    pub async fn enforce_schema(&self, name: &str, schema: &Schema) -> Result<u64, Error> {
        // Check that the queue exists first, so that a mistyped name registers no schema.
        self.partitions(name).await?;
        let schemas = Schemas::new(self.calls.unbound());
        let subject = format!("{name}-value");
        let own = schemas.register(&subject, schema).await?;
        let (latest, _) = schemas.get(&subject, None).await?;
        let id = u64::from(own.id);
        let set = |spec: QueueSpec| match spec.schema_id {
            Some(current) if own != latest || current == id => Ok(spec),
            _ => Ok(spec.schema_id(id)),
        };
        self.modify(name, set).await?;
        Ok(id)
    }
}

/// Forbids unknown fields in each object of a JSON Schema, unless the object has its own rule for
/// them. Adding an optional field is a compatible change only if unknown fields were forbidden.
pub(crate) fn close_objects(schema: Value) -> Value {
    let mut closed = schema.clone();
    forbid_unknown_fields(&mut closed).map_or(schema, |()| closed)
}

/// Forbids unknown fields throughout a JSON Schema. Returns `None` if several subschemas describe
/// one object. Each subschema would then forbid the fields of the others.
fn forbid_unknown_fields(schema: &mut Value) -> Option<()> {
    let Value::Object(keywords) = schema else {
        return Some(());
    };
    let has_fields = keywords.contains_key("properties");
    let parts = COMBINATORS.iter().filter(|it| keywords.contains_key(**it));
    let all_of = keywords.get("allOf").and_then(Value::as_array);
    if usize::from(has_fields) + parts.count() > 1 || all_of.is_some_and(|it| it.len() > 1) {
        return None;
    }
    if has_fields && !keywords.contains_key("unevaluatedProperties") {
        (keywords.entry("additionalProperties")).or_insert(false.into());
    }
    keywords
        .iter_mut()
        .try_for_each(|(keyword, value)| match (keyword.as_str(), value) {
            ("properties" | "$defs" | "definitions", Value::Object(all)) => {
                all.values_mut().try_for_each(forbid_unknown_fields)
            }
            ("allOf" | "anyOf" | "oneOf" | "prefixItems" | "items", Value::Array(all)) => {
                all.iter_mut().try_for_each(forbid_unknown_fields)
            }
            ("items" | "additionalProperties", one) => forbid_unknown_fields(one),
            _ => Some(()),
        })
}

#[test]
fn objects_are_closed_unless_they_are_combined() {
    use serde_json::json;
    let open = json!({ "properties": { "properties": { "default": { "properties": {} } } } });
    let mut closed = open.clone();
    closed["additionalProperties"] = false.into();
    let around = |one: &Value| json!({ "$defs": { "a": one }, "anyOf": [{ "items": one }] });
    assert_eq!(close_objects(around(&open)), around(&closed));
    for kept in [
        json!({ "properties": {}, "additionalProperties": true }),
        json!({ "properties": {}, "oneOf": [open] }),
        json!({ "$defs": { "a": open }, "allOf": [{ "$ref": "#/$defs/a" }, open] }),
    ] {
        assert_eq!(close_objects(kept.clone()), kept);
    }
}
