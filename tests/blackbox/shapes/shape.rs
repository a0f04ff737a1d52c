//! Checks a JSON object against its expected keys and types.

use std::collections::BTreeMap;

use serde_json::Value;

// Nested objects, which types refer to as `@name`.
const FORWARD: &str = "exhausted?:text parked?:text expired?:text dropped?:text";
const RETAIN: &str = "until_done:bool for_ms:number bytes:number count:number latest_per_key:bool";
pub(super) const STAT: &str = "length:number ready:number leased:number delayed:number retrying:number parked:number bytes:number \
                    first_position:number last_position:number oldest_age_ms:number consumers:number";
/// The keys that a partitioned queue adds to its totals.
pub(super) const BREAKDOWN: &str = "in_transit?:number by_partition?:list-@partition";
pub(super) const BINDING: &str =
    "source:text target:text to_exchange:bool key:text headers:object match_any:bool labels?:texts";
const OPTIONS: &str = "labels:texts auto_delete:bool expires_ms:number|null dead_letter_exchange:text|null \
                       dead_letter_routing_key:text|null bindings:list-@binding";
const FAILURE: &str = "at:time attempt:number reason:text";
const RANGE: &str = "first:number last:number";
const QUOTAS: &str = "queues:number subscriptions:number consumers:number bytes:number messages_per_second:number \
                      connections:number keys:number idempotency_keys:number";
const TOKEN: &str = "name:text expires_at?:time";
const GRANT: &str = "namespace:text resource:text pattern:text permissions:list-text";
const INSPECTED: &str = "namespace:text queue:text name:text length:number parked:number bytes:number partition?:number";
const PERCENTILES: &str = "p50:number p99:number p999:number max:number";

/// Keys with their types.
pub(super) struct Shape {
    keys: BTreeMap<String, Kind>,
}

/// The type of a key, and whether it may be missing.
struct Kind {
    name: String,
    optional: bool,
}

impl Shape {
    pub(super) fn read(text: &str) -> Self {
        let keys = text.split_whitespace().map(|word| {
            let (key, kind) = word.split_once(':').expect("a key and its type");
            let kind = Kind {
                name: kind.to_owned(),
                optional: key.ends_with('?'),
            };
            (key.trim_end_matches('?').to_owned(), kind)
        });
        Self {
            keys: keys.collect(),
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.keys()
    }

    /// Lists the shape for comparison with earlier releases: one line for each key, type and
    /// presence guarantee that programs can rely on, including nested objects.
    pub(super) fn lines(&self, path: &str) -> Vec<String> {
        let of_key = |(key, kind): (&String, &Kind)| {
            let path = format!("{path} .{key}");
            let inner = kind
                .name
                .rsplit_once('@')
                .and_then(|(_, name)| nested_shape(name.trim_end_matches("|null")));
            let mut lines = inner.map_or_else(Vec::new, |inner| Shape::read(&inner).lines(&path));
            lines.extend((!kind.optional).then(|| format!("{path} always")));
            lines.push(format!("{path} {}", kind.name));
            lines
        };
        self.keys.iter().flat_map(of_key).collect()
    }

    pub(super) fn problems(&self, value: &Value) -> Vec<String> {
        let Some(object) = value.as_object() else {
            return vec!["no object".into()];
        };
        let missing = self
            .keys
            .iter()
            .filter(|(key, kind)| !kind.optional && !object.contains_key(*key));
        let mut problems: Vec<String> = missing
            .map(|(key, _)| format!("{key} is missing"))
            .collect();
        for (key, value) in object {
            match self.keys.get(key) {
                None => problems.push(format!("{key} is not pinned")),
                Some(kind) if !has_type(value, &kind.name) => {
                    problems.push(format!("{key} is no {}", kind.name))
                }
                Some(_) => {}
            }
        }
        problems
    }
}

/// Whether a value has the given type: `any`, `text`, `time`, `number`, `bool`, `object`, `texts`
/// (an object of strings), `list-…`, or `@` and the name of a shape.
fn has_type(value: &Value, kind: &str) -> bool {
    if let Some(kind) = kind.strip_suffix("|null") {
        return value.is_null() || has_type(value, kind);
    }
    if let Some(kind) = kind.strip_prefix("list-") {
        return value
            .as_array()
            .is_some_and(|all| all.iter().all(|value| has_type(value, kind)));
    }
    match kind {
        "text" => value.is_string(),
        "any" => true,
        "time" => value
            .as_str()
            .is_some_and(|text| humantime::parse_rfc3339(text).is_ok()),
        "number" => value.is_number(),
        "object" => value.is_object(),
        "bool" => value.is_boolean(),
        "texts" => value
            .as_object()
            .is_some_and(|all| all.values().all(Value::is_string)),
        "@tokens" => has_type(value, "list-@token"),
        "@grants" => has_type(value, "list-@grant"),
        other => {
            let shape = other
                .strip_prefix('@')
                .and_then(nested_shape)
                .expect("a known type");
            Shape::read(&shape).problems(value).is_empty()
        }
    }
}

/// The nested shape that `@name` refers to.
fn nested_shape(name: &str) -> Option<String> {
    let shape = match name {
        "forward" => FORWARD,
        "entry" => super::workflows::ENTRY,
        "retain" => RETAIN,
        "binding" => BINDING,
        "options" => OPTIONS,
        "stat" => return Some(format!("{STAT} {BREAKDOWN} stored_bytes?:number")),
        "partition" => {
            return Some(format!(
                "{STAT} partition:number in_transit:number stored_bytes:number"
            ));
        }
        "failure" => FAILURE,
        "move" => "shard:number from:text|null to:text|null leadership?:bool",
        "load" => "nodes:list-@node_load hot:list-text splits:list-@split",
        "node_load" => "name:text traffic:number bytes:number busy:bool full:bool",
        "split" => "shard:number namespaces:list-text traffic:number bytes:number",
        "range" => RANGE,
        "quotas" => QUOTAS,
        "token" | "tokens" => TOKEN,
        "grant" | "grants" => GRANT,
        "inspected" => INSPECTED,
        "percentiles" => PERCENTILES,
        _ => return None,
    };
    Some(shape.to_owned())
}

#[test]
fn json_schema_checker_reports_missing_extra_and_mistyped_keys() {
    let shape = Shape::read("a:number b?:text|null c?:list-time");
    let problems = |text: &str| {
        shape
            .problems(&serde_json::from_str(text).expect("JSON"))
            .len()
    };
    assert_eq!(problems(r#"{"a":1}"#), 0);
    assert_eq!(
        problems(r#"{"a":1.5,"b":null,"c":["2026-01-01T00:00:00Z"]}"#),
        0
    );
    for (text, count) in [
        ("1", 1),
        ("{}", 1),
        (r#"{"a":"1"}"#, 1),
        (r#"{"a":1,"b":2,"c":["x"],"d":1}"#, 3),
    ] {
        assert_eq!(problems(text), count, "{text}");
    }
}
