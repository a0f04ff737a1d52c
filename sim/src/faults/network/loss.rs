//! Drops network messages at random.

use super::{FaultContext, all_host_pairs};
use crate::faults::Injector;

/// Random message loss.
pub(in crate::faults) struct Loss {
    per_million: u32,
}

impl Loss {
    pub(in crate::faults) fn new(per_million: u32) -> Self {
        Loss { per_million }
    }

    fn set_loss_rate(&self, site: &mut FaultContext<'_>, rate: Option<u32>) {
        for pair in all_host_pairs(site) {
            site.world
                .net
                .set_loss_rate(&mut site.world.sim, pair, site.number, rate);
        }
    }
}

impl Injector for Loss {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.set_loss_rate(site, Some(self.per_million));
        format!("{} per million messages", self.per_million)
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        self.set_loss_rate(site, None);
    }
}
