//! Reads the JSON documents of a schema and its imports. A `$ref` resolves only to these documents.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};

use referencing::{Draft, Registry, Retrieve, Uri};
use serde_json::Value;

use crate::InvalidSchema;
use crate::text::{Import, parse_json};

/// The base URI of a schema without an `$id`. `jsonschema` has a default of its own, but does not
/// follow relative references from that default.
pub(super) const ROOT_URI: &str = "schema://registry/";
/// The maximum total length of the keys and ids on one path through a schema. `jsonschema` stores
/// that path with every keyword, so a long one multiplies memory use.
const LOCATION_BYTES_MAX: usize = 2048;
/// The maximum number of URIs that may resolve to one referenced schema. The limit exists because
/// each URI gets its own copy of that schema.
const COPIES_MAX: usize = 4;
/// The drafts to try, in order, for a schema without `$schema`. Pydantic omits `$schema` and means
/// draft 2020-12, while Confluent assumes draft 7.
const DEFAULT_DRAFTS: [&str; 3] = [
    "https://json-schema.org/draft/2020-12/schema",
    "http://json-schema.org/draft-07/schema#",
    "http://json-schema.org/draft-04/schema#",
];

const MODERN_KEYWORDS: [&str; 7] = [
    "dependentRequired",
    "dependentSchemas",
    "maxContains",
    "minContains",
    "prefixItems",
    "unevaluatedItems",
    "unevaluatedProperties",
];

/// Parses and checks a JSON Schema. Returns its canonical text, and the document with an explicit
/// `$schema`.
pub(super) fn read(text: &str) -> Result<(String, Value), InvalidSchema> {
    let mut document = parse_json(text)?;
    check_path_lengths(&document, 0)?;
    let canonical = document.to_string();
    if !document.is_object() || document.get("$schema").is_some() {
        check_against_draft(&document)?;
        return Ok((canonical, document));
    }
    // Try only the newest draft if the schema uses one of `MODERN_KEYWORDS`. An older draft would
    // ignore such a keyword, even if it is malformed.
    let is_modern = (MODERN_KEYWORDS.iter()).any(|it| canonical.contains(&format!("\"{it}\":")));
    let drafts = if is_modern { 1 } else { DEFAULT_DRAFTS.len() };
    let mut first_failure = None;
    for draft in DEFAULT_DRAFTS.into_iter().take(drafts) {
        document["$schema"] = draft.into();
        match check_against_draft(&document) {
            Ok(()) => return Ok((canonical, document)),
            Err(failure) => drop(first_failure.get_or_insert(failure)),
        }
    }
    Err(first_failure.expect("there is a default draft"))
}

fn check_against_draft(document: &Value) -> Result<(), InvalidSchema> {
    if Draft::default().detect(document) == Draft::Unknown {
        return Err(InvalidSchema::new(format!(
            "`$schema` must name a draft from 4 to 2020-12, not {}",
            document["$schema"]
        )));
    }
    check_subschema(document, Draft::default().detect(document))
}

pub(super) fn check_subschema(schema: &Value, draft: Draft) -> Result<(), InvalidSchema> {
    let checked = match draft {
        Draft::Draft4 => jsonschema::draft4::meta::validate(schema),
        Draft::Draft6 => jsonschema::draft6::meta::validate(schema),
        Draft::Draft7 => jsonschema::draft7::meta::validate(schema),
        Draft::Draft201909 => jsonschema::draft201909::meta::validate(schema),
        _ => jsonschema::draft202012::meta::validate(schema),
    };
    checked.map_err(|error| match error.instance_path().as_str() {
        "" => InvalidSchema::new(error),
        path => InvalidSchema::new(format!("{path}: {error}")),
    })
}

fn check_path_lengths(value: &Value, bytes: usize) -> Result<(), InvalidSchema> {
    if bytes > LOCATION_BYTES_MAX {
        return Err(InvalidSchema::new(format!(
            "the keys and ids on a path through the schema may have {LOCATION_BYTES_MAX} bytes"
        )));
    }
    match value {
        Value::Array(items) => items
            .iter()
            .try_for_each(|it| check_path_lengths(it, bytes)),
        Value::Object(members) => {
            let ids = ["$id", "id", "$ref"].map(|key| members.get(key)?.as_str().map(str::len));
            let bytes = bytes + ids.iter().flatten().sum::<usize>();
            members
                .iter()
                .try_for_each(|(key, it)| check_path_lengths(it, bytes + key.len()))
        }
        _ => Ok(()),
    }
}

/// Builds the registry in which `$ref` is resolved, from the root schema and its imports.
pub(super) fn build_registry<'a>(
    root: &'a Value,
    imports: &[Import<'_>],
) -> Result<Registry<'a>, InvalidSchema> {
    let mut documents = Vec::new();
    for Import { name, text } in imports {
        documents.push(Document {
            name: name.trim_end_matches('#').to_owned(),
            copies: AtomicUsize::new(0),
            value: read(text).map_err(|error| error.in_reference(name))?.1,
        });
    }
    Registry::new()
        .retriever(References(documents))
        .add(ROOT_URI, root)
        .and_then(|registry| registry.prepare())
        .map_err(InvalidSchema::new)
}

struct Document {
    name: String,
    value: Value,
    copies: AtomicUsize,
}

struct References(Vec<Document>);

impl Document {
    /// Whether `uri` equals this document's `$id`, or ends in the document's name. Matching the end
    /// is enough, because a relative name gets its prefix from the `$id` of the referring document.
    fn matches_uri(&self, uri: &str) -> bool {
        let name = self.name.rsplit("./").next().unwrap_or_default();
        let base = uri.strip_suffix(name.trim_start_matches('/'));
        base.is_some_and(|base| base.is_empty() || base.ends_with('/'))
            || self.value.get("$id").is_some_and(|id| id == uri)
    }
}

impl Retrieve for References {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let document = (self.0.iter())
            .filter(|document| document.matches_uri(uri.as_str()))
            .max_by_key(|document| document.name.len())
            .ok_or("register that schema, and name it as a reference")?;
        if document.copies.fetch_add(1, Ordering::Relaxed) >= COPIES_MAX {
            return Err("one reference is used under too many URIs".into());
        }
        Ok(document.value.clone())
    }
}
