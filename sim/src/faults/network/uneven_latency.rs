//! Gives each network link a different latency, which reorders messages across connections.

use std::time::Duration;

use super::{FaultContext, all_host_pairs};
use crate::faults::Injector;

/// A different latency on each link.
pub(in crate::faults) struct Spread {
    greatest: Duration,
}

impl Spread {
    pub(in crate::faults) fn new(greatest: Duration) -> Self {
        Spread { greatest }
    }
}

impl Injector for Spread {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let greatest = self.greatest.as_millis() as u64;
        for pair in all_host_pairs(site) {
            let least = site.rng.below(greatest + 1);
            let latency = (
                Duration::from_millis(least),
                Duration::from_millis(site.rng.between(least, greatest)),
            );
            site.world
                .net
                .set_latency(&mut site.world.sim, pair, site.number, Some(latency));
        }
        format!("up to {:?}", self.greatest)
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        for pair in all_host_pairs(site) {
            site.world
                .net
                .set_latency(&mut site.world.sim, pair, site.number, None);
        }
    }
}
