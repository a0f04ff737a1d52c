//! Continuously checks the invariants of a sharded cluster. For example, each shard's copy of the
//! cluster metadata never reverts to an older revision, member IDs are never reused, and a node
//! deletes its replica only after the node has left that Raft group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::ShardEntry;
use quorate_machine::read;
use quorate_node::shards::Shard;

use crate::world::{NodeHost, World};

type Outcome = Result<(), String>;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// When a node deletes a replica, the checker waits this long before it checks that the replica had
/// left its Raft group. By then, the checker has certainly seen the membership change.
const DELETION_CHECK_DELAY: Duration = Duration::from_secs(2);

/// A Raft group: its shard and its cluster id.
type Group = (u32, [u8; 16]);

/// The state observed on running nodes so far. It is reset after a data loss.
#[derive(Default)]
pub(crate) struct Invariants {
    /// Whether the simulation removes nodes. If so, a shard's Raft group may lose members.
    may_shrink: bool,
    checked_at: Duration,
    catalogues: BTreeMap<u64, Catalogue>,
    /// The id of the Raft group that the catalogue first listed for each shard.
    founded: BTreeMap<u32, Bytes>,
    groups: BTreeMap<Group, GroupState>,
    /// What was observed of each node process, by node and process generation.
    lives: BTreeMap<(usize, u32), NodeProcess>,
    /// Replicas that have disappeared from running nodes.
    deleted: Vec<(Duration, Group, u64)>,
}

#[derive(Default)]
struct GroupState {
    incarnations: BTreeMap<u64, [u8; 16]>,
    /// The newest applied membership, with its index.
    members: (u64, BTreeSet<u64>),
    /// The index and the voter count of the newest committed membership.
    voters: (u64, usize),
    applied: u64,
    /// The shard's copy of the catalogue, as observed at each log index: the copy's revision, and
    /// how many commands to update the copy had been applied.
    copies: BTreeMap<u64, (u64, u64)>,
}

#[derive(Default)]
struct NodeProcess {
    replicas: BTreeSet<(Group, u64)>,
    /// The log index that each replica must reach before the node reports ready. Empty once the
    /// node is ready.
    catch_up_to: BTreeMap<(Group, u64), u64>,
}

impl Invariants {
    pub(crate) fn new(may_shrink: bool) -> Self {
        Self {
            may_shrink,
            ..Self::default()
        }
    }

