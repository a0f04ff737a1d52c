//! The records of fan-ins and events. They are JSON values in the KV, in a format that clients from
//! before version 7 read and write themselves.
//!
//! Such a client fails on a variant that it does not know. The failure is intended: otherwise the
//! client would drop a timeout, or start a second record for the same name.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_terms::joins::{
    EVENT_BYTES_MAX, EVENT_HEADER, EVENT_PREFIX, FAN_IN_PREFIX, KEPT_MESSAGE_BYTES_MAX, STEP_FIELD,
    TIMEOUT_HEADER,
};
use serde::{Deserialize, Serialize};

use crate::command::{Join, JoinKind, Parcel, Put};
use crate::message::Message;
use crate::names::KvKey;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::hash::lane_of;
use crate::tables::row::{self, Queue, Value};
use crate::tables::{Key, QueueId, key};
use crate::tx::Tx;

/// The KV key that lists the latest relayed `Join`s that were rejected because they did not match
/// the stored state of their fan-in or event.
pub(crate) const REJECTED_KEY: &str = "$rejected-steps";
/// The maximum number of a fan-in's unfinished children to report.
const MISSING_MAX: usize = 10;

/// Whether the message being published belongs to a fan-in or an event, and so which limits it is
/// exempt from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Joining {
    No,
    Yes,
    /// The message is exempt from the byte quota, which was checked when the fan-in or event began.
    Exempt,
    /// Like `Exempt`, but length limits do not apply either, because the message replaces the
    /// delayed message that serves as an event's timer. Otherwise a queue full of timers would
    /// refuse the signals that end them.
    Replacing,
}

impl Joining {
    pub(crate) fn of(parcel: &Parcel) -> Self {
        match parcel.is_join {
            false => Self::No,
            // Allow for the headers added to the message, which include the event's payload.
            true if parcel.messages.len() <= KEPT_MESSAGE_BYTES_MAX + 2 * EVENT_BYTES_MAX => {
                Self::Exempt
            }
            true => Self::Yes,
        }
    }

