//! Repeatedly creates and heals a network partition.

use std::time::Duration;

use super::shape::choose_cuts;
use super::{FaultContext, cut_links, heal_links};
use crate::faults::Injector;
use crate::plan::Shape;

/// An intermittent partition.
pub(in crate::faults) struct Flap {
    shape: Shape,
    every: Duration,
    next: Duration,
    /// The links that are currently cut.
    cuts: Vec<(usize, usize)>,
}

impl Flap {
    pub(in crate::faults) fn new(shape: Shape, every: Duration) -> Self {
        Flap {
            shape,
            every,
            next: Duration::ZERO,
            cuts: Vec::new(),
        }
    }
}

impl Injector for Flap {
    fn begin(&mut self, _site: &mut FaultContext<'_>) -> String {
        format!("{:?} every {} ms", self.shape, self.every.as_millis())
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if site.elapsed() < self.next {
            return;
        }
        self.next = site.elapsed() + self.every;
        if self.cuts.is_empty() {
            (self.cuts, _) = choose_cuts(&self.shape, site);
            cut_links(site, &self.cuts);
        } else {
            heal_links(site, &std::mem::take(&mut self.cuts));
        }
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        heal_links(site, &self.cuts);
    }
}
