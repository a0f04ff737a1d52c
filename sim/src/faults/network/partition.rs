//! Partitions the network by cutting links between hosts.

use super::shape::choose_cuts;
use super::{FaultContext, cut_links, heal_links};
use crate::faults::Injector;
use crate::plan::Shape;

/// A network partition.
pub(in crate::faults) struct Partition {
    shape: Shape,
    cuts: Vec<(usize, usize)>,
}

impl Partition {
    pub(in crate::faults) fn new(shape: Shape) -> Self {
        Partition {
            shape,
            cuts: Vec::new(),
        }
    }
}

impl Injector for Partition {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let description;
        (self.cuts, description) = choose_cuts(&self.shape, site);
        cut_links(site, &self.cuts);
        description
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        heal_links(site, &self.cuts);
    }
}
