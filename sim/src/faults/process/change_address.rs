//! Restarts nodes with new network addresses. Only the moved nodes are given the new address list;
//! the others must learn it from their peers.

use super::FaultContext;
use crate::disk::Loss;
use crate::faults::{Injector, has_formed};
use crate::plan::Target;

/// A change of node addresses.
pub(in crate::faults) struct Move {
    /// The node that gets a new address. `None` means all nodes at once.
    whom: Option<Target>,
    loss: Loss,
    nodes: Vec<usize>,
}

impl Move {
    pub(in crate::faults) fn new(whom: Option<Target>, loss: Loss) -> Self {
        Move {
            whom,
            loss,
            nodes: Vec::new(),
        }
    }
}

impl Injector for Move {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        // Until the cluster has formed, nodes know each other only from the address list. So before
        // then, restart every node with the new list.
        self.nodes = match self.whom.filter(|_| has_formed(site.world)) {
            Some(whom) => vec![site.pick_node(whom)],
            None => (0..site.world.nodes.len()).collect(),
        };
        for &node in &self.nodes {
            site.ledger.keep_down(node);
            site.world.crash(node, self.loss);
            site.world.nodes[node].relocate();
        }
        let names: Vec<String> = self
            .nodes
            .iter()
            .map(|node| site.world.nodes[*node].name())
            .collect();
        format!("{}, losing {:?}", names.join(", "), self.loss)
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        self.nodes
            .iter()
            .for_each(|node| site.ledger.allow_restart(site.world, *node));
    }
}
