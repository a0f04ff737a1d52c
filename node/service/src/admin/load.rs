//! Reports the load of nodes, shards and namespaces, and what would even it out.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_machine::read::{self, ReadError};
use quorate_storage::state::StateReader;

use crate::access::Need;
use crate::cluster::planner::Move;
pub use crate::cluster::planner::{NodeLoad, Part, Proposal, ShardView};
use crate::error::QueryError;
use crate::shards::{FIRST, ShardId};
use crate::{Context, Service};

/// A load report lists this many of the busiest namespaces, and this many of the largest.
const LISTED_MAX: usize = 64;

/// The cluster's load.
#[derive(Debug, Clone)]
pub struct Load {
    /// The load of each node that is up and not leaving.
    pub nodes: Vec<NodeLoad>,
    /// The shards that have a leader.
    pub shards: BTreeMap<ShardId, ShardView>,
    /// The busiest and the largest namespaces and partitions, the busiest first.
    pub parts: Vec<Part>,
    /// A namespace or partition with more traffic than this overloads any node that leads it.
    pub hot_traffic: u64,
    /// The replica and leadership moves that the planner will make if the load stays as it is.
    pub moves: Vec<Move>,
    /// The shard splits that would even out the load. Empty while a node or a shard is unavailable.
    pub splits: Vec<Proposal>,
}

impl Service {
    /// Asks every shard's leader for its load. It must run on the leader of shard 0.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn load(&self, context: &Context) -> Result<Load, QueryError> {
        let (mut parts, _) = self
            .query(context, [Need::Admin], shard_zero_namespaces)
            .await?;
        let first = self.shard(context)?;
        for part in &mut parts {
            part.traffic = first.traffic_of(&part.name);
        }
        let (layout, mut view) = self.current_view(context).await?;
        let answers = join_all(
            layout
                .shards
                .iter()
                .map(|it| self.fetch_shard_namespaces(it.id)),
        )
        .await;
        let is_complete = answers.iter().all(Option::is_some)
            && view.nodes.values().all(|node| node.is_up)
            && layout.open_split().is_none();
        parts.extend(answers.into_iter().flatten().flatten());
        view.shards.values_mut().for_each(|it| it.traffic = 0);
        for part in &parts {
            if let Some(shard) = view.shards.get_mut(&part.shard) {
                shard.traffic += part.traffic;
            }
        }
        view.overloaded = view.nodes.keys().cloned().collect();
        let shards_max = self.0.directory.settings().shards_per_node * layout.nodes.len();
        let bytes_max = first.state().quota().limit_bytes;
        let splits = match is_complete {
            true => view
                .clone()
                .propose_splits(layout.clone(), &parts, shards_max, bytes_max),
            false => Vec::new(),
        };
        Ok(Load {
            nodes: view.node_loads(&layout),
            shards: view.shards.clone(),
            parts: busiest_and_largest(parts),
            hot_traffic: view.hot_traffic(&layout),
            splits,
            moves: view.plan(layout),
        })
    }

    /// The namespaces of a data shard; `None` if its leader does not answer.
    async fn fetch_shard_namespaces(&self, shard: ShardId) -> Option<Vec<Part>> {
        let catalogue = self.0.directory.catalogue();
        let placed = catalogue.placements.iter();
        let names = placed.filter(|it| it.shards.contains(&shard) && !it.is_closing);
        let names = names.map(|it| it.name.clone()).collect();
        let usage = self.0.directory.usage(shard, names).await?;
        let part = |usage: quorate_raft::directory::NamespaceUsage| Part {
            name: usage.name,
            shard,
            traffic: usage.traffic,
            bytes: usage.bytes,
        };
        Some(usage.into_iter().map(part).collect())
    }
}

/// The namespaces of shard 0, without their traffic.
fn shard_zero_namespaces(state: &StateReader<'_>) -> Result<Vec<Part>, ReadError> {
    let mut all: Vec<Part> = Vec::new();
    loop {
        let after = all.last().map_or("", |last| &last.name);
        let (page, has_more) = read::namespaces(state, after, 0)?;
        all.extend(page.into_iter().map(|info| Part {
            name: info.name,
            shard: FIRST,
            traffic: 0,
            bytes: info.bytes,
        }));
        if !has_more {
            return Ok(all);
        }
    }
}

fn busiest_and_largest(mut parts: Vec<Part>) -> Vec<Part> {
    parts.sort_by_key(|part| Reverse((part.traffic, part.bytes)));
    let mut rest = parts.split_off(LISTED_MAX.min(parts.len()));
    rest.sort_by_key(|part| Reverse(part.bytes));
    parts.extend(rest.into_iter().take(LISTED_MAX));
    parts
}
