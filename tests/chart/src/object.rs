//! Accessors for rendered Kubernetes objects.

use std::collections::BTreeMap;

use serde_json::Value;

/// An object as Kubernetes would read it.
#[derive(Debug, Clone, PartialEq)]
pub struct Object(pub Value);

impl Object {
    /// Parses the objects in a multi-document YAML text.
    ///
    /// # Errors
    /// The text is not valid YAML.
    pub fn read_all(text: &str) -> Result<Vec<Object>, String> {
        let all: Vec<Value> =
            serde_saphyr::from_multiple(text).map_err(|e| format!("{e}\n{text}"))?;
        Ok(all
            .into_iter()
            .filter(|value| !value.is_null())
            .map(Object)
            .collect())
    }

    /// The object's kind, such as `StatefulSet`.
    pub fn kind(&self) -> &str {
        self.text("/kind")
    }

    /// The object's name.
    pub fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    /// The value at a JSON pointer such as `/spec/template`, or null.
    pub fn at(&self, pointer: &str) -> &Value {
        self.0.pointer(pointer).unwrap_or(&Value::Null)
    }

    /// The string at a JSON pointer.
    #[track_caller]
    pub fn text(&self, pointer: &str) -> &str {
        self.at(pointer)
            .as_str()
            .unwrap_or_else(|| panic!("no text at {pointer}: {}", self.0))
    }

    /// The integer at a JSON pointer.
    #[track_caller]
    pub fn number(&self, pointer: &str) -> i64 {
        self.at(pointer)
            .as_i64()
            .unwrap_or_else(|| panic!("no number at {pointer}: {}", self.0))
    }

    /// The array at a JSON pointer, or an empty one.
    pub fn list(&self, pointer: &str) -> &[Value] {
        self.at(pointer).as_array().map_or(&[], Vec::as_slice)
    }

    /// The map of strings at a JSON pointer, such as labels.
    pub fn texts(&self, pointer: &str) -> BTreeMap<String, String> {
        let pairs = self.at(pointer).as_object().into_iter().flatten();
        pairs
            .map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned()))
            .collect()
    }

    /// The object itself if it is a pod, or else its pod template, if any.
    pub fn pod(&self) -> Option<Object> {
        match self.kind() {
            "Pod" => Some(self.clone()),
            "StatefulSet" | "Deployment" | "Job" => Some(Object(self.at("/spec/template").clone())),
            _ => None,
        }
    }
}

/// The object of this kind and name.
#[track_caller]
pub fn find<'a>(objects: &'a [Object], kind: &str, name: &str) -> &'a Object {
    let found = objects
        .iter()
        .find(|object| object.kind() == kind && object.name() == name);
    found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
}

/// The only object of this kind.
#[track_caller]
pub fn only<'a>(objects: &'a [Object], kind: &str) -> &'a Object {
    let found: Vec<&Object> = objects
        .iter()
        .filter(|object| object.kind() == kind)
        .collect();
    assert_eq!(found.len(), 1, "one {kind}");
    found[0]
}
