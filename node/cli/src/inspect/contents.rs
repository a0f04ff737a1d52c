//! Prints the messages or keys in a stopped node's data directory as JSON lines.

use bytes::Bytes;
use quorate_client::Meta;
use quorate_machine::command::{Start, StartKind};
use quorate_machine::limits::{PAGE_MAX, PUBLISH_MESSAGES_MAX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, ReadError, Stored};
use quorate_machine::store::Read;
use quorate_terms::partitions::split;
use serde_json::{Map, Value};

use crate::Failure;
use crate::output::json;
use crate::output::{print_json, warn};
use crate::partition::with_partition;
use crate::units::{pluralize, rfc3339};

/// Give up after this many consecutive unreadable positions. One damaged batch covers far fewer.
const UNREADABLE_MAX: u64 = 100 * PUBLISH_MESSAGES_MAX as u64;

/// Prints a queue's messages, or only those that a subscription has not finished. Skips corrupt
/// data.
pub(super) fn print_messages(
    rows: &impl Read,
    namespace: &str,
    queue: &str,
    sub: Option<&str>,
) -> Result<(), Failure> {
    if let Some(sub) = sub
        && let Ok(unseen @ 1..) = read::stat(rows, namespace, queue, sub).map(|stat| stat.unseen)
    {
        warn(&format!(
            "{sub} has not scanned the last {} yet; omit --sub to include them",
            pluralize(unseen, "message")
        ));
    }
    let page = |from: u64, count: u32| -> Result<(Vec<Stored>, Option<u64>), ReadError> {
        let Some(sub) = sub else {
            let start = Start {
                kind: StartKind::Position.into(),
                at: from,
            };
            let page = read::messages(rows, namespace, queue, &start, count.into())?;
            return Ok((page.messages, (page.next < page.end).then_some(page.next)));
        };
        let (found, next) = read::peek(rows, namespace, queue, sub, from, count, None)?;
        let stored = |one: read::Peeked| Stored {
            position: one.position,
            published_at_ms: one.published_at_ms,
            due_ms: None,
            message: one.message,
        };
        Ok((
            found.into_iter().map(stored).collect(),
            (next > 0).then_some(next),
        ))
    };
    let mut next = Some(1);
    let mut in_a_row = 0;
    let mut damage = None;
    while let Some(from) = next.filter(|_| in_a_row < UNREADABLE_MAX) {
        match page(from, PAGE_MAX).or_else(|_| page(from, 1)) {
            Ok((found, after)) => {
                found
                    .into_iter()
                    .try_for_each(|stored| print(split(namespace).1, stored))?;
                next = after;
                in_a_row = 0;
            }
            Err(ReadError::Store(why)) => {
                damage.get_or_insert((from, why));
                next = Some(from + 1);
                in_a_row += 1;
            }
            Err(refused) => return Err(refused.into()),
        }
    }
    let Some((from, why)) = damage else {
        return Ok(());
    };
    Err(Failure::new(
        format!(
            "some messages are unreadable and were skipped, starting at position {from} or later: {why}"
        ),
        "read them from another node",
    ))
}

fn print(
    partition: Option<u32>,
    Stored {
        position,
        published_at_ms,
        message,
        ..
    }: Stored,
) -> Result<(), Failure> {
    print_json(&with_partition(
        partition,
        Value::Object(message_fields(position, published_at_ms, message)?),
    ))
}

pub(super) fn message_fields(
    position: u64,
    published_at_ms: u64,
    message: Bytes,
) -> Result<Map<String, Value>, Failure> {
    let decoded = <Message as prost::Message>::decode(message);
    let Message {
        id,
        key,
        subject,
        headers,
        body,
        priority,
        ..
    } = decoded.map_err(|why| Failure::new(format!("message {position}: {why}"), ""))?;
    let headers = headers
        .into_iter()
        .map(|header| (header.name, header.value))
        .collect();
    let meta = Meta {
        id,
        key,
        subject,
        headers,
        priority: priority as u8,
        ..Meta::default()
    };
    Ok(json::message_to_json(
        position,
        published_at_ms,
        &meta,
        &body,
    ))
}

pub(super) fn print_kv(rows: &impl Read, namespace: &str) -> Result<(), Failure> {
    let mut after = String::new();
    loop {
        let (entries, more) = read::kv_keys(rows, namespace, "", &after, 0)?;
        for entry in entries {
            let mut object = Map::new();
            object.insert("key".into(), entry.key.as_str().into());
            object.insert("version".into(), entry.version.into());
            json::put_bytes(&mut object, "value", &entry.value);
            object.insert(
                "expires_at".into(),
                (entry.expires_ms > 0)
                    .then(|| rfc3339(entry.expires_ms))
                    .into(),
            );
            print_json(&Value::Object(object))?;
            after = entry.key;
        }
        if !more {
            return Ok(());
        }
    }
}
