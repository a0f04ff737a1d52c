//! Restarts the nodes gracefully one at a time, optionally upgrading them. During an upgrade the
//! leader is repeatedly asked to switch to the new log format, and must refuse until every member
//! supports it.

use std::time::Duration;

use super::FaultContext;
use crate::faults::{Injector, leader};
use crate::world::{NEXT, Order};

/// How often to repeat the request for the new log format, since the leader may have crashed or
/// rejected it.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// A rolling restart or upgrade.
pub(in crate::faults) struct Rolling {
    apart: Duration,
    upgrade: bool,
    /// The nodes still to restart, in reverse order.
    waiting: Vec<usize>,
    /// The node that was asked to stop.
    stopping: Option<usize>,
    next: Duration,
    next_raise: Duration,
}

impl Rolling {
    pub(in crate::faults) fn new(apart: Duration) -> Self {
        let next = Duration::ZERO;
        let next_raise = Duration::ZERO;
        Rolling {
            apart,
            upgrade: false,
            waiting: Vec::new(),
            stopping: None,
            next,
            next_raise,
        }
    }

    pub(in crate::faults) fn upgrade(apart: Duration) -> Self {
        Rolling {
            upgrade: true,
            ..Rolling::new(apart)
        }
    }

    /// Lets a stopped node restart, with the next version if this is an upgrade.
    fn restart_node(&self, site: &mut FaultContext<'_>, node: usize) {
        if self.upgrade && !site.world.nodes[node].is_up() {
            site.world.nodes[node].install(NEXT);
        }
        site.ledger.allow_restart(site.world, node);
    }

    fn request_version_raise(&mut self, site: &mut FaultContext<'_>) {
        if !self.upgrade || site.elapsed() < self.next_raise {
            return;
        }
        let Some(leader) = leader(site.world) else {
            return;
        };
        self.next_raise = site.elapsed() + RETRY_EVERY;
        site.world.nodes[leader].send_order(Order::Raise);
    }
}

impl Injector for Rolling {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.waiting = (0..site.world.nodes.len()).collect();
        site.rng.shuffle(&mut self.waiting);
        let order: Vec<String> = self
            .waiting
            .iter()
            .rev()
            .map(|node| site.world.nodes[*node].name())
            .collect();
        format!("{}, {} ms apart", order.join(", "), self.apart.as_millis())
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        self.request_version_raise(site);
        if let Some(node) = self.stopping {
            if !site.world.nodes[node].is_up() {
                self.restart_node(site, node);
                self.stopping = None;
                self.next = site.elapsed() + self.apart;
            }
        } else if site.elapsed() >= self.next
            && let Some(node) = self.waiting.pop()
        {
            site.ledger.keep_down(node);
            site.world.nodes[node].ask_to_stop();
            self.stopping = Some(node);
        }
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        // The node may still be shutting down. If so, `Outages::supervise` restarts it later.
        if let Some(node) = self.stopping.take() {
            self.restart_node(site, node);
        }
    }
}
