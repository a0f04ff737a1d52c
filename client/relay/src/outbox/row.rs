//! A row of the outbox, and the message that it stands for.

use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::{Client, Codec, Message, Meta, RunId, Signal, Transaction, partition_of};
use quorate_terms::limits::{BODY_BYTES_MAX, HEADER_BYTES_MAX, PRIORITY_MAX};
use ring::digest::{SHA256, digest};
use serde_json::value::RawValue;

/// Maximum size of the headers' JSON that is read. Escaping can turn one byte into six.
pub(super) const HEADERS_JSON_MAX: usize = 6 * HEADER_BYTES_MAX;

const PARTITION_HEADER: &str = "quorate-partition";

/// Due times are capped at this value, in Unix seconds. The cap is so far ahead that the cluster
/// rejects it, as it would the original time.
const LATEST: f64 = 1e11;

/// Identifies a list of outbox rows. A list's rows are published in serial number order.
///
/// A row that cannot be published moves to the list of its queue or its key, and later rows follow
/// it. Rows only move from [`FRESH`] to a queue's list, and from either to a key's list, so the
/// rows of a key keep their order.
pub(super) type List = i64;

/// The list of new rows.
pub(super) const FRESH: List = 0;
/// The number of list ids for queues, and likewise for keys.
const LISTS: List = 1 << 61;
pub(super) const QUEUE_LISTS: Range<List> = -LISTS..FRESH;
pub(super) const KEY_LISTS: Range<List> = -2 * LISTS..-LISTS;

/// Identifies an outbox row. The serial number alone is not unique: numbers repeat after a restore
/// or `TRUNCATE … RESTART IDENTITY`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct RowId {
    pub(super) serial: i64,
    /// The row's creation time, in Unix seconds.
    pub(super) created_at: f64,
}

/// A row of the outbox table. `NULL` text columns are read as empty strings.
#[derive(Default)]
pub(super) struct Row {
    pub(super) id: RowId,
    pub(super) list: List,
    /// A hash of the row's queue, key and workflow run. It reveals whether an operator has changed
    /// them.
    pub(super) target: i32,
    /// The row version, which changes with every update and so reveals concurrent edits.
    pub(super) version: String,
    pub(super) attempts: i32,
    pub(super) queue: String,
    pub(super) namespace: String,
    pub(super) key: String,
    pub(super) run: String,
    /// For a signal, the target workflow run, once its partition has been found.
    pub(super) located: Option<RunId>,
    pub(super) event: String,
    pub(super) message_id: String,
    pub(super) subject: String,
    pub(super) content_type: Option<String>,
    pub(super) priority: i32,
    /// Delivery delay, in seconds.
    pub(super) delay: Option<f64>,
    pub(super) body: Option<String>,
    pub(super) body_bytes: Option<Vec<u8>>,
    pub(super) headers: Option<String>,
    /// The body's size in the table. Read separately, because oversized values are not fetched.
    pub(super) body_size: usize,
    pub(super) headers_size: usize,
}

/// What a valid row adds to a transaction.
pub(super) enum Part {
    Publish(Box<Message<Bytes>>, ContentType),
    Signal(Box<RawValue>),
}

/// A codec that sends bytes with this content type.
#[derive(Clone)]
pub(super) struct ContentType(String);

impl Codec<Bytes> for ContentType {
    fn content_type(&self) -> &str {
        &self.0
    }

    fn encode(&self, value: &Bytes) -> Result<Bytes, String> {
        Ok(value.clone())
    }

    fn decode(&self, body: Bytes) -> Result<Bytes, String> {
        Ok(body)
    }
}

impl Row {
    pub(super) fn is_signal(&self) -> bool {
        !self.event.is_empty() || !self.run.is_empty()
    }

    /// The partition that the row's message goes to; `None` if it may go to any.
    pub(super) fn partition(&self, count: u32) -> Option<u32> {
        let name = [&self.key, &self.message_id]
            .into_iter()
            .find(|name| !name.is_empty())?;
        Some(partition_of(name.as_bytes(), count))
    }

    pub(super) fn run_id(&self) -> RunId {
        let given = || RunId::from(&self.run).key(self.key.clone());
        self.located.clone().unwrap_or_else(given)
    }

    /// The retry list of the row's queue; `None` for a signal. Signals must not wait while a
    /// workflow's queue is full, because its runs may need them in order to finish.
    pub(super) fn queue_list(&self) -> Option<List> {
        (!self.is_signal()).then(|| QUEUE_LISTS.start + self.hash_to_list("queue", ""))
    }

    pub(super) fn key_list(&self) -> List {
        let hash = if self.is_signal() {
            self.hash_to_list("run", &self.run)
        } else if self.key.is_empty() {
            self.hash_to_list("row", &self.id.serial.to_string())
        } else {
            self.hash_to_list("key", &self.key)
        };
        KEY_LISTS.start + hash
    }

