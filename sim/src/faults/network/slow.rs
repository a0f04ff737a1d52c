//! Adds latency to all network links of one host.

use super::{FaultContext, links_of_host};
use crate::faults::Injector;
use crate::plan::Target;
use crate::world::Latency;

/// Increased network latency for one host.
pub(in crate::faults) struct Slow {
    whom: Target,
    latency: Latency,
    pairs: Vec<(usize, usize)>,
}

impl Slow {
    pub(in crate::faults) fn new(whom: Target, latency: Latency) -> Self {
        Slow {
            whom,
            latency,
            pairs: Vec::new(),
        }
    }
}

impl Injector for Slow {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let host = site.pick_node(self.whom);
        self.pairs = links_of_host(site, host);
        for pair in &self.pairs {
            site.world
                .net
                .set_latency(&mut site.world.sim, *pair, site.number, Some(self.latency));
        }
        format!(
            "{}, {:?} to {:?}",
            site.world.net.name(host),
            self.latency.0,
            self.latency.1
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        for pair in &self.pairs {
            site.world
                .net
                .set_latency(&mut site.world.sim, *pair, site.number, None);
        }
    }
}
