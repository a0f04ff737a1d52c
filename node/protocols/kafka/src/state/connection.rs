//! The state of one connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use quorate_service::access::credentials::Credentials;
use tokio::time::Instant;
use uuid::Uuid;

/// A connection's namespace, credentials and listener.
#[derive(Clone, Default)]
pub(crate) struct Login {
    pub(crate) namespace: String,
    pub(crate) credentials: Credentials,
    pub(crate) listener: usize,
}

/// State that a connection keeps between requests.
#[derive(Default)]
pub(crate) struct Peer {
    /// The client's address, as Kafka shows it.
    pub(crate) host: String,
    pub(crate) share: Mutex<Option<Session>>,
    pub(crate) matches: Mutex<Matches>,
    pub(crate) gaps: Mutex<Gaps>,
    /// The client has closed the connection while it was throttled.
    pub(crate) is_gone: AtomicBool,
}

/// Caches which topics match a connection's last subscription pattern. The pattern and the topic
/// names are stored as hashes.
#[derive(Default)]
pub(crate) struct Matches {
    pub(crate) pattern: u128,
    pub(crate) by_name: BTreeMap<u128, bool>,
}

/// Known offset ranges without records, by shard and queue. The connection remembers them because
/// the oldest record formats cannot tell a client to skip a range.
type Gaps = BTreeMap<(u32, u64), std::ops::Range<u64>>;

/// A topic id and a partition.
pub(crate) type Key = (Uuid, i32);

/// The share session of a connection.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) group: String,
    pub(crate) member: String,
    /// The expected epoch of the next request.
    pub(crate) epoch: i32,
    pub(crate) wanted: BTreeSet<Key>,
    pub(crate) leases: BTreeMap<Key, Leases>,
    /// A counter that rotates which partition is read first, so that none starves.
    pub(crate) turn: usize,
}

/// The token and expiry time of each lease, by offset.
pub(crate) type Leases = BTreeMap<i64, (u64, Instant)>;
