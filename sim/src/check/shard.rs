//! The checks of one Raft group: its log, the replay of that log, and its running replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_simpoint::Applied;

use super::log::{CommittedLog, Node};
use super::replay::Replay;
use super::report::Report;
use super::{disks, members, stalled_leader, state};
use crate::world::{Hosted, World};

/// The entries that a Raft group has applied, and their replay.
#[derive(Default)]
pub(super) struct GroupLog {
    pub(super) log: CommittedLog,
    pub(super) replay: Replay,
    /// When an operator accepted the loss of this log's entries. The log ends there.
    pub(super) lost_at: Option<Duration>,
}

/// Tracks the entries that a shard applies after a recovery or a restore. Both leave a gap in the
/// message positions that is too large for the reference model to store. From then on, the replicas
/// are compared only with each other, not with the model.
#[derive(Default)]
pub(super) struct Forked(BTreeMap<u64, (u64, Option<[u8; 16]>)>);

impl Forked {
    pub(super) fn on_applied(
        &mut self,
        node: Node,
        at: Duration,
        applied: &Applied<'_>,
        report: &mut Report,
    ) {
        let given = (applied.term, (applied.digest)());
        let known = *self.0.entry(applied.index).or_insert(given);
        if known.0 != given.0
            || known
                .1
                .zip(given.1)
                .is_some_and(|(known, given)| known != given)
        {
            let what = format!(
                "at index {}, {node} has the term and digest {given:?}, but another replica had \
                 {known:?}",
                applied.index
            );
            report.safety("P10", "same-state", at, what);
        }
    }
}

/// Watches the running replicas of a group.
#[derive(Default)]
pub(super) struct Monitors {
    pub(super) watch: state::Watch,
    ids: members::Ids,
    standing: stalled_leader::StalledLeader,
    disks: disks::Disks,
}

impl Monitors {
    pub(super) fn tick(&mut self, world: &World, replicas: &[Hosted], report: &mut Report) {
        self.watch.tick(world, replicas, report);
        self.ids.tick(world, replicas, report);
        self.standing.tick(world, replicas, report);
        self.disks.tick(world, replicas, report);
    }
}
