//! Schemas as the registry's clients send and receive them.

use quorate_service::schemas::{Format, Reference, Source};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Error, Params, Result};
use crate::extract::Caller;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewSchema {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<NewReference>>,
    rule_set: Option<Value>,
    metadata: Option<Value>,
    /// The requested schema id. Clients send 0 or -1 for none.
    id: Option<i32>,
    version: Option<i32>,
}

#[derive(Deserialize)]
struct NewReference {
    name: String,
    subject: String,
    /// The referenced version; -1 means the latest.
    version: i32,
}

impl NewSchema {
    pub(super) fn id(&self) -> Option<u32> {
        positive(self.id?)
    }

    pub(super) fn version(&self) -> Option<u32> {
        positive(self.version?)
    }

    pub(super) fn into_source(self) -> Result<Source> {
        // Rules can encrypt fields, so they must not be dropped silently.
        if self.rule_set.iter().chain(&self.metadata).any(has_content) {
            return Err(Error::new(
                42201,
                "rule sets and metadata are not supported",
            ));
        }
        let format = self
            .schema_type
            .as_deref()
            .map_or(Some(Format::Avro), Format::from_name);
        let references = self.references.into_iter().flatten().map(|it| Reference {
            name: it.name,
            subject: it.subject,
            version: positive(it.version).unwrap_or(0),
        });
        Ok(Source {
            format: format
                .ok_or_else(|| Error::new(42201, "schemaType must be AVRO, PROTOBUF or JSON"))?,
            text: self
                .schema
                .ok_or_else(|| Error::new(42201, "the field \"schema\" is missing"))?,
            references: references.collect(),
        })
    }
}

fn positive(number: i32) -> Option<u32> {
    u32::try_from(number).ok().filter(|it| *it > 0)
}

fn has_content(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(has_content),
        _ => true,
    }
}

/// A schema's text, in the form that the request asks for.
pub(super) async fn text(
    caller: &Caller,
    params: &Params,
    id: u32,
    source: &Source,
) -> Result<String> {
    let wants_descriptor = params.option("format").is_some_and(|it| it == "serialized");
    let descriptor = match wants_descriptor && source.format == Format::Protobuf {
        true => {
            caller
                .service()
                .schema_descriptor(&caller.context, id)
                .await?
        }
        false => None,
    };
    Ok(descriptor.unwrap_or_else(|| source.text.clone()))
}

/// Converts a schema to a JSON object. It omits the Avro type and empty references, since old
/// clients do not know those fields.
pub(super) async fn object(
    caller: &Caller,
    params: &Params,
    id: u32,
    source: &Source,
) -> Result<Value> {
    let mut object = json!({ "schema": text(caller, params, id, source).await? });
    if source.format != Format::Avro {
        object["schemaType"] = source.format.name().into();
    }
    if !source.references.is_empty() {
        let reference = |it: &Reference| json!({ "name": it.name, "subject": it.subject, "version": it.version });
        object["references"] = source.references.iter().map(reference).collect();
    }
    Ok(object)
}
