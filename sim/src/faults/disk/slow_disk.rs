//! Adds latency to one node's disk operations.

use super::FaultContext;
use crate::faults::Injector;
use crate::plan::Target;
use crate::world::{DiskSpeed, Latency};

/// Increased disk latency on one node.
pub(in crate::faults) struct SlowDisk {
    whom: Target,
    latency: Latency,
    node: usize,
}

impl SlowDisk {
    pub(in crate::faults) fn new(whom: Target, latency: Latency) -> Self {
        SlowDisk {
            whom,
            latency,
            node: 0,
        }
    }
}

impl Injector for SlowDisk {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        let node = &site.world.nodes[self.node];
        *node.speed.lock() = DiskSpeed {
            latency: self.latency,
        };
        format!(
            "{}, {:?} to {:?}",
            node.name(),
            self.latency.0,
            self.latency.1
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        *site.world.nodes[self.node].speed.lock() = site.normal_speed();
    }
}
