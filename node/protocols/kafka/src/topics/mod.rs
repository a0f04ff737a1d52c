//! Kafka's view of queues: each queue whose name Kafka allows is a topic. Topics that Kafka clients
//! create are log queues.

pub(crate) mod acls;
pub(crate) mod admin;
pub(crate) mod configs;
pub(crate) mod metadata;
pub(crate) mod withheld;

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::read::LogInfo;
use quorate_service::error::QueryError;
use quorate_service::{Context, Service};
use uuid::Uuid;

use crate::caller::Caller;
use crate::cluster;
use crate::fault::Fault;
use crate::state::topics::{Topic, hash, is_name};

const KNOWN_MAX: usize = 200_000;

/// Lists the named topics, or all of them. Runs on the home shard.
pub(crate) async fn list(
    service: &Service,
    context: &Context,
    names: Option<Vec<String>>,
) -> Result<Vec<Topic>, Fault> {
    let mut logs = if names.is_none() {
        service.logs(context).await?
    } else {
        Vec::new()
    };
    for name in names.into_iter().flatten() {
        tokio::task::coop::consume_budget().await;
        logs.extend(find_log(service, context, &name)?);
    }
    Ok(logs
        .iter()
        .filter(|log| is_name(&log.name))
        .map(Topic::of)
        .collect())
}

/// Looks up a topic's queue. Returns `None` if the queue is missing or hidden from the caller.
/// While the namespace is moving, returns an error instead of `None`. Clients would drop their
/// buffered records if the topic were reported as missing.
pub(crate) fn find_log(
    service: &Service,
    context: &Context,
    name: &str,
) -> Result<Option<LogInfo>, QueryError> {
    match service.log(context, name) {
        Err(QueryError::Refused(_) | QueryError::Denied(_)) => Ok(None),
        found => found.map(Some),
    }
}

/// Like [`list`], but runs on any node and also returns whether the list is current. The list is
/// not filtered by the caller's permissions.
pub(crate) async fn find(caller: &Caller, names: Option<Vec<String>>) -> (Vec<Topic>, bool) {
    let listed = cluster::list(caller, names.clone()).await;
    let namespace = &caller.login.namespace;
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
        // Add the cached topics, since the follower that answered may not know a recently created
        // topic.
        let remembered = keys.iter().filter_map(|key| known.get(key).cloned());
        let all = BTreeMap::from_iter(
            topics
                .into_iter()
                .chain(remembered)
                .map(|it| (it.name.clone(), it)),
        );
        return (all.into_values().collect(), false);
    }
    keys.iter().for_each(|key| drop(known.remove(key)));
    if known.len() > KNOWN_MAX {
        known.clear();
    }
    known.extend(
        topics
            .iter()
            .map(|topic| ((namespace.clone(), hash(&topic.name)), topic.clone())),
    );
    (topics, true)
}

/// Resolves topic ids to names. Names may come from the cache, so a topic may no longer exist.
pub(crate) async fn names_of(caller: &Caller, ids: &[Uuid]) -> BTreeMap<Uuid, String> {
    let found = known_names(caller, ids.iter().copied());
    if ids.iter().all(|id| found.contains_key(id)) {
        return found;
    }
    find(caller, None)
        .await
        .0
        .into_iter()
        .map(|topic| (topic.id(), topic.name))
        .collect()
}

/// Like [`names_of`], for ids that each come with a partition. It reads this node's replicas, so it
/// works while the home shard is down.
pub(crate) async fn names_in_replicas(
    caller: &Caller,
    ids: Vec<(Uuid, i32)>,
) -> BTreeMap<Uuid, String> {
    let mut found = known_names(caller, ids.iter().map(|it| it.0));
    let mut searched = BTreeSet::new();
    for (id, partition) in ids {
        if found.contains_key(&id)
            || !searched.insert(partition)
            || caller.charge_steps(1).await.is_err()
        {
            continue;
        }
        let Ok(context) = caller.replica(partition) else {
            continue;
        };
        let topics = list(caller.service(), &context, None)
            .await
            .unwrap_or_default();
        // Ignore the error if this exceeds the request's work limit. The next call to
        // `charge_steps` then fails.
        drop(caller.charge_steps(topics.len() / 4).await);
        let mut known = caller.gateway.topics.0.lock();
        for topic in topics {
            found.insert(topic.id(), topic.name.clone());
            if known.len() < KNOWN_MAX {
                known.insert((caller.login.namespace.clone(), hash(&topic.name)), topic);
            }
        }
    }
    found
}

fn known_names(caller: &Caller, ids: impl Iterator<Item = Uuid>) -> BTreeMap<Uuid, String> {
    let name = |id: Uuid| {
        let known = caller.gateway.topics.0.lock();
        known
            .get(&(caller.login.namespace.clone(), id.as_u64_pair().1))
            .map(|it| (it.id(), it.name.clone()))
    };
    BTreeSet::from_iter(ids)
        .into_iter()
        .filter_map(name)
        .collect()
}
