//! Topic names and ids, the cache of topic metadata, and the topics that must not be auto-created.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::read::LogInfo;
use quorate_terms::limits::QUEUE_NAME_BYTES_MAX;
use tokio::time::Instant;
use twox_hash::XxHash3_64;
use uuid::Uuid;

/// A cache of topic metadata, by namespace and by the hash in the topic id. It lets clients find
/// partition leaders in other shards while the namespace's home shard is down.
#[derive(Default)]
pub(crate) struct TopicCache(pub(crate) Mutex<BTreeMap<(String, u64), Topic>>);

pub(crate) fn is_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=QUEUE_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_legal)
        && ![".", ".."].contains(&name)
}

pub(crate) fn hash(name: &str) -> u64 {
    XxHash3_64::oneshot(name.as_bytes())
}

/// What Metadata says about a queue.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Topic {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// The id that distinguishes the topic from others that had its name; see
    /// [`quorate_machine::read::LogInfo::origin`].
    #[prost(uint64, tag = "2")]
    pub(crate) origin: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) partitions: u32,
}

impl Topic {
    pub(crate) fn of(log: &LogInfo) -> Self {
        Self {
            name: log.name.clone(),
            origin: log.origin,
            partitions: log.partitions,
        }
    }

    /// The topic id. A recreated queue gets a new one.
    pub(crate) fn id(&self) -> Uuid {
        Uuid::from_u64_pair(self.origin, hash(&self.name))
    }
}

const DELETED_MS: u64 = 3000;
pub(crate) const REFUSED_MS: u64 = 600_000;
/// Maximum withheld topics (those that must not be auto-created) in memory per namespace.
const TOPICS_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WithholdReason {
    /// The topic was deleted. If it were not withheld, clients that still use it would recreate it
    /// at once.
    Deleted,
    /// An explicit request to create the topic was refused. If the topic were not withheld, the
    /// client would continue with an auto-created topic, whose default settings may delete the
    /// client's records.
    Refused,
}

impl WithholdReason {
    fn expires_at(self) -> Instant {
        Instant::now()
            + Duration::from_millis(if self == Self::Deleted {
                DELETED_MS
            } else {
                REFUSED_MS
            })
    }
}

/// Expiry time and reason, by the hash of the topic's name.
type Topics = BTreeMap<u64, (Instant, WithholdReason)>;

/// The topics that must not be auto-created for now, by namespace. Kept in memory only.
#[derive(Default)]
pub(crate) struct Withheld(Mutex<BTreeMap<String, Topics>>);

impl Withheld {
    pub(crate) fn add(&self, namespace: &str, topic: &str, why: WithholdReason) {
        let mut all = self.0.lock();
        let own = all.entry(namespace.into()).or_default();
        if own.len() >= TOPICS_MAX {
            let mut ends = Vec::from_iter(own.values().map(|it| it.0));
            let (_, median, _) = ends.select_nth_unstable(TOPICS_MAX / 2);
            own.retain(|_, (until, _)| until > median);
        }
        own.insert(hash(topic), (why.expires_at(), why));
    }

    /// Whether the topic must not be auto-created. A refused topic stays withheld for as long as
    /// clients keep asking for it.
    pub(crate) fn contains(&self, namespace: &str, topic: &str) -> bool {
        let mut all = self.0.lock();
        let found = all
            .get_mut(namespace)
            .and_then(|own| own.get_mut(&hash(topic)));
        let Some((until, why)) = found.filter(|it| it.0 > Instant::now()) else {
            return false;
        };
        if *why == WithholdReason::Refused {
            *until = why.expires_at();
        }
        true
    }
}
