//! Tracks which nodes are down, whether a fault is keeping them down, and which have had disk
//! damage.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::disk::Image;
use crate::history::History;
use crate::violation::{Sort, Violation};
use crate::world::{Cause, Ended, Phase, World};

/// Delay before restarting a process that no fault keeps down.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// Whether a node exited because it found its disk damaged or unusable.
pub(super) fn is_disk_damage(cause: Cause) -> bool {
    matches!(cause, Cause::Damaged | Cause::Later | Cause::SetAside)
}

/// Per-node record of outages, damage and expected exits.
pub(crate) struct Outages {
    /// How many faults want the node down.
    down: Vec<u32>,
    /// Since when each node has been down with no fault keeping it down.
    idle: Vec<Option<Duration>>,
    damaged: BTreeSet<usize>,
    /// Nodes whose current process may exit although their data is intact.
    excused: BTreeSet<usize>,
    /// Nodes whose current process may exit during startup.
    excused_starts: BTreeSet<usize>,
    /// The processes that must exit, by node and generation.
    must_exit: BTreeSet<(usize, u32)>,
    /// Nodes whose removal has been requested.
    removable: BTreeSet<usize>,
    seen: Vec<Phase>,
    violations: Vec<Violation>,
}

impl Outages {
    pub(super) fn new(nodes: usize) -> Self {
        Outages {
            down: vec![0; nodes],
            idle: vec![None; nodes],
            damaged: BTreeSet::new(),
            excused: BTreeSet::new(),
            excused_starts: BTreeSet::new(),
            must_exit: BTreeSet::new(),
            removable: BTreeSet::new(),
            seen: vec![Phase::Running; nodes],
            violations: Vec::new(),
        }
    }

    /// Keeps the node down until a matching call to [`Outages::allow_restart`].
    pub(crate) fn keep_down(&mut self, node: usize) {
        self.down[node] += 1;
    }

    /// Undoes one [`Outages::keep_down`], and starts the node if nothing else keeps it down.
    pub(crate) fn allow_restart(&mut self, world: &mut World, node: usize) {
        self.down[node] = self.down[node].saturating_sub(1);
        if self.down[node] == 0 {
            self.start(world, node);
        }
    }

    fn start(&mut self, world: &mut World, node: usize) {
        if !world.nodes[node].is_up() {
            self.excused.remove(&node);
            self.excused_starts.remove(&node);
            self.idle[node] = None;
            world.start(node);
        }
    }

    /// Marks the node as damaged, which allows it to exit from now on.
    pub(crate) fn mark_damaged(&mut self, node: usize) {
        self.damaged.insert(node);
    }

    pub(crate) fn is_damaged(&self, node: usize) -> bool {
        self.damaged.contains(&node)
    }

    /// Allows the node's current process to exit.
    pub(crate) fn allow_exit(&mut self, node: usize) {
        self.excused.insert(node);
    }

    /// Allows the node's current process to exit during startup.
    pub(crate) fn allow_exit_at_start(&mut self, node: usize) {
        self.excused_starts.insert(node);
    }

    /// Requires the given process of a node to exit, at the latest soon after the faults are
    /// healed.
    pub(crate) fn require_exit(&mut self, node: usize, life: u32) {
        self.must_exit.insert((node, life));
    }

