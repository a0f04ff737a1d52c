//! The records of fan-ins and events. They are JSON values in the KV, in a format that clients from
//! before version 7 read and write themselves.
//!
//! Such an old client fails on a `Record` variant that it does not know. The failure is intended.
//! Without it, the client would lose the record's timeout, or start a second record for the same
//! name.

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

/// The KV key that lists the latest rejected changes to fan-ins and events. A change relayed from
/// another partition is rejected if it does not match the stored state.
pub(crate) const REJECTED_KEY: &str = "$rejected-steps";
/// The maximum number of a fan-in's unfinished children to report.
const MISSING_MAX: usize = 10;

/// Whether the message being published belongs to a fan-in or an event, and so which limits it is
/// exempt from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Joining {
    No,
    Yes,
    /// The message of a fan-in or event is exempt from the byte quota. The quota was already
    /// checked when the fan-in or event began.
    Exempt,
    /// The message of a signalled event is exempt from the byte quota and the queue's length
    /// limits. The message takes the place of the delayed message that served as the event's timer.
    /// Without the exemption, a queue full of timers could accept no signal.
    Replacing,
}

impl Joining {
    pub(crate) fn of(parcel: &Parcel) -> Self {
        match parcel.is_join {
            false => Self::No,
            // Only a message of bounded size is exempt. The bound is above
            // `KEPT_MESSAGE_BYTES_MAX`, to allow for the headers that were added to the message,
            // including the event's payload.
            true if parcel.messages.len() <= KEPT_MESSAGE_BYTES_MAX + 2 * EVENT_BYTES_MAX => {
                Self::Exempt
            }
            true => Self::Yes,
        }
    }

    /// Runs `publish` with this exemption from limits. If a wider exemption is already in force,
    /// that one applies.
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
    /// A wait for an event. A delayed message in this partition serves as the timer for its
    /// timeout.
    Waiting(Continuation),
    /// A wait for an event, without the delayed message that usually serves as its timer. There are
    /// two causes: the queue refused the timer, or the wait publishes to another partition and a
    /// timer would have counted against this partition's limits.
    WaitingWithoutTimer(Continuation),
    /// The event was signalled before anyone waited for it.
    Early(String),
    /// The event was signalled after the wait had timed out.
    Late(String),
    Delivered,
    /// A marker that this partition has relayed a change to the fan-in or event, whose state is in
    /// another partition. Treated as if the key were absent.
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
    /// The partition that stores the state of the fan-in or event, as `namespace@partition`. The
    /// name is stored because a timeout needs it, and is triggered by a timer instead of by a
    /// command that names the partition.
    #[serde(default)]
    pub(crate) namespace: String,
    /// The id and purge count ([`epoch`]) that the target queue had when the wait began. `None` if
    /// the queue did not exist. Only a wait without a timer message uses this, to notice that the
    /// queue was purged or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch: Option<[u64; 2]>,
    /// The position of the delayed message that serves as the timer of a wait for an event. The
    /// message id cannot identify the timer, because the previous wait for this event used the same
    /// id, and its message may arrive late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) timer: Option<u64>,
    /// When the wait for the event was cancelled. Only set if the wait has no delayed message as
    /// its timer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cancelled_ms: Option<u64>,
}

/// A queue's id and purge count. The pair changes when the queue is recreated or purged. Either
/// change ends the waits for events that would publish to the queue.
pub(crate) fn epoch(id: QueueId, queue: &Queue) -> [u64; 2] {
    [id.queue, queue.waiter_purges]
}

/// The value stored under [`REJECTED_KEY`]: how many relayed changes to fan-ins and events were
/// rejected, and the latest of them, oldest first.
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

    /// The number of the fan-in's finished children.
    pub(crate) fn done_count(&self) -> u32 {
        self.of.saturating_sub(self.remaining)
    }

    /// The indexes of the fan-in's first few unfinished children.
    pub(crate) fn first_missing_indexes(&self) -> Vec<u32> {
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

    /// Whether the target queue was neither purged nor deleted since the wait for the event began.
    /// `epoch` is the queue's current id and purge count, if it exists.
    pub(crate) fn is_current(&self, epoch: Option<[u64; 2]>) -> bool {
        self.epoch.is_none() || self.epoch == epoch
    }

    /// Returns this continuation with a new due time.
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

    /// Whether this is an incomplete fan-in, or an event that still lacks either its signal or its
    /// wait.
    pub(crate) fn is_open(&self) -> bool {
        self.open_children().is_some()
            || matches!(
                self,
                Self::Waiting(_) | Self::WaitingWithoutTimer(_) | Self::Early(_)
            )
    }

    /// One transaction may both delete a fan-in's or event's key and report a finished child or a
    /// signal for it. Returns whether the record is kept in that case. A timed-out fan-in is kept
    /// too, or its late children would start a new fan-in.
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

/// Whether this is the message that a wait for an event publishes. Such a message is deduplicated
/// by the event's stored state, not by id: the queue may still hold an earlier wait's message with
/// the same id.
pub(crate) fn is_waiter(message: &Message) -> bool {
    message.id.starts_with(EVENT_PREFIX)
        && message
            .headers
            .iter()
            .any(|header| header.name == EVENT_HEADER || header.name == TIMEOUT_HEADER)
}

/// A hash of a queue name and a message key, or `None` if the key is empty. A `Join` that waits to
/// be relayed is indexed by this hash of the message that it will publish.
pub(crate) fn message_tag(queue: &str, key: &[u8]) -> Option<u64> {
    (!key.is_empty()).then(|| lane_of(&[queue.as_bytes(), b"\0", key].concat()) | 2)
}

/// A hash of a fan-in's or event's name. A `Join` that waits to be relayed is indexed by this hash.
/// The two low bits distinguish it from the other kinds of hash in the same index.
pub(crate) fn name_tag(key: &str, is_removal: bool) -> u64 {
    lane_of(key.as_bytes()) << 2 | u64::from(is_removal)
}

/// The hash by which an event's signals are indexed while they wait to be relayed. It takes the
/// place of a [`message_tag`], because a signal has no message.
pub(crate) fn signal_tag(key: &str) -> u64 {
    name_tag(key, false) | 2
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    // Strings and integers always serialise.
    serde_json::to_vec(value).unwrap_or_default().into()
}

/// Reads the fan-in or event record under a KV key.
///
/// Any user with a grant on the key can write the record. Some of its fields cause a publish
/// without a further permission check. Those fields are therefore trusted only if the state machine
/// wrote the record.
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

/// Finds the wait for the event `id`. Returns it only if it publishes to this queue and has no
/// delayed message as its timer. The wait may have been cancelled.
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
    /// Returns the stored state of the fan-in or event, if any. Refuses `join` if it does not match
    /// that state.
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