    pub(crate) fn check_if_due(&mut self, world: &World) -> Outcome {
        let now = world.elapsed();
        if now < self.checked_at + CHECK_INTERVAL {
            return Ok(());
        }
        let is_first = self.checked_at.is_zero();
        self.checked_at = now;
        for (id, node) in world
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| !node.is_process_dead())
        {
            self.check_node(id, node, now, is_first)
                .map_err(|why| format!("{} at {now:?}: {why}", node.name()))?;
        }
        for (_, group, id) in self
            .deleted
            .extract_if(.., |(at, ..)| now >= *at + DELETION_CHECK_DELAY)
        {
            // A shard that fails to form is abandoned, but its membership still lists its replicas.
            // Deleting those replicas is safe, because the shard never had data.
            let mut entries = self
                .catalogues
                .values()
                .filter_map(|it| it.layout.shard(group.0));
            let may_have_data = group.0 == 0 || entries.any(ShardEntry::has_served);
            if may_have_data && self.groups[&group].members.1.contains(&id) {
                return Err(format!(
                    "member {id} of shard {} deleted its replica, but is still a member",
                    group.0
                ));
            }
        }
        Ok(())
    }

    fn check_node(&mut self, id: usize, node: &NodeHost, now: Duration, is_first: bool) -> Outcome {
        let Some(service) = node.service() else {
            return Ok(());
        };
        let directory = service.directory();
        let catalogue = service.directory().catalogue();
        let all = directory.replicas();
        let key = |shard: &Shard| {
            (
                (shard.id(), shard.replica.me().cluster_id),
                shard.replica.node_id(),
            )
        };
        let replicas: BTreeSet<_> = all.iter().map(key).collect();
        let catch_up_to = |of: &(Group, u64)| {
            Some((
                *of,
                self.groups
                    .get(&of.0)
                    .filter(|it| it.members.1.contains(&of.1))?
                    .applied,
            ))
        };
        let life = self
            .lives
            .entry((id, node.start_count()))
            .or_insert_with(|| NodeProcess {
                replicas: BTreeSet::new(),
                // Before the node reports ready, each of its replicas must reach the index that its
                // Raft group has applied so far. Subtract a few entries, which may have been
                // committed since the node started. Require nothing in the very first check: the
                // node may have started long before, so the commit index at its start is unknown.
                catch_up_to: replicas
                    .iter()
                    .filter(|_| !is_first)
                    .filter_map(catch_up_to)
                    .map(|(of, index)| (of, index.saturating_sub(4)))
                    .collect(),
            });
        self.deleted.extend(
            life.replicas
                .difference(&replicas)
                .map(|(group, id)| (now, *group, *id)),
        );
        life.replicas = replicas;
        if directory.is_caught_up() {
            let catch_up_to = std::mem::take(&mut life.catch_up_to);
            let name = node.name();
            let counts = |it: &&Shard| {
                catalogue
                    .layout
                    .shard(it.id())
                    .is_some_and(|it| it.is_active && it.wants(&name) && it.to != name)
            };
            let is_behind = |it: &&Shard| {
                catch_up_to
                    .get(&key(it))
                    .is_some_and(|index| it.replica.last_index() < *index)
            };
            if let Some(shard) = all.iter().filter(counts).find(is_behind) {
                return Err(format!(
                    "it is ready, but its replica of shard {} is behind",
                    shard.id()
                ));
            }
        }
        all.iter().try_for_each(|shard| {
            self.check_catalogue_copy(shard)
                .and_then(|()| self.check_members(shard))
        })
    }

    /// Checks that a shard's copy of the catalogue matches the original at the same revision, and
    /// never reverts to an older revision. Also checks that no shard's Raft group is created twice.
    fn check_catalogue_copy(&mut self, shard: &Shard) -> Outcome {
        let id = shard.id();
        let state = shard.state().read();
        let seen = self
            .groups
            .entry((id, shard.replica.me().cluster_id))
            .or_default();
        let index = state.applied().last.map_or(0, |it| it.index);
        let progress = read::catalogue_progress(&state);
        // Skip damaged rows here, because the storage layer reports them.
        let Ok(progress) = progress else {
            return Ok(());
        };
        seen.applied = seen.applied.max(index);
        let now = (progress.begun, progress.steps);
        let before = seen.copies.range(..=index).next_back().map(|it| *it.1);
        if before == Some(now) {
            return Ok(());
        }
        if let Some((before, _)) = before.filter(|before| before.0 > now.0) {
            return Err(format!(
                "the catalogue of shard {id} went back from revision {before} to {}",
                now.0
            ));
        }
        seen.copies.insert(index, now);
        if !progress.is_whole() || progress.complete == 0 {
            return Ok(());
        }
        let Ok(copy) = read::catalogue(&state) else {
            return Ok(());
        };
        for entry in copy
            .layout
            .shards
            .iter()
            .filter(|entry| !entry.cluster_id.is_empty() && !entry.was_lost)
        {
            if *self
                .founded
                .entry(entry.id)
                .or_insert_with(|| entry.cluster_id.clone())
                != entry.cluster_id
            {
                return Err(format!("shard {} was founded twice", entry.id));
            }
        }
        match self
            .catalogues
            .entry(copy.revision)
            .or_insert_with(|| copy.clone())
        {
            known if *known == copy => Ok(()),
            known => Err(format!(
                "shard {id} has {copy:?}, but another has {known:?}"
            )),
        }
    }

    /// Checks that no member id is reused, and that moving a replica never reduces the voter count.
    fn check_members(&mut self, shard: &Shard) -> Outcome {
        let id = shard.id();
        let membership = shard.replica.membership();
        let seen = self
            .groups
            .entry((id, shard.replica.me().cluster_id))
            .or_default();
        seen.members = std::mem::take(&mut seen.members).max(shard.replica.applied_membership());
        if !membership.committed || membership.is_joint() || membership.index() <= seen.voters.0 {
            return Ok(());
        }
        for member in &membership.members {
            if *seen
                .incarnations
                .entry(member.id)
                .or_insert(member.peer.incarnation)
                != member.peer.incarnation
            {
                return Err(format!(
                    "member id {} of shard {id} was used twice",
                    member.id
                ));
            }
        }
        let before = seen.voters.1;
        let now = membership.target().len();
        seen.voters = (membership.index(), now);
        if now < before.min(3) && !self.may_shrink {
            Err(format!("shard {id} went from {before} voters to {now}"))
        } else {
            Ok(())
        }
    }
}
