//! The correctness checks of the simulator. Failures cite a guarantee in `docs/guarantees.md` by
//! its label.
//!
//! There are two independent layers. The first uses the Raft log: all nodes must apply the same
//! entries (`log`), and their state (`replay`) and responses (`linearizability`) must match a
//! simple reference model of the state machine. The second uses only the recorded client calls and
//! responses (`blackbox`).
//!
//! Other checks monitor running nodes (`state`, `members`, `disks`, `stalled_leader`), compare
//! their final states (`convergence`), or scan the log for invalid commands and duplicate messages
//! (`validate`, `scheduled`, `queue_copy`).
//!
//! All of these run for each shard. `relays` checks the messages that pass between shards, and
//! `catalogue` checks the cluster metadata that the shards share.

mod backups;
mod blackbox;
mod bounds;
mod catalogue;
mod convergence;
mod coverage;
mod disks;
#[cfg(test)]
mod fixtures;
mod free_space;
mod groups;
mod history_index;
mod lease_expiry;
mod linearizability;
mod log;
mod log_effects;
mod look_back;
mod members;
mod memory;
mod permissions;
mod queue_copy;
mod relays;
mod replay;
mod report;
mod scheduled;
mod shard;
mod stalled_leader;
mod state;
mod validate;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_simpoint::{Applied, Component};

pub(crate) use bounds::Bounds;
pub(crate) use catalogue::Invariants;
pub(crate) use coverage::{Judged, has_too_few_ops};

use crate::history::History;
use crate::probe::Held;
use crate::summary::Counts;
use crate::violation::Violation;
use crate::world::{Hosted, World};
use groups::Group;

/// Statistics on how much the checks of a run examined.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CheckStats {
    /// Counts of what the checks examined. Too low a count makes the run inconclusive.
    pub(crate) judged: Judged,
    /// The peak bytes held by each component, over all hosts.
    pub(crate) held: Counts,
    /// The most rows that an entry touched.
    pub(crate) rows_most: u64,
    /// Whether the log has entries of more than one format version.
    pub(crate) upgraded: bool,
    /// How often a node's applied entry was compared with the committed log.
    pub(crate) applied: u64,
    /// How often a node skipped ahead by installing a snapshot.
    pub(crate) jumps: u64,
    /// State scans that failed because of disk damage.
    pub(crate) unreadable: u64,
    /// The number of violations found, including those left out of the report.
    pub(crate) violations: u64,
}

/// Ticks between checks that all partitions of a queue have the same definition.
const DEFINITIONS_EVERY: u128 = 50;

/// All checks of one run.
#[derive(Default)]
pub(crate) struct Checker {
    history: Rc<History>,
    replicas: groups::Groups,
    groups: BTreeMap<Group, shard::GroupLog>,
    /// The shards that have lost data, by id.
    forked: BTreeMap<u32, shard::Forked>,
    monitors: BTreeMap<Group, shard::Monitors>,
    relays: relays::Relays,
    /// For each namespace that a shard split has moved: its original shard, and when it left that
    /// shard.
    moved: BTreeMap<String, (u32, Duration)>,
    /// The checks of cluster metadata. `None` if the cluster has no data shards, or while a shard
    /// is being recovered.
    pub(crate) catalogue: Option<Invariants>,
    shortages: free_space::Shortages,
    report: report::Report,
    witnessed: linearizability::Checked,
    finished: bool,
    by_check: Counts,
    rows: u64,
    /// The peak bytes held by each component, over all hosts.
    held: Counts,
    rows_most: u64,
}

/// The running replicas of each group.
fn by_group(replicas: Vec<Hosted>) -> BTreeMap<Group, Vec<Hosted>> {
    let mut groups = BTreeMap::<Group, Vec<Hosted>>::new();
    replicas.into_iter().for_each(|replica| {
        groups
            .entry(Group::of(&replica.shard))
            .or_default()
            .push(replica)
    });
    groups
}

impl Checker {
    /// Creates the checker for a new run.
    pub(crate) fn new(history: Rc<History>) -> Self {
        Checker {
            history,
            ..Self::default()
        }
    }

    /// Records that a node's process applied an entry. This runs inside the node, so it must not
    /// invoke the state machine itself.
    pub(crate) fn on_applied(
        &mut self,
        node: usize,
        life: u32,
        at: Duration,
        applied: &Applied<'_>,
    ) {
        let node = log::Node { id: node, life };
        self.report.shard = applied.shard;
        bounds::check_entry_rows(applied.index, applied.rows, at, &mut self.report);
        self.rows_most = self.rows_most.max(applied.rows);
        if let Some(forked) = self.forked.get_mut(&applied.shard) {
            return forked.on_applied(node, at, applied, &mut self.report);
        }
        let Some((group, is_new)) = self.replicas.find(node, applied) else {
            return;
        };
        let log = &mut self.groups.entry(group).or_default().log;
        if is_new {
            log.forget(node.id);
        }
        log.on_applied(node, at, applied, &mut self.report);
    }

