//! Determines which namespace each row belongs to, and so which rows move with a namespace to
//! another shard.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::key::{self, Due};
use super::row::{Consumer, Job, Producer, StoredParcel, Unsent, decode};
use super::{Key, Table};
use crate::command::StepOutcome;
use crate::limits::KEY_BYTES_MAX;
use crate::memory::MemoryStore;
use crate::store::{Read, StoreError};

/// What a row belongs to, which decides whether the row moves in a shard split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowOwner {
    /// The row belongs to the shard itself: its time and counters, its copy of the catalogue, or
    /// its audit records.
    Shard,
    /// The namespace or partition with this id.
    Namespace(u32),
    /// The row is garbage that awaits a sweep, and its namespace is no longer known. It may go to
    /// any shard.
    Any,
}

/// How to find the namespace that owns a row, which depends on the row's table.
enum Rule {
    Shard,
    /// The row's key begins with the namespace id, after the table byte.
    Prefix,
    Lookup(fn(&dyn Read, &[u8], Bytes) -> Result<RowOwner, StoreError>),
}

fn ownership_rule_of(table: Table) -> Rule {
    use Rule::{Lookup, Prefix, Shard};
    use Table as T;
    fn owned_by_namespace(namespace: u32) -> Result<RowOwner, StoreError> {
        Ok(RowOwner::Namespace(namespace))
    }
    match table {
        T::Meta | T::NamespaceTombstone | T::Act => Shard,
        T::User | T::Caller | T::Heir | T::Placement => Shard,
        T::Namespace | T::Kv | T::OpenJoin | T::ConsumerName | T::ProducerName => Prefix,
        T::QueueName | T::Queue | T::Options | T::Tombstone | T::TombstoneOrder => Prefix,
        T::Chunk | T::Body | T::BodySizes | T::Pin | T::Link | T::Log => Prefix,
        T::MessageId | T::Latest | T::LatestIn | T::Trace => Prefix,
        T::SubName | T::Sub | T::SubOptions | T::Filter | T::Forward => Prefix,
        T::SubConsumer | T::Waiting | T::Held | T::Failures | T::Status => Prefix,
        T::Run | T::ReadyRun | T::ParkedRun => Prefix,
        T::Lane | T::Queued | T::Next | T::ParkedLane => Prefix,
        T::Tenant | T::Throttled | T::Unthrottled | T::Bucket => Prefix,
        T::Routes | T::Route | T::Exchange | T::Binding | T::Bound | T::Outbox => Prefix,
        T::Transit | T::TransitOrder | T::Tagged | T::Onward => Prefix,
        T::Relayed | T::Passed | T::Avoided => Prefix,
        T::Journal | T::JournalEntry | T::ReturnAddress => Prefix,
        T::FinishedId | T::FinishedRun => Prefix,
        T::BindingCount => Lookup(|_, key, _| namespace_at(key, 2)),
        T::NamespaceName => Lookup(|_, _, value| namespace_at(&value, 0)),
        T::Parcel => Lookup(|_, key, it| namespace_at(&decode::<StoredParcel>(key, it)?.outbox, 1)),
        T::Consumer => {
            Lookup(|_, key, value| owned_by_namespace(decode::<Consumer>(key, value)?.namespace))
        }
        T::Producer => {
            Lookup(|_, key, value| owned_by_namespace(decode::<Producer>(key, value)?.namespace))
        }
        T::Job => Lookup(|_, key, value| owned_by_namespace(decode::<Job>(key, value)?.namespace)),
        T::Pending => {
            Lookup(|_, key, value| owned_by_namespace(decode::<Unsent>(key, value)?.namespace))
        }
        T::ProducerRun | T::Receipt => Lookup(|store, key, _| producer_owner(store, key, 1)),
        T::Deadline => Lookup(|store, key, _| timer_owner(store, key)),
        T::Garbage => Lookup(|_, key, value| garbage_owner(key, value)),
    }
}

fn rule_of_key(key: &[u8]) -> Option<Rule> {
    Table::try_from(i32::from(*key.first()?))
        .ok()
        .map(ownership_rule_of)
}

/// Finds the owner of a row of `store`.
///
/// # Errors
/// The row cannot be decoded, or the store fails.
pub fn owner_of(store: &dyn Read, key: &[u8], value: Bytes) -> Result<RowOwner, StoreError> {
    match rule_of_key(key).ok_or_else(|| unknown_owner_error(key))? {
        Rule::Shard => Ok(RowOwner::Shard),
        Rule::Prefix => namespace_at(key, 1),
        Rule::Lookup(find) => find(store, key, value),
    }
}

/// Whether a row with this key can belong to a namespace.
pub(crate) fn can_move(key: &[u8]) -> bool {
    let is_marker = *key == *key::departure() || *key == *key::importing();
    let is_owned = matches!(rule_of_key(key), Some(Rule::Prefix | Rule::Lookup(_)));
    is_owned && !is_marker && key.len() <= KEY_BYTES_MAX
}

/// The namespace of a row, if it can be determined from the key alone.
pub(crate) fn namespace_of_key(key: &[u8]) -> Option<u32> {
    let owner = match rule_of_key(key)? {
        Rule::Prefix => namespace_at(key, 1),
        _ if key[0] == Table::Deadline as u8 => timer_owner(&MemoryStore::default(), key),
        _ => return None,
    };
    match owner {
        Ok(RowOwner::Namespace(id)) => Some(id),
        _ => None,
    }
}

