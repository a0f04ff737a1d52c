//! Shard administration: where namespaces, replicas and leaders are, and moving them.

use quorate_machine::command::{Act, Layout, NodeEntry, ShardEntry, Split};
use quorate_machine::reply::Refusal;
use quorate_raft::ReplicaStatus;

use super::cluster::NodeStatus;
use crate::access::Need;
pub use crate::cluster::directory::Directory;
use crate::cluster::directory::hosts;
pub use crate::cluster::planner::Move;
use crate::cluster::planner::{NodeView, ShardView, View};
use crate::error::{CatalogueError, CommandError, Unavailable};
use crate::shards::{FIRST, ShardId};
use crate::{Context, Service};

/// The cluster's nodes and shards, as one node sees them.
#[derive(Debug, Clone)]
pub struct Overview {
    /// Each node, and whether it answers.
    pub nodes: Vec<(NodeEntry, bool)>,
    /// Shard 0 and the data shards.
    pub shards: Vec<ShardInfo>,
    /// Whether balancing is paused.
    pub is_paused: bool,
    /// The number of voters that shard 0 keeps; 0 if no target is set.
    pub voters: u32,
    /// The moves planned after those in progress.
    pub planned: Vec<Move>,
    /// The latest shard split, and the disk space that its new shard uses. The split lists only the
    /// namespaces in which the caller has a permission.
    pub split: Option<(Split, u64)>,
}

/// A shard and its condition.
#[derive(Debug, Clone)]
pub struct ShardInfo {
    /// The shard's nodes, and the replica move in progress.
    pub entry: ShardEntry,
    /// The leader's name; empty if no reachable node leads.
    pub leader: String,
    /// The shard's namespaces in which the caller has a permission. Empty for shard 0.
    pub namespaces: Vec<String>,
    /// During a replica move: how many log entries the receiving node still lacks.
    pub lag_entries: u64,
    /// The size of the leader's state file.
    pub state_bytes: u64,
    /// How many more voters can fail; negative if too many have.
    pub tolerance: i32,
    /// Why a required replica move is blocked; empty if it is not.
    pub blocked: String,
    /// The reachable nodes that have a replica of the shard, including replicas that were replaced.
    pub replicas: Vec<String>,
}

impl Service {
    /// This node's view of the cluster.
    pub fn directory(&self) -> &Directory {
        &self.0.directory
    }