    /// Hashes a queue or key to a retry list id. The id is stored in the table, so the hash must
    /// not change between releases.
    fn hash_to_list(&self, kind: &str, name: &str) -> List {
        let hash = digest(
            &SHA256,
            format!("{kind}\0{}\0{name}", self.queue).as_bytes(),
        );
        let bits = i64::from_be_bytes(std::array::from_fn(|index| hash.as_ref()[index]));
        bits.rem_euclid(LISTS)
    }

    /// Moves the contents out of the row, or says why it is invalid.
    pub(super) fn take_part(&mut self) -> Result<Part, String> {
        if self.queue.is_empty() {
            return Err("the queue is empty".into());
        }
        if self.body_size > BODY_BYTES_MAX {
            let bytes = self.body_size;
            return Err(format!(
                "the body has {bytes} bytes, but at most {BODY_BYTES_MAX} are allowed"
            ));
        }
        if self.headers_size > HEADERS_JSON_MAX {
            return Err(format!("the headers exceed {HEADER_BYTES_MAX} bytes"));
        }
        let meta = self.build_meta()?;
        let (body, guess) = match (self.body.take(), self.body_bytes.take()) {
            (Some(_), Some(_)) => return Err("it has both body and body_bytes".into()),
            (Some(text), None) if serde_json::from_str::<&RawValue>(&text).is_ok() => {
                (text.into_bytes(), "application/json")
            }
            (Some(text), None) => (text.into_bytes(), "text/plain; charset=utf-8"),
            (None, bytes) => (bytes.unwrap_or_default(), ""),
        };
        if self.is_signal() {
            return self.build_signal(&meta, &body);
        }
        let content_type = self.content_type.take().unwrap_or_else(|| guess.into());
        let value = body.into();
        Ok(Part::Publish(
            Box::new(Message { value, meta }),
            ContentType(content_type),
        ))
    }

    fn build_meta(&self) -> Result<Meta, String> {
        let priority = u8::try_from(self.priority)
            .map_err(|_| format!("the priority must be 0 to {PRIORITY_MAX}"))?;
        // Convert the delay to an absolute due time, so that the time spent relaying the row does
        // not add to it.
        let due = self
            .delay
            .filter(|seconds| *seconds > 0.0)
            .map(|seconds| self.id.created_at + seconds);
        let due =
            due.map(|due| Duration::try_from_secs_f64(due.clamp(0.0, LATEST)).unwrap_or_default());
        Ok(Meta {
            id: self.message_id.clone(),
            key: self.key.clone().into(),
            subject: self.subject.clone(),
            headers: self
                .headers
                .as_deref()
                .map_or(Ok(Vec::new()), parse_headers)?,
            deliver_at: due.map(|due| UNIX_EPOCH + due),
            priority,
            ..Meta::default()
        })
    }

    fn build_signal(&self, meta: &Meta, body: &[u8]) -> Result<Part, String> {
        if self.run.is_empty() || self.event.is_empty() {
            return Err("a signal needs both run and event; use id to start a run".into());
        }
        let has_options = !meta.subject.is_empty() || !meta.headers.is_empty() || meta.priority > 0;
        if has_options || self.delay.is_some() {
            return Err("a signal has no subject, headers, priority or delay".into());
        }
        serde_json::from_slice(if body.is_empty() { b"null" } else { body })
            .map(Part::Signal)
            .map_err(|error| format!("the body of a signal must be JSON: {error}"))
    }

    pub(super) fn add_to(&self, all: Transaction, client: &Client, part: &Part) -> Transaction {
        match part {
            Part::Publish(message, codec) => {
                let queue = client.queue_with::<Bytes, _>(&self.queue, codec.clone());
                all.publish(&queue, Message::clone(message))
            }
            Part::Signal(value) => all.signal_run(
                &client.workflow_ref::<(), ()>(&self.queue),
                self.run_id(),
                Signal::from(&*self.event).id(&self.message_id),
                value,
            ),
        }
    }
}

/// Parses a JSON object as headers. Numbers and booleans become text, and nulls are omitted.
fn parse_headers(json: &str) -> Result<Vec<(String, Bytes)>, String> {
    type Object<'a> = std::collections::BTreeMap<String, Option<&'a RawValue>>;
    let object = serde_json::from_str::<Option<Object<'_>>>(json)
        .map_err(|_| "the headers must be a JSON object")?;
    let given = object.into_iter().flatten();
    let given = given.filter_map(|(name, value)| Some((name, value?.get())));
    given
        .map(|(name, json)| match serde_json::from_str::<String>(json) {
            // This header would override the partition that the key selects.
            _ if name == PARTITION_HEADER => Err(format!("the header {name:?} is reserved")),
            Ok(text) => Ok((name, text.into())),
            Err(_) if json.starts_with(['{', '[']) => {
                Err(format!("the header {name:?} must be text or a number"))
            }
            Err(_) => Ok((name, json.to_owned().into())),
        })
        .collect()
}
