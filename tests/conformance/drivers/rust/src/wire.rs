//! Converts between the protocol's JSON and the client's types. A malformed command panics.

use std::fmt::Debug;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_client::{
    Client, Codec, Delivery, Error, Json, Message, MessageStatus, Meta, Outcome, Pending, Queue,
    Raw, Reason, StepOutcome, Transaction,
};
use serde_json::{Map, Value, json};

/// A body codec that is chosen at run time. It adds plain text, for which the Rust client has no
/// codec.
#[derive(Clone)]
pub(crate) enum Format {
    Json,
    Text,
    Bytes,
}

impl Codec<Value> for Format {
    fn content_type(&self) -> &str {
        match self {
            Self::Json => Codec::<Value>::content_type(&Json),
            Self::Text => "text/plain; charset=utf-8",
            Self::Bytes => Raw.content_type(),
        }
    }

    fn accepts(&self, content_type: &str) -> bool {
        match self {
            Self::Json => Codec::<Value>::accepts(&Json, content_type),
            Self::Text | Self::Bytes => Raw.accepts(content_type),
        }
    }

    fn encode(&self, value: &Value) -> Result<Bytes, String> {
        match self {
            Self::Json => Json.encode(value),
            Self::Text => Ok(text(value).to_owned().into()),
            Self::Bytes => Raw.encode(&decode_base64(value)),
        }
    }