    /// Runs the continuous checks. Call it after every tick of the world.
    pub(crate) fn tick(&mut self, world: &World) {
        let at = world.elapsed();
        self.replay(at);
        let replicas = world.replicas();
        let proposed_most = self
            .held
            .get(Component::Proposed.name())
            .copied()
            .unwrap_or(0);
        memory::tick(world, &replicas, proposed_most, &mut self.report);
        self.shortages.tick(world, &replicas);
        bounds::check_unwritten_bytes(world, &replicas, &mut self.report);
        if let Some(Err(what)) = self
            .catalogue
            .as_mut()
            .map(|catalogue| catalogue.check_if_due(world))
        {
            self.report.safety("P10", "catalogue", at, what);
        }
        let running = by_group(replicas);
        for group in running.keys() {
            self.monitors.entry(*group).or_default();
        }
        for (group, monitors) in &mut self.monitors {
            self.report.shard = group.shard;
            monitors.tick(
                world,
                running.get(group).map_or(&[], Vec::as_slice),
                &mut self.report,
            );
        }
        self.report.shard = 0;
    }

    /// After a shard split, moves the checker's records of a namespace's copied and scheduled
    /// messages to the new shard. Duplicates are then detected even across the split.
    fn transfer_records(&mut self, namespace: String, source: Group, target: Group) {
        let source = self.groups.get_mut(&source);
        let Some(from) = source.and_then(|group| group.replay.facts.get_mut(&namespace)) else {
            return;
        };
        let copied = std::mem::take(&mut from.copied);
        let scheduled = std::mem::take(&mut from.scheduled);
        let target = self.groups.get_mut(&target).expect("it was just replayed");
        let entry = target.replay.facts.entry(namespace);
        let to = entry.or_insert_with_key(|name| log_effects::LogEffects::of(name));
        to.copied = copied;
        to.scheduled = scheduled;
    }

    /// Replays each shard's new log entries on its reference model.
    fn replay(&mut self, at: Duration) {
        let mut movements = Vec::new();
        let mut released: Vec<(Group, replay::Released)> = Vec::new();
        let mut transfers = Vec::new();
        for (&id, group) in &mut self.groups {
            let shard = id.shard;
            self.report.shard = shard;
            group.replay.shard = shard;
            group.replay.advance(&group.log, &mut self.report);
            for one in group.replay.released.drain(..) {
                for name in one.split.names() {
                    self.moved.entry(name.into()).or_insert((shard, one.at));
                }
                released.push((id, one));
            }
            // If this shard is the target of a split, give it the namespaces that the source shard
            // has released. The target cannot have used them yet: it is replayed after the source,
            // and it never becomes active in the same tick as the release.
            for (source, one) in released.extract_if(.., |(_, it)| it.split.target == shard) {
                transfers.extend(one.split.names().map(|name| (name.to_owned(), source, id)));
                group.replay.check_split_import(one, at, &mut self.report);
            }
            movements.extend(
                group
                    .replay
                    .movements
                    .drain(..)
                    .map(|(index, it)| (relays::Place { shard, index }, it)),
            );
        }
        for (namespace, source, target) in transfers {
            self.transfer_records(namespace, source, target);
        }
        self.report.shard = 0;
        self.relays.add(movements, at, &mut self.report);
        if at.as_millis().is_multiple_of(DEFINITIONS_EVERY) {
            let followed = self.groups.values().filter(|group| group.lost_at.is_none());
            let models = Vec::from_iter(followed.map(|group| &group.replay.naive));
            let compared = relays::check_definitions_match(&models, at, &mut self.report);
            self.count("same-definition", compared);
        }
    }

    /// Records that an operator accepted data loss in a shard. No replica of the shard is running
    /// at this point.
    pub(crate) fn record_data_loss(&mut self, shard: u32, at: Duration) {
        self.replay(at);
        self.forked.entry(shard).or_default();
        self.catalogue = None;
        for (_, group) in self
            .groups
            .iter_mut()
            .filter(|(group, _)| group.shard == shard)
        {
            group.lost_at = Some(at);
            group
                .replay
                .facts
                .keys()
                .for_each(|namespace| self.relays.record_data_loss(namespace));
        }
    }

    /// Adds to the number of items that a check has examined.
    pub(crate) fn count(&mut self, check: &str, count: u64) {
        *self.by_check.entry(check.to_owned()).or_default() += count;
    }

