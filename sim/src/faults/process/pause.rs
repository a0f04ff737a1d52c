//! Pauses a node's network and disk I/O, then resumes it.
//!
//! Unlike with SIGSTOP, the timers keep running, so the node may step down or start an election
//! while paused. Messages that it sends during the pause are delivered when it resumes.

use super::FaultContext;
use crate::faults::Injector;
use crate::plan::Target;

/// A temporary pause of a node.
pub(in crate::faults) struct Pause {
    whom: Target,
    node: usize,
}

impl Pause {
    pub(in crate::faults) fn new(whom: Target) -> Self {
        Pause { whom, node: 0 }
    }

    fn other_hosts(&self, site: &FaultContext<'_>) -> Vec<usize> {
        (0..site.world.net.hosts())
            .filter(|other| *other != self.node)
            .collect()
    }
}

impl Injector for Pause {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        for other in self.other_hosts(site) {
            site.world.net.hold(&mut site.world.sim, self.node, other);
        }
        site.world.nodes[self.node].pause(true);
        site.world.nodes[self.node].name()
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.world.nodes[self.node].pause(false);
        for other in self.other_hosts(site) {
            site.world
                .net
                .release(&mut site.world.sim, self.node, other);
        }
    }
}
