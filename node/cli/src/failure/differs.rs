//! Lists the settings that differ when a queue or subscription already exists with other settings.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::Failure;

/// Key of the error detail that lists the differing settings by their JSON names.
pub(crate) const SETTINGS: &str = "settings";

/// Adds to a failure how the existing settings differ from the requested ones.
pub(crate) fn add_differences(mut failure: Failure, requested: Value, existing: Value) -> Failure {
    let requested = flatten_settings(requested);
    let existing = flatten_settings(existing);
    let names: BTreeSet<&String> = requested.keys().chain(existing.keys()).collect();
    let names: Vec<&str> = names
        .into_iter()
        .filter(|name| requested.get(*name) != existing.get(*name))
        .map(String::as_str)
        .collect();
    if names.is_empty() {
        return failure; // the settings were changed concurrently
    }
    let value = |settings: &Map<String, Value>, name: &str| match settings.get(name) {
        None => "unset".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
    };
    let each = names.iter().map(|name| {
        format!(
            "it has {name}={} (you asked for {})",
            value(&existing, name),
            value(&requested, name)
        )
    });
    // Drop the server's list of differing settings. It has only their names, and the list added
    // below has their values too.
    if let (Some((prefix, _)), Some(reason)) =
        (failure.what.split_once(" settings ("), &failure.reason)
    {
        failure.what = format!("{prefix} settings ({reason})");
    }
    failure.append(&each.collect::<Vec<_>>().join("; "));
    let facts = failure
        .details
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    failure.details = facts
        .chain([(SETTINGS.to_owned(), names.join(" "))])
        .collect();
    failure
}

/// Flattens nested settings into dotted names, such as `retain.count`.
fn flatten_settings(settings: Value) -> Map<String, Value> {
    let mut found = Map::new();
    for (name, value) in settings.as_object().into_iter().flatten() {
        match value {
            Value::Object(parts) => {
                found.extend(
                    parts
                        .iter()
                        .map(|(part, value)| (format!("{name}.{part}"), value.clone())),
                );
            }
            value => drop(found.insert(name.clone(), value.clone())),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn queue_exists_error_lists_every_setting_that_differs_from_the_request() {
        let refused = || {
            Failure::new("the queue \"q\" exists with other settings", "").with_reason(
                "QUEUE_EXISTS",
                "queue",
                "q",
            )
        };
        let requested = json!({"order": "total", "lease_ms": 5, "retain": {"count": 1, "bytes": 0}, "same": [1]});
        let existing = json!({"order": "none", "lease_ms": 5, "retain": {"count": 0, "bytes": 0}, "same": [1], "filter": "a"});
        let failure = add_differences(refused(), requested.clone(), existing);
        assert_eq!(
            failure.what,
            "the queue \"q\" exists with other settings; it has filter=a (you asked for unset); \
             it has order=none (you asked for total); it has retain.count=0 (you asked for 1) (QUEUE_EXISTS)"
        );
        assert_eq!(
            failure.details.get(SETTINGS),
            Some("filter order retain.count")
        );
        assert_eq!(failure.details.get("queue"), Some("q"));
        assert_eq!(
            add_differences(refused(), requested.clone(), requested),
            refused()
        );
    }
}
