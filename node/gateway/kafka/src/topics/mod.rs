//! Topics: every queue whose name Kafka allows. Those that Kafka clients create are log queues.

pub(crate) mod acls;
pub(crate) mod admin;
pub(crate) mod configs;
pub(crate) mod metadata;
pub(crate) mod settings;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_machine::read::LogInfo;
use quorate_node::service::{Context, Service};
use quorate_terms::limits::QUEUE_NAME_BYTES_MAX;
use twox_hash::XxHash3_64;
use uuid::Uuid;

use crate::caller::Caller;
use crate::cluster::{self, Topic};
use crate::fault::Fault;

const KNOWN_MAX: usize = 200_000;

/// What the homes said last, by namespace and by the hash in a topic's id. With it, clients still find the
/// leaders of other shards while a home is down.
#[derive(Default)]
pub(crate) struct Known(Mutex<BTreeMap<(String, u64), Topic>>);

pub(crate) fn is_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=QUEUE_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_legal)
        && ![".", ".."].contains(&name)
}

fn hash(name: &str) -> u64 {
    XxHash3_64::oneshot(name.as_bytes())
}

impl Topic {
    pub(crate) fn of(log: &LogInfo) -> Self {
        Self { name: log.name.clone(), origin: log.origin, partitions: log.partitions }
    }

    /// A queue that is created again gets another.
    pub(crate) fn id(&self) -> Uuid {
        Uuid::from_u64_pair(self.origin, hash(&self.name))
    }
}

/// On the home: the topics that have these names, or all.
pub(crate) fn list(
    service: &Service,
    context: &Context,
    names: Option<Vec<String>>,
) -> Result<Vec<Topic>, Fault> {
    let logs = match names {
        Some(names) => names.iter().filter_map(|name| service.log(context, name).ok()).collect(),
        None => service.logs(context)?,
    };
    Ok(logs.iter().filter(|log| is_name(&log.name)).map(Topic::of).collect())
}

/// On any node: the same, and whether that is current. The caller may not see each of them.
pub(crate) async fn find(caller: &Caller, names: Option<Vec<String>>) -> (Vec<Topic>, bool) {
    let (listed, namespace) = (cluster::list(caller, names.clone()).await, &caller.login.namespace);
    let mut known = caller.gateway.topics.0.lock();
    let keys = match &names {
        Some(names) => Vec::from_iter(names.iter().map(|name| (namespace.clone(), hash(name)))),
        None => known
            .range((namespace.clone(), 0)..=(namespace.clone(), u64::MAX))
            .map(|(key, _)| key.clone())
            .collect(),
    };
    let (topics, is_current) = listed.unwrap_or_default();
    if !is_current {
        // A follower may lack a new topic that this node has heard of.
        let remembered = keys.iter().filter_map(|key| known.get(key).cloned());
        let all = BTreeMap::from_iter(topics.into_iter().chain(remembered).map(|it| (it.name.clone(), it)));
        return (all.into_values().collect(), false);
    }
    keys.iter().for_each(|key| drop(known.remove(key)));
    if known.len() > KNOWN_MAX {
        known.clear();
    }
    known.extend(topics.iter().map(|topic| ((namespace.clone(), hash(&topic.name)), topic.clone())));
    (topics, true)
}

/// The names for some topic ids. A topic of such a name may have been deleted since.
pub(crate) async fn names_of(caller: &Caller, ids: &[Uuid]) -> BTreeMap<Uuid, String> {
    let look = || {
        let known = caller.gateway.topics.0.lock();
        let found =
            ids.iter().filter_map(|id| known.get(&(caller.login.namespace.clone(), id.as_u64_pair().1)));
        BTreeMap::from_iter(found.map(|topic| (topic.id(), topic.name.clone())))
    };
    let mut found = look();
    if !ids.iter().all(|id| found.contains_key(id)) {
        find(caller, None).await;
        found = look();
    }
    found
}