    /// Records and checks the memory use of one of a host's components.
    pub(crate) fn check_memory_use(
        &mut self,
        bounds: Bounds,
        name: &str,
        component: Component,
        held: Held,
        at: Duration,
    ) {
        let most = self.held.entry(component.name().to_owned()).or_default();
        *most = held.most.max(*most);
        self.report.shard = 0;
        bounds.check(name, component, held, at, &mut self.report);
    }

    /// Runs the end-of-run checks, after the faults are healed and the queues drained.
    pub(crate) fn finish(&mut self, world: &World) {
        self.tick(world);
        let at = world.elapsed();
        let running = by_group(world.replicas());
        let mut scheduled = 0;
        let mut copied = 0;
        for (id, group) in &self.groups {
            let report = &mut self.report;
            report.shard = id.shard;
            validate::check(&group.log, report);
            permissions::check(&group.log, report);
            for facts in group.replay.facts.values() {
                scheduled += facts.scheduled.check(at, report);
                copied += facts.copied.check(at, report);
            }
            if let Some(replicas) = running.get(id).filter(|_| group.lost_at.is_none()) {
                self.rows += convergence::check(replicas, &group.log, &group.replay, at, report);
            }
        }
        self.report.shard = 0;
        self.count("scheduled-once", scheduled);
        self.count("copied-once", copied);
        self.count("relayed-once", self.relays.taken);
        self.count("split", self.moved.len() as u64);
        self.check_history();
        self.finished = true;
    }

    /// The first few violations of each check so far.
    pub(crate) fn violations(&self) -> &[Violation] {
        self.report.violations()
    }

    /// How much was checked so far.
    pub(crate) fn stats(&self) -> CheckStats {
        let groups = || self.groups.values();
        let watches = || self.monitors.values().map(|monitors| &monitors.watch);
        let left = groups().find(|group| !group.replay.is_complete(&group.log));
        let judged = Judged {
            finished: self.finished,
            left: left.map(|group| group.replay.diverged_at()),
            entries: groups().map(|group| group.replay.entries).sum(),
            writes: self.witnessed.writes,
            reads: self.witnessed.reads,
            deliveries: self.witnessed.deliveries,
            scans: groups()
                .map(|group| group.replay.scans)
                .chain(watches().map(|watch| watch.scans))
                .sum(),
            rows: self.rows,
            by_check: self.by_check.clone(),
        };
        CheckStats {
            judged,
            held: self.held.clone(),
            rows_most: self.rows_most,
            upgraded: groups().any(|group| group.replay.versions.len() > 1),
            applied: groups().map(|group| group.log.applied).sum(),
            jumps: groups().map(|group| group.log.jumps).sum(),
            unreadable: watches().map(|watch| watch.unreadable).sum(),
            violations: self.report.violation_count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_machine::command::{Batch, Op, Tick};

    use super::*;
    use crate::history::{Answer, Call, Who};

    #[test]
    fn checker_combines_node_reports_and_client_history() {
        let history = Rc::new(History::default());
        let mut checker = Checker::new(Rc::clone(&history));
        let entry = Batch::new(7, vec![Op::Tick(Tick {}).into()]).encode();
        let told = |checker: &mut Checker, node, life, digest: [u8; 16]| {
            let digest = || Some(digest);
            let applied = Applied {
                data_dir: Path::new(""),
                shard: 0,
                term: 1,
                index: 1,
                rows: 3,
                entry: Some(&entry),
                digest: &digest,
            };
            checker.on_applied(node, life, Duration::ZERO, &applied);
        };
        told(&mut checker, 0, 1, [1; 16]);
        told(&mut checker, 0, 2, [1; 16]);
        assert_eq!(checker.violations(), []);
        told(&mut checker, 1, 1, [2; 16]);

        checker.replay(Duration::ZERO);
        let who = Who {
            client: 0,
            life: 1,
            actor: 0,
        };
        let call = Call::Publish {
            session: "s".into(),
            queue: "q".into(),
            body: 1,
            bytes: 16,
        };
        let op = history.invoke(who, call);
        history.complete(
            who,
            op,
            Answer::Receipt {
                position: 2,
                duplicate: false,
            },
        );
        checker.check_history();
        let checks: Vec<&str> = checker
            .violations()
            .iter()
            .map(|violation| violation.check)
            .collect();
        assert_eq!(
            checks,
            ["same-state", "reference", "witness", "B5-positions"]
        );
        let stats = checker.stats();
        let Judged {
            entries,
            writes,
            ref left,
            ..
        } = stats.judged;
        assert_eq!(
            (entries, stats.applied, writes, stats.violations),
            (1, 3, 1, 4)
        );
        assert_eq!(*left, None);
    }
}
