//! Wipes a node's disk, to test that a node that has lost its log does not vote.
//!
//! The fault first isolates a minority so that it falls behind. It then reconnects that minority,
//! wipes an up-to-date node and stops other up-to-date nodes, all at once. If the wiped node voted,
//! it and the minority could elect a leader that lacks committed entries.

use std::time::Duration;

use super::FaultContext;
use crate::disk::{Image, Loss};
use crate::faults::Injector;
use crate::faults::network::{cut_links, heal_links};

/// Replacement of a node's disk with an empty one.
pub(in crate::faults) struct Lost {
    node: usize,
    behind: Duration,
    loss: Loss,
    since: Duration,
    cuts: Vec<(usize, usize)>,
    /// The nodes that stay down until the fault ends.
    down: Vec<usize>,
    is_lost: bool,
}

impl Lost {
    pub(in crate::faults) fn new(node: usize, behind: Duration, loss: Loss) -> Self {
        let since = Duration::ZERO;
        let cuts = Vec::new();
        let down = Vec::new();
        Lost {
            node,
            behind,
            loss,
            since,
            cuts,
            down,
            is_lost: false,
        }
    }

    fn wipe_disk(&mut self, site: &mut FaultContext<'_>) {
        self.is_lost = true;
        heal_links(site, &self.cuts);
        for node in std::iter::once(self.node).chain(self.down.iter().copied()) {
            site.ledger.keep_down(node);
            site.world.crash(node, self.loss);
        }
        site.ledger.mark_damaged(self.node);
        site.world.nodes[self.node].with_image(|image| *image = Image::default());
        site.ledger.allow_restart(site.world, self.node);
    }
}

impl Injector for Lost {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.since = site.elapsed();
        let mut others: Vec<usize> = (0..site.world.nodes.len())
            .filter(|node| *node != self.node)
            .collect();
        site.rng.shuffle(&mut others);
        // Keep the leader out of the isolated minority, or nothing would be committed for a while.
        let leader = crate::faults::leader(site.world);
        others.sort_by_key(|node| Some(*node) == leader);
        let minority = others.len() / 2;
        self.down = others.split_off(minority);
        self.down.truncate(minority);
        for late in &others {
            let rest = (0..site.world.nodes.len()).filter(|node| !others.contains(node));
            self.cuts
                .extend(rest.flat_map(|node| [(node, *late), (*late, node)]));
        }
        cut_links(site, &self.cuts);
        let name = |node: &usize| site.world.nodes[*node].name();
        let late: Vec<_> = others.iter().map(name).collect();
        let down: Vec<_> = self.down.iter().map(name).collect();
        format!(
            "{} will lose its disk; {late:?} are cut off until then, and {down:?} are down \
             afterwards",
            name(&self.node)
        )
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if !self.is_lost && site.elapsed() >= self.since + self.behind {
            self.wipe_disk(site);
        }
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        if !self.is_lost {
            self.wipe_disk(site);
        }
        for node in std::mem::take(&mut self.down) {
            site.ledger.allow_restart(site.world, node);
        }
    }
}
