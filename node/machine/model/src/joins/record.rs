//! The JSON values that store the state of fan-ins and events in the KV.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::naive::Kept;

/// The order in which the JSON fields of a record are written.
const FIELDS: [&str; 16] = [
    "count",
    "last",
    "key",
    "children",
    "timeout",
    "of",
    "remaining",
    "done",
    "queue",
    "message",
    "due_ms",
    "namespace",
    "epoch",
    "timer",
    "cancelled_ms",
    "reason",
];

/// The state of a fan-in or an event, parsed from its KV value.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) kind: String,
    pub(super) body: Value,
}

impl Record {
    pub(super) fn new(kind: &str, body: Value) -> Self {
        Self {
            kind: kind.into(),
            body,
        }
    }

    /// Parses a KV value as a fan-in or event; `None` if it is neither. A timeout in the value is
    /// honoured only if the state machine wrote the value, not if a client did.
    pub(super) fn of(kept: &Kept) -> Option<Self> {
        let mut record = match serde_json::from_slice(&kept.value).ok()? {
            Value::String(kind) if ["delivered", "relayed"].contains(&kind.as_str()) => {
                Self::new(&kind, Value::Null)
            }
            Value::Object(fields) => fields
                .into_iter()
                .map(|(kind, body)| Self { kind, body })
                .next()?,
            _ => return None,
        };
        match record.kind.as_str() {
            "timed_fan_in" | "waiting_without_timer" if !kept.is_join => return None,
            "waiting" if !kept.is_join => record.body["due_ms"] = 0.into(),
            "fan_in" if record.body["queue"].is_null() => record.body["queue"] = "".into(),
            _ => {}
        }
        Some(record)
    }

    pub(super) fn encode(&self) -> Bytes {
        match &self.body {
            Value::Null => json!(self.kind).to_string().into(),
            body => format!("{{\"{}\":{}}}", self.kind, render_json(body)).into(),
        }
    }

    /// The JSON object that tracks a fan-in's children; `None` if this is not a fan-in.
    pub(super) fn children(&self) -> Option<&Value> {
        match self.kind.as_str() {
            "fan_in" | "expired_fan_in" => Some(&self.body),
            "timed_fan_in" => Some(&self.body["children"]),
            _ => None,
        }
    }

    pub(super) fn is_open_fan_in(&self) -> bool {
        self.kind != "expired_fan_in"
            && self
                .children()
                .is_some_and(|children| children["remaining"] != 0)
    }

    /// The stored continuation: the message to publish later, with its queue and due time.
    pub(super) fn stored_continuation(&self) -> &Value {
        if self.kind == "timed_fan_in" {
            &self.body["timeout"]
        } else {
            &self.body
        }
    }
}

impl Kept {
    /// When the fan-in or event stored in this KV entry times out.
    pub(crate) fn join_due_ms(&self) -> Option<u64> {
        let record = self.is_join.then(|| Record::of(self))??;
        record.stored_continuation()["due_ms"]
            .as_u64()
            .filter(|due_ms| *due_ms > 0)
    }
}

pub(super) fn render_json(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let each = FIELDS
                .iter()
                .filter_map(|name| Some(format!("\"{name}\":{}", render_json(fields.get(*name)?))));
            format!("{{{}}}", Vec::from_iter(each).join(","))
        }
        Value::Array(items) => format!(
            "[{}]",
            Vec::from_iter(items.iter().map(render_json)).join(",")
        ),
        other => other.to_string(),
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Decodes a JSON string from Base64.
pub(super) fn bytes(value: &Value) -> Vec<u8> {
    STANDARD.decode(text(value)).unwrap_or_default()
}

/// For each child of a fan-in, whether it is done.
pub(super) fn done_flags(children: &Value) -> Vec<bool> {
    let bits = bytes(&children["done"]);
    let of = children["of"].as_u64().unwrap_or(0) as usize;
    (0..of)
        .map(|index| {
            bits.get(index / 8)
                .is_some_and(|byte| byte >> (index % 8) & 1 == 1)
        })
        .collect()
}

/// Builds the JSON object that tracks a fan-in's children.
pub(super) fn children(done: &[bool], queue: &str) -> Value {
    let byte = |some: &[bool]| {
        some.iter()
            .rev()
            .fold(0, |byte, is_done| byte * 2 + u8::from(*is_done))
    };
    let bits = STANDARD.encode(Vec::from_iter(done.chunks(8).map(byte)));
    let remaining = done.iter().filter(|is_done| !**is_done).count();
    json!({ "of": done.len(), "remaining": remaining, "done": bits, "queue": queue })
}

/// Builds the JSON object for a message that is published when a fan-in or event ends.
pub(super) fn continuation(queue: &str, message: &[u8], due_ms: u64, namespace: &str) -> Value {
    json!({ "queue": queue, "message": STANDARD.encode(message), "due_ms": due_ms, "namespace": namespace })
}
