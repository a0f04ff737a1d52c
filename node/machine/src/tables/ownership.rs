//! Determines which namespace each row belongs to, and so which rows move with a namespace to
//! another shard.

use bytes::Bytes;

use super::key::{self, Due};
use super::row::{self, Consumer, Job, Producer, StoredParcel, Unsent};
use super::{Key, Table};
use crate::command::StepOutcome;
use crate::store::{Read, StoreError};

/// What a row belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowOwner {
    /// The shard: its time and counters, its copy of the catalogue, and its audit records.
    Shard,
    /// The namespace or partition with this id.
    Namespace(u32),
    /// The row is garbage that awaits a sweep, and its namespace is no longer known. It may go to
    /// any shard.
    Any,
}

/// Finds the owner of a row of `store`.
///
/// # Errors
/// The row cannot be decoded, or the store fails.
pub fn owner_of(store: &impl Read, key: &[u8], value: Bytes) -> Result<RowOwner, StoreError> {
    use Table as T;
    let table = Table::try_from(i32::from(u8::from_be_bytes(field(key, 0)?)));
    let of_value = |namespace| Ok(RowOwner::Namespace(namespace));
    match table.map_err(|_| unknown_owner_error(key))? {
        T::Meta | T::NamespaceTombstone | T::Act => Ok(RowOwner::Shard),
        T::User | T::Caller | T::Heir | T::Placement => Ok(RowOwner::Shard),
        T::Namespace | T::Kv | T::OpenJoin | T::ConsumerName | T::ProducerName => {
            namespace_at(key, 1)
        }
        T::QueueName | T::Queue | T::Options | T::Tombstone | T::TombstoneOrder => {
            namespace_at(key, 1)
        }
        T::Chunk | T::Body | T::BodySizes | T::Pin | T::Link | T::Log => namespace_at(key, 1),
        T::MessageId | T::Latest | T::LatestIn | T::Trace => namespace_at(key, 1),
        T::SubName | T::Sub | T::SubOptions | T::Filter | T::Forward => namespace_at(key, 1),
        T::SubConsumer | T::Waiting | T::Held | T::Failures | T::Status => namespace_at(key, 1),
        T::Run | T::ReadyRun | T::ParkedRun => namespace_at(key, 1),
        T::Lane | T::Queued | T::Next | T::ParkedLane => namespace_at(key, 1),
        T::Tenant | T::Throttled | T::Unthrottled | T::Bucket => namespace_at(key, 1),
        T::Routes | T::Route | T::Exchange | T::Binding | T::Bound | T::Outbox => {
            namespace_at(key, 1)
        }
        T::Transit | T::TransitOrder | T::Tagged | T::Onward => namespace_at(key, 1),
        T::Relayed | T::Passed | T::Avoided => namespace_at(key, 1),
        T::Journal | T::JournalEntry | T::ReturnAddress => namespace_at(key, 1),
        T::FinishedId | T::FinishedRun => namespace_at(key, 1),
        T::BindingCount => namespace_at(key, 2),
        T::NamespaceName => namespace_at(&value, 0),
        T::Parcel => namespace_at(&row::decode::<StoredParcel>(key, value)?.outbox, 1),
        T::Consumer => of_value(row::decode::<Consumer>(key, value)?.namespace),
        T::Producer => of_value(row::decode::<Producer>(key, value)?.namespace),
        T::Job => of_value(row::decode::<Job>(key, value)?.namespace),
        T::Pending => of_value(row::decode::<Unsent>(key, value)?.namespace),
        T::ProducerRun | T::Receipt => producer_owner(store, key, 1),
        T::Deadline => timer_owner(store, key),
        T::Garbage => garbage_owner(key, value),
    }
}

fn timer_owner(store: &impl Read, key: &[u8]) -> Result<RowOwner, StoreError> {
    /// Where the fields after the time and the kind begin.
    const FIELDS: usize = 10;
    match key::deadline(key)?
        .1
        .ok_or_else(|| unknown_owner_error(key))?
    {
        Due::Lease | Due::Retry | Due::Delay | Due::Expiry | Due::Kv | Due::Join => {
            namespace_at(key, FIELDS)
        }
        Due::Retain | Due::Unused | Due::Compaction | Due::Appender | Due::Runs => {
            namespace_at(key, FIELDS)
        }
        Due::Status | Due::Refill => namespace_at(key, FIELDS + 1),
        Due::Outbox => namespace_at(&key::of_deadline_outbox(key)?.1, 1),
        Due::IdleProducer => producer_owner(store, key, FIELDS),
        Due::Job => {
            let job = key::job(u64::from_be_bytes(field(key, FIELDS)?));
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
        Some(8) => namespace_at(key, 3),
        Some(14) => row::decode(key, value).map(|it: Unsent| RowOwner::Namespace(it.namespace)),
        Some(17) => {
            row::decode(key, value).map(|it: StepOutcome| RowOwner::Namespace(it.namespace))
        }
        _ => Err(unknown_owner_error(key)),
    }
}

/// The owner of the producer whose id is at `offset`.
fn producer_owner(store: &impl Read, key: &[u8], offset: usize) -> Result<RowOwner, StoreError> {
    let producer = u64::from_be_bytes(field(key, offset)?);
    row_owner(store, &key::producer(producer))
}

/// The owner of another row, which may have been deleted.
fn row_owner(store: &impl Read, key: &Key) -> Result<RowOwner, StoreError> {
    let found = store.get(key)?;
    found.map_or(Ok(RowOwner::Any), |value| owner_of(store, key, value))
}

/// The namespace whose id is at `offset`.
fn namespace_at(bytes: &[u8], offset: usize) -> Result<RowOwner, StoreError> {
    field(bytes, offset).map(|id| RowOwner::Namespace(u32::from_be_bytes(id)))
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Result<[u8; N], StoreError> {
    let found = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    found.copied().ok_or_else(|| unknown_owner_error(bytes))
}

fn unknown_owner_error(key: &[u8]) -> StoreError {
    StoreError(format!("cannot find the owner of the row {key:02x?}"))
}
