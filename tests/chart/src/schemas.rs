//! Validates objects against the Kubernetes schemas, rejecting unknown fields.
//!
//! Only the subset of JSON Schema that they use is implemented. Any other keyword fails the test.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::Object;
use crate::tools::{Tools, root};

/// Schema keywords that impose no constraint.
const IGNORED_KEYWORDS: [&str; 6] = [
    "$comment",
    "$defs",
    "$id",
    "$schema",
    "description",
    "format",
];

/// The schemas of one Kubernetes version, and those of third-party custom resources.
#[derive(Debug)]
pub struct Schemas {
    dir: PathBuf,
    definitions: Value,
    loaded: HashMap<String, Value>,
}

impl Schemas {
    /// Loads the schemas of a version such as `1.33`.
    pub fn of(tools: &Tools, version: &str) -> Self {
        let dir = tools.schemas.join(format!("v{version}.0-local-strict"));
        Self {
            definitions: read(&dir.join("_definitions.json")),
            dir,
            loaded: HashMap::new(),
        }
    }

    /// Validates an object. Each error has a path and a reason.
    pub fn errors(&mut self, object: &Object) -> Vec<String> {
        let kind = object.kind().to_lowercase();
        let api = object.text("/apiVersion");
        let path = match api.split_once('/') {
            Some((group, _)) if ["cert-manager.io", "monitoring.coreos.com"].contains(&group) => {
                root().join(format!("tests/chart/schemas/{kind}.json"))
            }
            Some((group, version)) => {
                let group = group.split('.').next().unwrap_or_default();
                self.dir.join(format!("{kind}-{group}-{version}.json"))
            }
            None => self.dir.join(format!("{kind}-{api}.json")),
        };
        let key = path.display().to_string();
        let schema = self.loaded.entry(key).or_insert_with(|| read(&path));
        let mut errors = Vec::new();
        let check = Check {
            own: schema,
            shared: &self.definitions,
        };
        check.validate_value(schema, &object.0, "", &mut errors);
        errors
    }
}

fn read(path: &Path) -> Value {
    let text =
        fs::read_to_string(path).unwrap_or_else(|e| panic!("no schema {}: {e}", path.display()));
    serde_json::from_str(&text).expect("JSON")
}

struct Check<'a> {
    own: &'a Value,
    shared: &'a Value,
}

impl Check<'_> {
    fn validate_value(&self, schema: &Value, value: &Value, at: &str, errors: &mut Vec<String>) {
        let schema = schema.as_object().expect("a schema");
        for (word, wanted) in schema {
            match word.as_str() {
                "$ref" => self.validate_value(self.definition(wanted), value, at, errors),
                "type" if !is_of_type(wanted, value) => {
                    errors.push(format!("{at}: {value} is not of type {wanted}"));
                }
                "enum" if !wanted.as_array().is_some_and(|all| all.contains(value)) => {
                    errors.push(format!("{at}: {value} is none of {wanted}"));
                }
                "const" if wanted != value => errors.push(format!("{at}: {value} is not {wanted}")),
                "required" => {
                    let names = wanted
                        .as_array()
                        .into_iter()
                        .flatten()
                        .filter_map(Value::as_str);
                    let missing = names.filter(|name| value.get(name).is_none());
                    errors.extend(missing.map(|name| format!("{at}: {name} is missing")));
                }
                "anyOf" | "oneOf" => self.validate_any_of(wanted, value, at, errors),
                "items" => {
                    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
                        self.validate_value(wanted, item, &format!("{at}/{index}"), errors);
                    }
                }
                "type" | "enum" | "const" | "properties" | "additionalProperties" => {}
                word if IGNORED_KEYWORDS.contains(&word) || word.starts_with("x-kubernetes-") => {}
                other => panic!("{at}: the schema says {other}, which the test does not know"),
            }
        }
        self.validate_fields(schema, value, at, errors);
    }

    fn validate_fields(
        &self,
        schema: &serde_json::Map<String, Value>,
        value: &Value,
        at: &str,
        errors: &mut Vec<String>,
    ) {
        let known = schema.get("properties");
        let others = schema.get("additionalProperties");
        for (name, field) in value.as_object().into_iter().flatten() {
            let at = format!("{at}/{name}");
            match (known.and_then(|known| known.get(name)), others) {
                (Some(known), _) => self.validate_value(known, field, &at, errors),
                (None, Some(Value::Bool(false))) => {
                    errors.push(format!("{at}: there is no such field"))
                }
                (None, Some(others @ Value::Object(_))) => {
                    self.validate_value(others, field, &at, errors)
                }
                (None, _) => {}
            }
        }
    }

    fn validate_any_of(&self, schemas: &Value, value: &Value, at: &str, errors: &mut Vec<String>) {
        let tried = schemas.as_array().expect("schemas").iter().map(|schema| {
            let mut errors = Vec::new();
            self.validate_value(schema, value, at, &mut errors);
            errors
        });
        let tried: Vec<Vec<String>> = tried.collect();
        if !tried.iter().any(Vec::is_empty) {
            errors.extend(tried.into_iter().flatten());
        }
    }

    fn definition(&self, reference: &Value) -> &Value {
        let (file, pointer) = reference
            .as_str()
            .and_then(|text| text.split_once('#'))
            .expect("a reference");
        let found = if file.is_empty() {
            self.own
        } else {
            self.shared
        }
        .pointer(pointer);
        // Definitions in the shared file refer to each other without a file name.
        found
            .or_else(|| self.shared.pointer(pointer))
            .unwrap_or_else(|| panic!("no definition {reference}"))
    }
}

fn is_of_type(wanted: &Value, value: &Value) -> bool {
    let is = |name: &str| match name {
        "null" => value.is_null(),
        "string" => value.is_string(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("the schema has a type {other}"),
    };
    match wanted {
        Value::Array(names) => names.iter().filter_map(Value::as_str).any(is),
        name => is(name.as_str().expect("a type")),
    }
}