    /// Runs `publish` with this exemption from limits, unless the current one is already wider.
    pub(crate) fn with_exemption<S: Store, T>(
        self,
        tx: &mut Tx<'_, S>,
        publish: impl FnOnce(&mut Tx<'_, S>) -> T,
    ) -> T {
        let outer = tx.joining;
        tx.joining = outer.max(self);
        let result = publish(tx);
        tx.joining = outer;
        result
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Record {
    FanIn(Children),
    /// An incomplete fan-in with a timeout.
    TimedFanIn {
        children: Children,
        timeout: Continuation,
    },
    ExpiredFanIn(Children),
    /// A wait for an event. Its timer is a delayed message in this partition.
    Waiting(Continuation),
    /// A wait for an event that has no timer message. Either the queue refused the timer, or the
    /// timer would have used up this partition's limits for another partition's message.
    WaitingWithoutTimer(Continuation),
    /// The event was signalled before there was a waiter.
    Early(String),
    /// The event was signalled after the wait had timed out.
    Late(String),
    Delivered,
    /// This partition has relayed a `Join` for this key to the partition that stores the join's
    /// state. Treated as if there were no record.
    Relayed,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Children {
    pub(crate) of: u32,
    pub(crate) remaining: u32,
    /// A bitmap of the fan-in's finished children, in Base64.
    done: String,
    /// The queue that gets a message when the fan-in completes. Older clients do not record it.
    #[serde(default)]
    pub(crate) queue: String,
}

/// A message that is published later, when a fan-in or an event completes or times out.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Continuation {
    pub(crate) queue: String,
    /// The encoded message, in Base64.
    message: String,
    /// When the state machine publishes the message; 0 if the message is already stored as a
    /// delayed message, which becomes due by itself.
    #[serde(default)]
    pub(crate) due_ms: u64,
    /// The partition that stores the join's state, as `namespace@partition`. It is kept here
    /// because a timeout has no command that names the partition.
    #[serde(default)]
    pub(crate) namespace: String,
    /// For a waiter without a timer: its queue's [`epoch`] when the wait began, if the queue
    /// existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch: Option<[u64; 2]>,
    /// The position of the delayed message that serves as the wait's timer. Its id is not enough to
    /// find it, because a late message of the previous wait may take over that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) timer: Option<u64>,
    /// When the wait was cancelled, for a wait that has no timer message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cancelled_ms: Option<u64>,
}

/// A queue's id and purge count. They change when the queue is recreated or purged, both of which
/// end the waits for events in that queue.
pub(crate) fn epoch(id: QueueId, queue: &Queue) -> [u64; 2] {
    [id.queue, queue.waiter_purges]
}

/// The value stored under [`REJECTED_KEY`]: a count and the latest rejections, oldest first.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Rejections {
    pub(crate) count: u64,
    pub(crate) last: Vec<Rejection>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Rejection {
    pub(crate) key: String,
    /// The queue that the rejected `Join` named; empty for a signal.
    pub(crate) queue: String,
    pub(crate) reason: String,
}

impl Children {
    pub(crate) fn new(of: u32) -> Self {
        Self {
            of,
            remaining: of,
            done: String::new(),
            queue: String::new(),
        }
    }

    fn decode_bitmap(&self) -> Vec<u8> {
        let mut bits = STANDARD.decode(&self.done).unwrap_or_default();
        bits.resize(self.of.div_ceil(8) as usize, 0);
        bits
    }

    /// Marks a child as done. Returns false if it was done already.
    pub(crate) fn mark(&mut self, index: u32) -> bool {
        let mut bits = self.decode_bitmap();
        let is_new = !is_set(&bits, index);
        bits[index as usize / 8] |= 1 << (index % 8);
        self.remaining = self
            .of
            .saturating_sub(bits.iter().map(|byte| byte.count_ones()).sum());
        self.done = STANDARD.encode(bits);
        is_new
    }

    pub(crate) fn done(&self) -> u32 {
        self.of.saturating_sub(self.remaining)
    }

    /// The indexes of the fan-in's first few unfinished children.
    pub(crate) fn missing(&self) -> Vec<u32> {
        let bits = self.decode_bitmap();
        (0..self.of)
            .filter(|index| !is_set(&bits, *index))
            .take(MISSING_MAX)
            .collect()
    }
}

fn is_set(bits: &[u8], index: u32) -> bool {
    bits[index as usize / 8] & (1 << (index % 8)) != 0
}

impl Continuation {
    pub(crate) fn of(join: &Join, due_ms: u64, namespace: String) -> Self {
        Self {
            queue: join.queue.clone(),
            message: STANDARD.encode(&join.message),
            due_ms,
            namespace,
            epoch: None,
            timer: None,
            cancelled_ms: None,
        }
    }

    /// Whether the waiter's queue was neither purged nor deleted since the wait began. `epoch` is
    /// the queue's current epoch, if the queue exists.
    pub(crate) fn is_current(&self, epoch: Option<[u64; 2]>) -> bool {
        self.epoch.is_none() || self.epoch == epoch
    }

    pub(crate) fn due_at(self, due_ms: u64) -> Self {
        Self { due_ms, ..self }
    }

    pub(crate) fn message(&self) -> Bytes {
        STANDARD.decode(&self.message).unwrap_or_default().into()
    }
}

impl Record {
    /// The children of a fan-in that has neither completed nor timed out.
    pub(crate) fn open_children(&self) -> Option<&Children> {
        match self {
            Self::FanIn(children) | Self::TimedFanIn { children, .. } if children.remaining > 0 => {
                Some(children)
            }
            _ => None,
        }
    }

    /// Whether the record is an incomplete fan-in, or an event that lacks its signal or its waiter.
    pub(crate) fn is_open(&self) -> bool {
        self.open_children().is_some()
            || matches!(
                self,
                Self::Waiting(_) | Self::WaitingWithoutTimer(_) | Self::Early(_)
            )
    }

    /// Whether the record survives a transaction that deletes it and also reports a child or a
    /// signal for it. Without the record, late children would restart the fan-in.
    pub(crate) fn survives_deletion(&self) -> bool {
        self.is_open() || matches!(self, Self::ExpiredFanIn(_))
    }

    /// When the state machine has to handle the timeout of this fan-in or event. 0 means never.
    pub(crate) fn due_ms(&self) -> u64 {
        match self {
            Self::TimedFanIn { timeout: then, .. }
            | Self::Waiting(then)
            | Self::WaitingWithoutTimer(then) => then.due_ms,
            _ => 0,
        }
    }
}

/// Whether this message is published by a wait for an event. Such a message is deduplicated by the
/// event's record instead of its id, because the previous wait's message for the same name may
/// still be in the queue.
pub(crate) fn is_waiter(message: &Message) -> bool {
    message.id.starts_with(EVENT_PREFIX)
        && message
            .headers
            .iter()
            .any(|header| header.name == EVENT_HEADER || header.name == TIMEOUT_HEADER)
}

/// The hash that indexes a relayed `Join` in its outbox by the queue and key of its message. `None`
/// if the message has no key.
pub(crate) fn message_tag(queue: &str, key: &[u8]) -> Option<u64> {
    (!key.is_empty()).then(|| lane_of(&[queue.as_bytes(), b"\0", key].concat()) | 2)
}

/// The hash that indexes a relayed `Join` in its outbox by the name of its fan-in or event. The two
/// low bits distinguish the kinds of tag on one parcel.
pub(crate) fn name_tag(key: &str, is_removal: bool) -> u64 {
    lane_of(key.as_bytes()) << 2 | u64::from(is_removal)
}

/// The second index tag of a relayed signal. It replaces the [`message_tag`], since a signal has no
/// message.
pub(crate) fn signal_tag(key: &str) -> u64 {
    name_tag(key, false) | 2
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    // Strings and integers always serialise.
    serde_json::to_vec(value).unwrap_or_default().into()
}

/// Reads the fan-in or event record under a KV key.
///
/// Any user with a grant on the key can write the record. Fields that cause a publish without a
/// further permission check are therefore trusted only if the state machine wrote them.
pub(crate) fn read(rows: &impl Read, namespace: u32, name: KvKey<'_>) -> Result<Found, StoreError> {
    let Some(value) = row::get::<Value>(rows, &key::kv(namespace, name))? else {
        return Ok(Found::Nothing);
    };
    Ok(match serde_json::from_slice(&value.value) {
        Ok(Record::Relayed) => Found::Nothing,
        Ok(record) if value.is_join => Found::Record(record),
        Ok(Record::Waiting(then)) => Found::Record(Record::Waiting(Continuation {
            due_ms: 0,
            timer: None,
            cancelled_ms: None,
            ..then
        })),
        Ok(Record::TimedFanIn { .. } | Record::WaitingWithoutTimer(_)) | Err(_) => Found::Other,
        Ok(record) => Found::Record(record),
    })
}

/// Whether a KV write turns an existing value into an incomplete fan-in.
pub(crate) fn reopens_fan_in(put: &Put, old: &[u8]) -> bool {
    let is_open =
        |value| serde_json::from_slice(value).is_ok_and(|it: Record| it.open_children().is_some());
    put.key.starts_with(FAN_IN_PREFIX) && is_open(&put.value) && !is_open(old)
}

/// Finds the waiter of the event `id` in this queue, if it waits without a timer or was cancelled
/// while doing so.
pub(crate) fn untimed_waiter(
    rows: &impl Read,
    queue: QueueId,
    name: &str,
    epoch: [u64; 2],
    id: &str,
) -> Result<Option<Continuation>, StoreError> {
    let Some(key) = KvKey::of(id).ok().filter(|_| id.starts_with(EVENT_PREFIX)) else {
        return Ok(None);
    };
    let then = match read(rows, queue.namespace, key)? {
        Found::Record(Record::WaitingWithoutTimer(then)) => then,
        Found::Record(Record::Waiting(then)) if then.cancelled_ms.is_some() => then,
        _ => return Ok(None),
    };
    Ok((then.queue == name && then.is_current(Some(epoch))).then_some(then))
}

pub(crate) enum Found {
    Nothing,
    Record(Record),
    /// The KV key holds a value that is not the record of a fan-in or event.
    Other,
}

impl Found {
    /// Returns the stored record of the fan-in or event, if any. Refuses `join` if it does not
    /// match that record.
    pub(crate) fn into_matching_record(self, join: &Join) -> Result<Option<Record>, Refusal> {
        let refuse = |problem: String| {
            Err(Refusal::Invalid {
                field: STEP_FIELD,
                problem: format!("{:?} {problem}", join.key).into(),
            })
        };
        let unfit =
            || refuse("holds a value that is no record of this step; use another name".into());
        let record = match self {
            Self::Nothing => return Ok(None),
            Self::Other => return unfit(),
            Self::Record(record) => record,
        };
        let of = match &record {
            Record::FanIn(children)
            | Record::TimedFanIn { children, .. }
            | Record::ExpiredFanIn(children) => Some(children.of),
            _ => None,
        };
        match (join.kind(), of) {
            (JoinKind::Child | JoinKind::Timeout, Some(of)) if of != join.of => refuse(format!(
                "was started with another number of children than {}",
                join.of
            )),
            (JoinKind::Child | JoinKind::Timeout, None)
            | (JoinKind::Wait | JoinKind::Signal, Some(_)) => unfit(),
            (JoinKind::Wait, None) if !matches!(record, Record::Early(_)) => {
                refuse("has had a waiter already; use another name, or delete that key".into())
            }
            _ => Ok(Some(record)),
        }
    }
}

/// The keys of the index rows for a KV value that holds a fan-in or event. These rows have empty
/// values.
pub(crate) fn index_rows(namespace: u32, name: KvKey<'_>, value: &Value) -> Vec<Key> {
    let record = value
        .is_join
        .then(|| serde_json::from_slice::<Record>(&value.value).ok())
        .flatten();
    let Some(record) = record else {
        return Vec::new();
    };
    let queue = match &record {
        Record::Waiting(then) if then.due_ms != 0 => Some(&then.queue),
        _ => record.open_children().map(|children| &children.queue),
    };
    let open = queue.map(|queue| key::open_join(namespace, queue, name));
    let timer =
        (record.due_ms() != 0).then(|| key::deadline_join(record.due_ms(), namespace, name));
    open.into_iter().chain(timer).collect()
}

pub(crate) fn rejections(rows: &impl Read, namespace: u32) -> Result<Rejections, StoreError> {
    let value: Option<Value> = row::get(rows, &key::kv(namespace, KvKey::stored(REJECTED_KEY)?))?;
    Ok(value
        .and_then(|value| serde_json::from_slice(&value.value).ok())
        .unwrap_or_default())
}