    fn decode(&self, body: Bytes) -> Result<Value, String> {
        match self {
            Self::Json => Json.decode(body),
            Self::Text => str::from_utf8(&body)
                .map(Value::from)
                .map_err(|error| error.to_string()),
            Self::Bytes => Ok(encode_base64(&Raw.decode(body)?)),
        }
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn number(value: &Value) -> u64 {
    value.as_u64().expect("a number")
}

pub(crate) fn parse_partition(command: &Value) -> Option<u32> {
    command["partition"].as_u64().map(|it| it as u32)
}

/// A lease's partition, and its token, which is unique only within that partition.
pub(crate) type Lease = (Option<u32>, u64);

pub(crate) fn parse_lease(command: &Value) -> Lease {
    (parse_partition(command), number(&command["token"]))
}

pub(crate) fn with_partition(mut fields: Value, partition: Option<u32>) -> Value {
    if let Some(partition) = partition {
        fields["partition"] = partition.into();
    }
    fields
}

pub(crate) fn parse_millis(value: &Value) -> Option<Duration> {
    value.as_u64().map(Duration::from_millis)
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().expect("an array")
}

fn decode_base64(value: &Value) -> Bytes {
    STANDARD.decode(text(value)).expect("Base64").into()
}

pub(crate) fn encode_base64(bytes: &[u8]) -> Value {
    STANDARD.encode(bytes).into()
}

pub(crate) fn open_queue(client: &Client, command: &Value) -> Queue<Value, Format> {
    let format = match text(&command["codec"]) {
        "text" => Format::Text,
        "bytes" => Format::Bytes,
        _ => Format::Json,
    };
    client.queue_with(text(&command["queue"]), format)
}

pub(crate) fn parse_message(given: &Value) -> Message<Value> {
    let headers = given["headers"].as_object().into_iter().flatten();
    let meta = Meta {
        id: text(&given["id"]).into(),
        key: decode_base64(&given["key"]),
        subject: text(&given["subject"]).into(),
        headers: headers
            .map(|(name, value)| (name.clone(), decode_base64(value)))
            .collect(),
        delay: parse_millis(&given["delay_ms"]),
        deliver_at: None,
        ttl: parse_millis(&given["ttl_ms"]),
        priority: given["priority"].as_u64().unwrap_or(0) as u8,
    };
    parse_partition(given).into_iter().fold(
        Message {
            value: given["value"].clone(),
            meta,
        },
        Message::partition,
    )
}

pub(crate) fn delivery_to_json(delivery: &Delivery<Value>) -> Value {
    let meta = &delivery.meta;
    let headers: Map<_, _> = meta
        .headers
        .iter()
        .map(|(name, value)| (name.clone(), encode_base64(value)))
        .collect();
    let fields = json!({
        "position": delivery.position,
        "token": delivery.token,
        "attempt": delivery.attempt,
        "value": delivery.value,
        "id": meta.id,
        "key": encode_base64(&meta.key),
        "subject": meta.subject,
        "headers": headers,
        "priority": meta.priority,
        "event": delivery.event::<Value>().expect("an event is JSON"),
        "timed_out": delivery.timed_out(),
    });
    with_partition(fields, delivery.partition())
}

pub(crate) async fn await_receipt(mut pending: Pending) -> Result<Value, Error> {
    let receipt = (&mut pending).await?;
    Ok(with_partition(
        json!({ "position": receipt.position, "duplicate": receipt.duplicate }),
        pending.partition(),
    ))
}

pub(crate) fn status_to_json(status: Option<MessageStatus>) -> Result<Value, Error> {
    let Some(status) = status else {
        return Ok(Value::Null);
    };
    Ok(json!({
        "state": variant_name(status.state),
        "attempt": status.attempt,
        "outcome": status.outcome.map(variant_name),
        "result": status.result_json::<Value>()?,
        "progress": status.progress_json::<Value>()?,
    }))
}

fn variant_name(value: impl Debug) -> String {
    format!("{value:?}").to_lowercase()
}

pub(crate) async fn commit(tx: Transaction) -> Result<Value, Error> {
    let (done, outcomes) = tx.commit_with_outcomes().await?;
    let outcomes: Vec<_> = outcomes.into_iter().map(StepOutcome::as_str).collect();
    let positions: Vec<_> = done.receipts().map(|receipt| receipt.position).collect();
    Ok(json!({ "positions": positions, "versions": done.versions, "outcomes": outcomes }))
}

pub(crate) fn parse_outcome(command: &Value) -> Outcome {
    let after = parse_millis(&command["after_ms"]);
    let reason = text(&command["reason"]).to_owned();
    match text(&command["outcome"]) {
        "ack" => Outcome::Ack,
        "retry" => Outcome::Retry { after, reason },
        "release" | "snooze" => Outcome::Release { after },
        "park" => Outcome::Park { reason },
        other => panic!("unknown outcome {other}"),
    }
}

/// Adds an operation that needs no delivery, such as a KV write, to a transaction.
pub(crate) fn add_operation(client: &Client, tx: Transaction, step: &Value) -> Transaction {
    let key = text(&step["key"]);
    match text(&step["op"]) {
        "publish" => tx.publish(&open_queue(client, step), parse_message(&step["message"])),
        "put" => tx.put(key, decode_base64(&step["value"])),
        "delete" => tx.delete(key),
        "require" => tx.require_version(key, number(&step["version"])),
        "require_length_below" => {
            tx.require_length_below(text(&step["queue"]), "", number(&step["length"]))
        }
        "fan_in" => {
            let [index, of] =
                ["index", "of"].map(|name| step[name].as_u64().unwrap_or_default() as u32);
            tx.fan_in(
                key,
                (index, of),
                &open_queue(client, step),
                parse_message(&step["message"]),
            )
        }
        "wait_for_event" => {
            let timeout = parse_millis(&step["timeout_ms"]).expect("a timeout");
            tx.wait_for_event(
                key,
                timeout,
                &open_queue(client, step),
                parse_message(&step["message"]),
            )
        }
        "fan_in_timeout" => {
            let timeout = parse_millis(&step["timeout_ms"]).expect("a timeout");
            let of = number(&step["of"]) as u32;
            tx.fan_in_timeout(
                key,
                of,
                timeout,
                &open_queue(client, step),
                parse_message(&step["message"]),
            )
        }
        "signal" => tx.signal(key, &step["value"]),
        other => panic!("unknown step {other}"),
    }
}

pub(crate) fn result_to_json(result: Result<Value, Error>) -> Value {
    result.map_or_else(
        |error| error_to_json(&error),
        |value| json!({ "ok": value }),
    )
}

pub(crate) fn error_to_json(error: &Error) -> Value {
    let reason = match error {
        Error::Unknown { .. } | Error::SettleUnknown { .. } => "OUTCOME_UNKNOWN",
        Error::Config(_) => "CONFIG",
        Error::Run { state, .. } => &format!("RUN_{}", state.as_str().to_uppercase()),
        Error::NoLeader { .. } => "NO_LEADER",
        Error::OutOfTime { .. } => "TIMEOUT",
        _ => error.reason().map_or("OTHER", Reason::as_str),
    };
    let details = error
        .details()
        .into_iter()
        .flat_map(|details| details.iter());
    let details: Map<_, _> = details
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    json!({ "error": {
        "reason": reason,
        "message": error.to_string(),
        "action": error.action(),
        "retryable": error.retryable(),
        "details": details,
    }})
}
