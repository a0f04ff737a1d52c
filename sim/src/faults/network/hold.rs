//! Holds back network messages and then delivers them in a burst, even if their senders have timed
//! out by then.

use super::{FaultContext, all_host_pairs, links_of_host};
use crate::faults::Injector;
use crate::plan::Target;

/// Delayed delivery of all messages on some links.
pub(in crate::faults) struct Hold {
    whom: Option<Target>,
    pairs: Vec<(usize, usize)>,
}

impl Hold {
    pub(in crate::faults) fn new(whom: Option<Target>) -> Self {
        Hold {
            whom,
            pairs: Vec::new(),
        }
    }
}

impl Injector for Hold {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let host = self.whom.map(|whom| site.pick_node(whom));
        self.pairs = host.map_or_else(|| all_host_pairs(site), |host| links_of_host(site, host));
        for (a, b) in &self.pairs {
            site.world.net.hold(&mut site.world.sim, *a, *b);
        }
        host.map_or_else(
            || "everybody".into(),
            |host| site.world.net.name(host).into(),
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        for (a, b) in &self.pairs {
            site.world.net.release(&mut site.world.sim, *a, *b);
        }
    }
}