/// The result of one step of a scan for the rows of the namespaces that a split moves.
pub(crate) struct Scanned {
    /// The key, value and owner of the row found. `None` unless the row belongs to a scanned
    /// namespace, or may go to [any shard](RowOwner::Any).
    pub(crate) row: Option<(Bytes, Bytes, RowOwner)>,
    /// Where the scan continues.
    pub(crate) next: Key,
}

/// Advances a scan for the rows of `namespaces` by one step from the key `from`, with at most one
/// search of the store. In tables whose keys start with a namespace id, the rows of other
/// namespaces are skipped unread. Returns `None` after the last table.
pub(crate) fn advance_scan(
    store: &dyn Read,
    namespaces: &BTreeSet<u32>,
    from: &Key,
) -> Result<Option<Scanned>, StoreError> {
    let table = Key::read(&from[..1])?;
    let skip_to = |next| Ok(Some(Scanned { row: None, next }));
    let range = match rule_of_key(from) {
        None => return Ok(None),
        Some(Rule::Shard) => return skip_to(table.end()),
        Some(Rule::Lookup(_)) => table,
        Some(Rule::Prefix) => {
            let id = std::array::from_fn(|at| from.get(1 + at).copied().unwrap_or(0));
            match namespaces.range(u32::from_be_bytes(id)..).next() {
                Some(id) => Key::read(&[&table[..], &id.to_be_bytes()].concat())?,
                None => return skip_to(table.end()),
            }
        }
    };
    let Some((key, value)) = store.first(std::cmp::max(&from[..], &range[..]), &range.end())?
    else {
        return skip_to(range.end());
    };
    let next = match Key::read(&key)? {
        longest if longest.len() == KEY_BYTES_MAX => longest.end(),
        other => other.next(),
    };
    let owner = owner_of(store, &key, value.clone())?;
    let row = owner.goes_with(namespaces).then_some((key, value, owner));
    Ok(Some(Scanned { row, next }))
}

impl RowOwner {
    /// Whether a shard that has these namespaces needs the row.
    pub fn goes_with(self, namespaces: &BTreeSet<u32>) -> bool {
        self == Self::Any || self.is_among(namespaces)
    }

    /// Whether the row's owner is one of these namespaces.
    pub fn is_among(self, namespaces: &BTreeSet<u32>) -> bool {
        matches!(self, Self::Namespace(id) if namespaces.contains(&id))
    }
}

fn timer_owner(store: &dyn Read, key: &[u8]) -> Result<RowOwner, StoreError> {
    /// The offset in a timer's key of the fields that follow its time and kind.
    const FIELDS: usize = 10;
    match key::deadline(key)?
        .1
        .ok_or_else(|| unknown_owner_error(key))?
    {
        Due::Lease | Due::Retry | Due::Delay | Due::Expiry | Due::Kv | Due::Join => {
            namespace_at(key, FIELDS)
        }
        Due::Retain | Due::Unused | Due::Compaction | Due::Appender | Due::Runs | Due::Cut => {
            namespace_at(key, FIELDS)
        }
        Due::Status | Due::Refill => namespace_at(key, FIELDS + 1),
        Due::Outbox => namespace_at(&key::of_deadline_outbox(key)?.1, 1),
        Due::IdleProducer => producer_owner(store, key, FIELDS),
        Due::Job => {
            let job = key::job(u64::from_be_bytes(bytes_at(key, FIELDS)?));
            row_owner(store, &job)
        }
    }
}

/// The owner of a row in [`Table::Garbage`], whose documentation lists the kinds of row.
fn garbage_owner(key: &[u8], value: Bytes) -> Result<RowOwner, StoreError> {
    match key.get(1) {
        _ if *key == *key::unmeasured_logs() => Ok(RowOwner::Any),
        Some(2) => Ok(RowOwner::Any),
        Some(0 | 1 | 3..=7 | 9..=13 | 15 | 16 | 18) => namespace_at(key, 2),
        Some(19 | 20) => Ok(RowOwner::Shard),
        Some(8) => namespace_at(key, 3),
        Some(14) => decode(key, value).map(|it: Unsent| RowOwner::Namespace(it.namespace)),
        Some(17) => decode(key, value).map(|it: StepOutcome| RowOwner::Namespace(it.namespace)),
        _ => Err(unknown_owner_error(key)),
    }
}

/// Finds the namespace of the producer session whose id is at `offset` in `key`.
fn producer_owner(store: &dyn Read, key: &[u8], offset: usize) -> Result<RowOwner, StoreError> {
    let producer = u64::from_be_bytes(bytes_at(key, offset)?);
    row_owner(store, &key::producer(producer))
}

/// Looks up the row at `key` and returns what it belongs to. That row may have been deleted.
pub(crate) fn row_owner(store: &dyn Read, key: &Key) -> Result<RowOwner, StoreError> {
    let found = store.get(key)?;
    found.map_or(Ok(RowOwner::Any), |value| owner_of(store, key, value))
}

/// Parses the namespace id at `offset` in `bytes`, as the owner of a row.
fn namespace_at(bytes: &[u8], offset: usize) -> Result<RowOwner, StoreError> {
    bytes_at(bytes, offset).map(|id| RowOwner::Namespace(u32::from_be_bytes(id)))
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Result<[u8; N], StoreError> {
    let found = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    found.copied().ok_or_else(|| unknown_owner_error(bytes))
}

fn unknown_owner_error(key: &[u8]) -> StoreError {
    StoreError(format!("cannot find the owner of the row {key:02x?}"))
}
