//! Replaces the leader without its knowledge, to test that the deposed leader serves no stale
//! reads.
//!
//! A firewall cuts the leader off from its peers, while clients can still reach it. The peers are
//! restarted, so that they elect a new leader without waiting for the old one to time out.

use super::FaultContext;
use crate::disk::Loss;
use crate::faults::Injector;
use crate::faults::network::{cut_links, heal_links};
use crate::plan::Target;

/// Replacement of a leader that clients can still reach.
pub(in crate::faults) struct Depose {
    loss: Loss,
    cuts: Vec<(usize, usize)>,
}

impl Depose {
    pub(in crate::faults) fn new(loss: Loss) -> Self {
        Depose {
            loss,
            cuts: Vec::new(),
        }
    }

    fn set_links_rejected(&self, site: &mut FaultContext<'_>, rejected: bool) {
        for (from, to) in &self.cuts {
            site.world.net.reject(*from, *to, rejected);
        }
    }
}

impl Injector for Depose {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let leader = site.pick_node(Target::Leader);
        let others: Vec<usize> = (0..site.world.nodes.len())
            .filter(|node| *node != leader)
            .collect();
        self.cuts = others
            .iter()
            .flat_map(|node| [(leader, *node), (*node, leader)])
            .collect();
        cut_links(site, &self.cuts);
        self.set_links_rejected(site, true);
        for node in others {
            site.ledger.keep_down(node);
            site.world.crash(node, self.loss);
            site.ledger.allow_restart(site.world, node);
        }
        format!(
            "{} is cut off, and the others restart",
            site.world.nodes[leader].name()
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        self.set_links_rejected(site, false);
        heal_links(site, &self.cuts);
    }
}