    /// Builds an overview of the cluster by asking every node for its replicas. Works without a
    /// leader.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn overview(&self, context: &Context) -> Result<Overview, Unavailable> {
        if self.has_data_shards() {
            self.0.directory.await_current().await;
        }
        let accounts = self.accounts(context).await?;
        let catalogue = self.0.directory.catalogue();
        let layout = self.0.directory.layout();
        let first = shard_zero_entry(&layout, &accounts);
        let info = |entry: &ShardEntry| {
            let placed = catalogue
                .placements
                .iter()
                .filter(|it| it.shards.contains(&entry.id));
            let visible = placed.filter(|it| {
                context
                    .principal()
                    .permit(&it.name, Need::Something)
                    .is_ok()
            });
            ShardInfo {
                namespaces: visible.map(|it| it.name.clone()).collect(),
                ..shard_info(entry, &accounts)
            }
        };
        let mut shards: Vec<ShardInfo> = [&first]
            .into_iter()
            .chain(&layout.shards)
            .map(info)
            .collect();
        let view = planner_view(&layout, &shards, &accounts, &self.0.directory);
        let mut blocked = view.blocked(&layout);
        for shard in &mut shards {
            shard.blocked = blocked
                .remove(&shard.entry.id)
                .map(|it| it.reason)
                .unwrap_or_default();
        }
        let split = layout.split.clone().map(|mut split| {
            let principal = context.principal();
            let placements = &mut split.placements;
            placements.retain(|it| principal.permit(&it.name, Need::Something).is_ok());
            let target_bytes = view.shards.get(&split.target).map_or(0, |it| it.bytes);
            (split, target_bytes)
        });
        Ok(Overview {
            nodes: layout
                .nodes
                .iter()
                .map(|node| (node.clone(), view.nodes[&node.name].is_up))
                .collect(),
            shards,
            is_paused: layout.is_paused,
            voters: layout.voters,
            split,
            planned: view.plan(layout),
        })
    }

    /// Returns the layout, and a planner view built from the nodes' current status.
    pub(super) async fn current_view(
        &self,
        context: &Context,
    ) -> Result<(Layout, View), Unavailable> {
        let accounts = self.accounts(context).await?;
        let layout = self.0.directory.layout();
        let first = shard_zero_entry(&layout, &accounts);
        let entries = [&first].into_iter().chain(&layout.shards);
        let shards = Vec::from_iter(entries.map(|entry| shard_info(entry, &accounts)));
        let view = planner_view(&layout, &shards, &accounts, &self.0.directory);
        Ok((layout, view))
    }

    /// Starts moving a replica of a data shard, and pins the shard's replicas so that balancing
    /// leaves them in place.
    ///
    /// # Errors
    /// See [`CommandError`]. This method and the following ones must run on the leader of shard 0.
    pub async fn move_shard(
        &self,
        context: &Context,
        id: ShardId,
        from: &str,
        to: &str,
    ) -> Result<(), CommandError> {
        let subject = format!("{id}: {from} to {to}");
        self.apply_admin_change(
            context,
            Act::MoveShard,
            subject,
            self.0.directory.move_shard(id, from, to),
        )
        .await
    }

    /// Keeps a data shard's leadership on a node. An empty name removes all pins of the shard.
    pub async fn pin_shard(
        &self,
        context: &Context,
        id: ShardId,
        leader: &str,
    ) -> Result<(), CommandError> {
        let subject = match leader {
            "" => format!("unpin {id}"),
            _ => format!("pin {id} to {leader}"),
        };
        let change = self.0.directory.pin_leader(id, leader);
        self.apply_admin_change(context, Act::ChangeBalancing, subject, change)
            .await
    }

    /// Pauses or resumes balancing.
    pub async fn set_balancing(
        &self,
        context: &Context,
        is_paused: bool,
    ) -> Result<(), CommandError> {
        let subject = if is_paused { "pause" } else { "resume" }.into();
        self.apply_admin_change(
            context,
            Act::ChangeBalancing,
            subject,
            self.0.directory.set_paused(is_paused),
        )
        .await
    }

    /// Sets the number of voters in shard 0.
    pub async fn set_voters(&self, context: &Context, count: u32) -> Result<(), CommandError> {
        if ![3, 5].contains(&count) {
            let problem = format!("must be 3 or 5, got {count}").into();
            let field = "voters";
            return Err(Refusal::Invalid { field, problem }.into());
        }
        let change = self.0.directory.set_voters(count);
        self.apply_admin_change(
            context,
            Act::ChangeBalancing,
            format!("{count} voters"),
            change,
        )
        .await
    }

    /// Starts or stops moving all replicas off a node.
    pub async fn set_leaving(
        &self,
        context: &Context,
        name: &str,
        is_leaving: bool,
    ) -> Result<(), CommandError> {
        let subject = format!("{} {name}", if is_leaving { "vacate" } else { "keep" });
        let change = async {
            self.0
                .directory
                .set_leaving(name, is_leaving)
                .await
                .map(drop)
        };
        self.apply_admin_change(context, Act::ChangeBalancing, subject, change)
            .await
    }

    /// Recreates a data shard on a node, after all its replicas are lost.
    pub async fn refound_shard(
        &self,
        context: &Context,
        id: ShardId,
        name: &str,
    ) -> Result<(), CommandError> {
        let subject = format!("{id}: {name}");
        self.apply_admin_change(
            context,
            Act::RefoundShard,
            subject,
            self.0.directory.refound(id, name),
        )
        .await
    }

    pub(crate) async fn apply_admin_change(
        &self,
        context: &Context,
        act: Act,
        subject: String,
        change: impl Future<Output = Result<(), CatalogueError>>,
    ) -> Result<(), CommandError> {
        self.query(context, [Need::Admin], |_| Ok(())).await?;
        Box::pin(change).await?;
        self.record_audit(context, act, subject, true).await;
        self.0.directory.await_spread(self.shard(context)?).await;
        Ok(())
    }
}

/// Describes shard 0 in the same form as a data shard. A pending promotion or demotion of a member
/// appears as a replica move.
fn shard_zero_entry(layout: &Layout, accounts: &[NodeStatus]) -> ShardEntry {
    let nodes = Vec::from_iter(hosts(layout, FIRST).map(|node| node.name.clone()));
    let is_learner = |node: &NodeEntry| accounts.iter().any(|it| it.id == node.id && !it.voter);
    let to = layout.nodes.iter().find(|node| match node.is_data_node {
        true => node.changes_role,
        false => layout.voters > 0 && is_learner(node),
    });
    let has_successor = to.is_some() || nodes.len() > layout.voters as usize;
    let from = hosts(layout, FIRST).find(|node| node.changes_role && has_successor);
    let [from, to] = [from, to].map(|node| node.map(|it| it.name.clone()).unwrap_or_default());
    ShardEntry {
        is_active: true,
        nodes,
        from,
        to,
        ..ShardEntry::default()
    }
}