    /// Reports the processes that had to exit but are still running.
    pub(super) fn missed_exits<'a>(
        &'a self,
        world: &'a World,
    ) -> impl Iterator<Item = Violation> + 'a {
        let stays = |(id, life): &&(usize, u32)| {
            world.nodes[*id].start_count() == *life && world.nodes[*id].is_up()
        };
        self.must_exit
            .iter()
            .filter(stays)
            .map(|(id, _)| Violation {
                sort: Sort::Safety,
                promise: "P1",
                check: "faults/gone",
                what: format!(
                    "{} keeps running without its data directory",
                    world.nodes[*id].name()
                ),
                at: world.elapsed(),
            })
    }

    /// Allows the cluster to remove the node at any later time. A leader may act on the removal
    /// request long after it was sent.
    pub(crate) fn allow_removal(&mut self, node: usize) {
        self.removable.insert(node);
    }

    /// Gives a removed node an empty disk, as its operator would. Does nothing if the node runs in
    /// a pod, because such a node clears its disk by itself.
    fn wipe_disk_if_removed(&self, world: &World, node: usize, history: &History) {
        let host = &world.nodes[node];
        if host.is_in_pods() {
            return;
        }
        if matches!(host.phase(), Phase::Ended(ended) if ended.cause == Cause::Removed) {
            history.note(format!("{} gets an empty disk", host.name()));
            host.with_image(|image| *image = Image::default());
        }
    }

    pub(super) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Stops keeping nodes down, and starts all that can recover.
    pub(super) fn release_all(&mut self, world: &mut World, history: &History) {
        self.record_phases(world, history);
        for node in 0..self.down.len() {
            self.down[node] = 0;
            if !self.may_stay_down(node) {
                self.wipe_disk_if_removed(world, node, history);
                self.start(world, node);
            }
        }
    }

    /// Whether the node may stay down, because its disk was damaged and it exited with a report of
    /// the damage. A node that exited for another reason, such as a full disk, is restarted.
    pub(super) fn may_stay_down(&self, node: usize) -> bool {
        // A node that has moved its damaged data aside can run again, so it must be restarted.
        let reports_damage = |cause| is_disk_damage(cause) && cause != Cause::SetAside;
        self.is_damaged(node)
            && matches!(&self.seen[node], Phase::Ended(ended) if reports_damage(ended.cause))
    }

    /// Records starts and exits, and restarts nodes that no fault keeps down.
    pub(super) fn supervise(&mut self, world: &mut World, history: &History) {
        self.record_phases(world, history);
        let now = world.elapsed();
        for node in 0..self.down.len() {
            if world.nodes[node].is_up() || self.down[node] > 0 || self.may_stay_down(node) {
                self.idle[node] = None;
            } else if now >= *self.idle[node].get_or_insert(now) + RESTART_AFTER {
                self.wipe_disk_if_removed(world, node, history);
                self.start(world, node);
            }
        }
    }

    fn record_phases(&mut self, world: &World, history: &History) {
        for (id, node) in world.nodes.iter().enumerate() {
            let phase = node.phase();
            if phase == self.seen[id] {
                continue;
            }
            history.note(match &phase {
                Phase::Down => format!("{} is down", node.name()),
                Phase::Starting => format!("{} starts", node.name()),
                Phase::Running => format!("{} runs", node.name()),
                Phase::Ended(Ended { says, .. }) => {
                    format!("{} exited: {says}", node.name())
                }
            });
            if let Phase::Ended(Ended { cause, says }) = &phase
                && !self.is_damaged(id)
                && !(self.removable.contains(&id) && *cause == Cause::Removed)
                && !self.excused.contains(&id)
                && !(self.excused_starts.contains(&id) && self.seen[id] != Phase::Running)
            {
                self.violations.push(Violation {
                    sort: Sort::Safety,
                    promise: "P11",
                    check: "faults/ended",
                    what: format!("{} exited although it was not damaged: {says}", node.name()),
                    at: world.elapsed(),
                });
            }
            self.seen[id] = phase;
        }
    }

    pub(super) fn recovery_violation(&self, world: &World, id: usize, phase: &Phase) -> Violation {
        let node = &world.nodes[id];
        let was = if self.is_damaged(id) {
            "damaged"
        } else {
            "not damaged"
        };
        Violation {
            sort: Sort::Liveness,
            promise: if self.is_damaged(id) { "P11" } else { "P8" },
            check: "faults/back",
            what: format!(
                "{} was {was}, and its final phase is {phase:?}",
                node.name()
            ),
            at: world.elapsed(),
        }
    }
}
