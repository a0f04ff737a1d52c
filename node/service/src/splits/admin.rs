//! Begins and cancels splits, on the leader of shard 0.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::{Act, Placement, Split};
use quorate_machine::limits::{NAMESPACES_MAX, NODE_NAME_BYTES_MAX, SPLIT_NAMESPACES_MAX};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_storage::state::StateReader;
use quorate_terms::partitions::{bind, stored};
use tokio::time::Instant;

use crate::access::Need;
use crate::error::{CatalogueError, CommandError};
use crate::shards::{FIRST, ShardId};
use crate::{Context, Service};

/// After a request from a client without shard support, its namespace must stay in shard 0 for this
/// long.
const LEGACY_MEMORY: Duration = Duration::from_secs(24 * 3600);

/// When this node last admitted a client that knows only shard 0, by namespace.
#[derive(Default)]
pub(crate) struct LegacyClients(Mutex<BTreeMap<String, Instant>>);

impl LegacyClients {
    pub(crate) fn record(&self, namespace: &str) {
        let mut all = self.0.lock();
        if let Some(last) = all.get_mut(namespace) {
            *last = Instant::now();
        } else if (all.len() as u64) < NAMESPACES_MAX {
            all.insert(namespace.into(), Instant::now());
        }
    }

    fn has_used(&self, namespace: &str) -> bool {
        let last = self.0.lock().get(namespace).copied();
        last.is_some_and(|last| last.elapsed() < LEGACY_MEMORY)
    }
}

impl Service {
    /// Starts moving namespaces or partitions of one shard to a new shard, and returns the new
    /// shard's id. If `nodes` is empty, the planner chooses the new shard's nodes.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn split_shard(
        &self,
        context: &Context,
        names: &[String],
        nodes: Vec<String>,
        is_forced: bool,
    ) -> Result<ShardId, CommandError> {
        context.permit(Need::Admin)?;
        let names = BTreeSet::from_iter(names.iter().map(|name| stored(name).to_owned()));
        Refusal::unless_at_most("namespaces", names.len(), SPLIT_NAMESPACES_MAX, "")?;
        if names.contains("default") || names.contains("") {
            return Err(invalid(
                "partition 0 of default always stays in shard 0".into(),
            ));
        }
        let old = names.iter().find(|it| self.0.legacy_clients.has_used(it));
        if let Some(name) = old.filter(|_| !is_forced) {
            return Err(invalid(format!(
                "a client that knows only shard 0 has used {name} within a day, and would be \
                 refused afterwards. Upgrade it, or force the split"
            )));
        }
        let directory = &self.0.directory;
        let is_repeat = |split: &&Split| split.names().eq(names.iter().map(String::as_str));
        if let Some(split) = directory.catalogue().layout.open_split().filter(is_repeat) {
            return Ok(split.target);
        }
        let find = |state: &StateReader<'_>| {
            names
                .iter()
                .map(|it| read_placement_and_size(state, it))
                .collect()
        };
        let (found, _): (Vec<(Placement, u64)>, _) =
            self.query(context, [Need::Admin], find).await?;
        let sources = BTreeSet::from_iter(found.iter().map(|(it, _)| shard_of(it)));
        let source = match Vec::from_iter(sources)[..] {
            [source] => source,
            [] => return Err(invalid("name at least one".into())),
            ref several => {
                return Err(invalid(format!(
                    "must be in one shard, but are in {several:?}"
                )));
            }
        };
        if source == FIRST {
            let find = |state: &StateReader<'_>| find_stranded_partition(state, &names);
            if let (Some((first, other)), _) = self.query(context, [Need::Admin], find).await? {
                return Err(invalid(format!(
                    "partition 0 of {first} cannot leave shard 0 before {other}; name that too"
                )));
            }
        }
        let bytes = match source {
            FIRST => found.iter().map(|(_, bytes)| bytes).sum(),
            _ => {
                let usage = directory.usage(source, Vec::from_iter(names.clone())).await;
                let down = || CatalogueError::Busy(format!("shard {source} has no leader"));
                usage.ok_or_else(down)?.iter().map(|it| it.bytes).sum()
            }
        };
        let split = Split {
            source,
            placements: found.into_iter().map(|(it, _)| it).collect(),
            bytes,
            ..Split::default()
        };
        let target = Box::pin(directory.begin_split(split, nodes)).await?;
        let names = Vec::from_iter(names).join(", ");
        let mut subject = format!("{source} to shard {target}: {names}");
        subject.truncate(subject.floor_char_boundary(NODE_NAME_BYTES_MAX));
        self.record_audit(context, Act::MoveShard, subject, true)
            .await;
        directory.await_spread(self.shard(context)?).await;
        Ok(target)
    }

    /// Asks the source shard to abort the current split. The split completes anyway if the source
    /// has already released its namespaces.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn cancel_split(&self, context: &Context) -> Result<(), CommandError> {
        let change = self.0.directory.cancel_split();
        self.apply_admin_change(context, Act::MoveShard, "cancel the split".into(), change)
            .await
    }
}

/// Returns a namespace's placement and size. For a namespace in shard 0, the placement lists no
/// shards. For any other namespace, the size is unknown and given as 0.
fn read_placement_and_size(
    state: &StateReader<'_>,
    name: &str,
) -> Result<(Placement, u64), ReadError> {
    if let Some(placement) = read::placement(state, name)? {
        return Ok((placement, 0));
    }
    let info = read::namespace(state, name)?;
    let placement = Placement {
        name: info.name,
        revision: info.revision,
        quotas: info.quotas,
        ..Placement::default()
    };
    Ok((placement, info.bytes))
}

/// Finds a partition that a split would leave in shard 0 while its namespace's partition 0 moves
/// away. Returns the names of both. Partition 0 could no longer find such a partition, because a
/// data shard's catalogue omits the namespaces in shard 0.
fn find_stranded_partition(
    state: &StateReader<'_>,
    names: &BTreeSet<String>,
) -> Result<Option<(String, String)>, ReadError> {
    for name in names.iter().filter(|name| !name.contains('@')) {
        for (partition, shard) in read::partition_shards(state, name)? {
            let other = bind(name, partition);
            if shard == FIRST && !names.contains(&other) {
                return Ok(Some((name.clone(), other)));
            }
        }
    }
    Ok(None)
}

fn shard_of(placement: &Placement) -> ShardId {
    placement.shards.first().copied().unwrap_or(FIRST)
}

fn invalid(problem: String) -> CommandError {
    Refusal::Invalid {
        field: "namespaces",
        problem: problem.into(),
    }
    .into()
}