fn shard_info(entry: &ShardEntry, accounts: &[NodeStatus]) -> ShardInfo {
    let replicas: Vec<(&NodeStatus, &ReplicaStatus)> = accounts
        .iter()
        .filter(|node| entry.uses(&node.name))
        .flat_map(|node| {
            node.replicas
                .iter()
                .flatten()
                .map(move |replica| (node, replica))
        })
        .filter(|(_, replica)| {
            replica.shard == entry.id && replica.numbers_from >= entry.numbers_from
        })
        .collect();
    let leader = replicas
        .iter()
        .filter(|(_, it)| it.role == "leader")
        .max_by_key(|(_, it)| it.term);
    let target = replicas
        .iter()
        .find(|(node, _)| node.name == entry.to)
        .map_or(0, |(_, it)| it.applied);
    let (answering, voters) = match entry.id {
        FIRST => (
            replicas.iter().filter(|(node, _)| node.voter).count(),
            accounts.iter().filter(|it| it.voter).count(),
        ),
        // The node that receives a moving replica does not add to the voter count: it either
        // replaces a voter or does not vote yet.
        _ => {
            let voters =
                entry.nodes.len() - usize::from(entry.from.is_empty() && !entry.to.is_empty());
            // After a forced recovery, a shard has fewer voters than the catalogue assigns.
            let recovered = leader.filter(|(_, it)| it.data_loss_epoch > 0 && it.voters > 0);
            let voters = recovered.map_or(voters, |(_, it)| voters.min(it.voters as usize));
            let answering = replicas.iter().filter(|(_, it)| it.voter).count();
            (answering, voters.max(answering))
        }
    };
    let has_replica = |node: &&NodeStatus| {
        node.replicas
            .iter()
            .flatten()
            .any(|it| it.shard == entry.id)
    };
    ShardInfo {
        entry: entry.clone(),
        replicas: accounts
            .iter()
            .filter(has_replica)
            .map(|node| node.name.clone())
            .collect(),
        leader: leader
            .map(|(node, _)| node.name.clone())
            .unwrap_or_default(),
        namespaces: Vec::new(),
        lag_entries: leader
            .filter(|_| !entry.to.is_empty())
            .map_or(0, |(_, it)| it.last.saturating_sub(target)),
        state_bytes: leader.map_or(0, |(_, it)| it.state_bytes),
        blocked: String::new(),
        tolerance: answering as i32 - (voters / 2 + 1) as i32,
    }
}

/// Builds the planner's view of the cluster, assuming that no node is lost.
fn planner_view(
    layout: &Layout,
    shards: &[ShardInfo],
    accounts: &[NodeStatus],
    directory: &Directory,
) -> View {
    // Prefer the sizes that the directory knows: a node without replicas has no status from which
    // to estimate its free space.
    let sizes = directory.sizes();
    let node = |entry: &NodeEntry| {
        let replicas = accounts
            .iter()
            .find(|it| it.id == entry.id)
            .and_then(|it| it.replicas.as_ref());
        let all = || replicas.into_iter().flatten();
        let estimate = || {
            all()
                .map(|it| it.disk_free.saturating_sub(it.reserve))
                .min()
                .unwrap_or(u64::MAX)
        };
        NodeView {
            is_up: replicas.is_some(),
            is_lost: false,
            lacks_kafka: sizes.lacks_kafka.contains(&entry.name),
            is_member: all().any(|it| it.shard == FIRST),
            can_lead: replicas.is_some() && all().all(|it| !it.drained && it.disk == "ok"),
            free_bytes: sizes
                .free_bytes
                .get(&entry.name)
                .copied()
                .unwrap_or_else(estimate),
        }
    };
    let shard = |it: &ShardInfo| ShardView {
        traffic: sizes.shard_traffic.get(&it.entry.id).copied().unwrap_or(0),
        overload_traffic: sizes
            .overload_traffic
            .get(&it.entry.id)
            .copied()
            .unwrap_or(0),
        leader: it.leader.clone(),
        bytes: sizes
            .shard_bytes
            .get(&it.entry.id)
            .copied()
            .unwrap_or(it.state_bytes),
    };
    // Ignore leaders that have lost their majority. They still report the leader role, but cannot
    // move replicas.
    let has_majority =
        |it: &ShardInfo| it.tolerance >= 0 || sizes.shard_bytes.contains_key(&it.entry.id);
    let led = shards
        .iter()
        .filter(|shard| !shard.leader.is_empty() && has_majority(shard));
    View {
        nodes: layout
            .nodes
            .iter()
            .map(|entry| (entry.name.clone(), node(entry)))
            .collect(),
        shards: led.map(|it| (it.entry.id, shard(it))).collect(),
        replicas: directory.settings().replicas,
        overloaded: Default::default(),
    }
}
