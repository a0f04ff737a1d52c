//! The simulated network, in which faults can cut a link, hold back its messages, drop them or
//! delay them.
//!
//! The underlying network simulator, Turmoil, stores one state per link, but faults can overlap.
//! This module combines a link's faults by priority. A cut takes precedence over holding messages
//! back, and both take precedence over loss and latency.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::reachability::Reach;

/// Name of a node's host.
pub(crate) fn node_name(id: usize) -> String {
    format!("n{}", id + 1)
}

/// Name of a client's host.
pub(crate) fn client_name(id: usize) -> String {
    format!("c{}", id + 1)
}

/// The minimum and maximum latency.
pub(crate) type Latency = (Duration, Duration);

/// The faults active on the link between two hosts. The first host is the one with the lower index.
#[derive(Debug, Clone, Default)]
struct Link {
    /// How many faults cut the direction from the first host to the second.
    cut_forward: u32,
    /// How many faults cut the opposite direction.
    cut_back: u32,
    /// How many faults are holding back the link's messages.
    held: u32,
    /// Loss rates in messages per million, by fault number.
    losses: BTreeMap<usize, u32>,
    /// Latencies, by fault number.
    latencies: BTreeMap<usize, Latency>,
}

impl Link {
    fn is_fault_free(&self) -> bool {
        (self.cut_forward, self.cut_back, self.held) == (0, 0, 0)
            && self.losses.is_empty()
            && self.latencies.is_empty()
    }
}

/// All links, and which hosts have power.
pub(crate) struct Net {
    hosts: Vec<String>,
    nodes: usize,
    latency: Latency,
    links: BTreeMap<(usize, usize), Link>,
    off: Vec<bool>,
    reach: Arc<Reach>,
}

impl Net {
    pub(super) fn new(nodes: usize, clients: usize, latency: Latency, reach: Arc<Reach>) -> Self {
        let hosts: Vec<String> = (0..nodes)
            .map(node_name)
            .chain((0..clients).map(client_name))
            .collect();
        let pairs = (0..hosts.len()).flat_map(|a| (a + 1..hosts.len()).map(move |b| (a, b)));
        let links = pairs.map(|pair| (pair, Link::default())).collect();
        let off = vec![false; hosts.len()];
        Net {
            hosts,
            nodes,
            latency,
            links,
            off,
            reach,
        }
    }

    /// How many hosts there are: first the nodes, then the clients.
    pub(crate) fn hosts(&self) -> usize {
        self.hosts.len()
    }

    /// How many of the hosts are nodes.
    pub(crate) fn nodes(&self) -> usize {
        self.nodes
    }

    pub(crate) fn name(&self, host: usize) -> &str {
        &self.hosts[host]
    }

    /// Cuts the link from one host to another, which loses the messages in flight. Each cut needs
    /// its own [`Net::heal`].
    pub(crate) fn cut(&mut self, sim: &mut turmoil::Sim<'_>, from: usize, to: usize) {
        self.update_link(sim, from, to, |link| *link.cut_count_mut(from, to) += 1);
    }

    /// Undoes one cut.
    pub(crate) fn heal(&mut self, sim: &mut turmoil::Sim<'_>, from: usize, to: usize) {
        self.update_link(sim, from, to, |link| *link.cut_count_mut(from, to) -= 1);
    }

    /// Makes connection attempts from one host to another fail with a refusal instead of silence.
    /// Each call with `true` needs one with `false`.
    pub(crate) fn reject(&self, from: usize, to: usize, rejected: bool) {
        self.reach.set_rejected(from, to, rejected);
    }

    /// Holds back all messages between two hosts. Each hold needs its own [`Net::release`].
    pub(crate) fn hold(&mut self, sim: &mut turmoil::Sim<'_>, a: usize, b: usize) {
        self.update_link(sim, a, b, |link| link.held += 1);
    }

    /// Undoes one hold. After the last, the held messages arrive at once.
    pub(crate) fn release(&mut self, sim: &mut turmoil::Sim<'_>, a: usize, b: usize) {
        self.update_link(sim, a, b, |link| link.held -= 1);
    }

    /// Sets the loss rate per million messages for fault `who`, or clears it with `None`. Turmoil
    /// does not retransmit, so a connection that loses a segment stalls until a timeout closes it.
    pub(crate) fn set_loss_rate(
        &mut self,
        sim: &mut turmoil::Sim<'_>,
        (a, b): (usize, usize),
        who: usize,
        rate: Option<u32>,
    ) {
        self.update_link(sim, a, b, |link| match rate {
            Some(rate) => drop(link.losses.insert(who, rate)),
            None => drop(link.losses.remove(&who)),
        });
    }

    /// Sets the latency for fault `who`, or clears it with `None`.
    pub(crate) fn set_latency(
        &mut self,
        sim: &mut turmoil::Sim<'_>,
        (a, b): (usize, usize),
        who: usize,
        latency: Option<Latency>,
    ) {
        self.update_link(sim, a, b, |link| match latency {
            Some(latency) => drop(link.latencies.insert(who, latency)),
            None => drop(link.latencies.remove(&who)),
        });
    }

    pub(super) fn power_off(&mut self, sim: &mut turmoil::Sim<'_>, host: usize) {
        self.set_powered_off(sim, host, true);
    }

    pub(super) fn power_on(&mut self, sim: &mut turmoil::Sim<'_>, host: usize) {
        self.set_powered_off(sim, host, false);
    }

    fn set_powered_off(&mut self, sim: &mut turmoil::Sim<'_>, host: usize, off: bool) {
        if std::mem::replace(&mut self.off[host], off) != off {
            (0..self.hosts.len())
                .filter(|other| *other != host)
                .for_each(|other| self.apply(sim, host, other));
        }
    }

    /// Whether no link has a fault. Hosts without power do not count.
    pub(crate) fn is_fault_free(&self) -> bool {
        self.links.values().all(Link::is_fault_free)
    }

    /// Whether the links between nodes have no faults, and are fast enough for heartbeats to be
    /// answered in time.
    pub(crate) fn is_healthy_between_nodes(&self, heartbeat: Duration) -> bool {
        let between_nodes = self.links.iter().filter(|((_, b), _)| *b < self.nodes);
        self.latency.1 * 4 < heartbeat
            && between_nodes.map(|(_, link)| link).all(Link::is_fault_free)
    }

    /// Updates the faults of the link between two hosts, and applies the result to Turmoil.
    fn update_link(
        &mut self,
        sim: &mut turmoil::Sim<'_>,
        a: usize,
        b: usize,
        how: impl FnOnce(&mut Link),
    ) {
        if let Some(link) = self.links.get_mut(&(a.min(b), a.max(b))) {
            how(link);
            self.apply(sim, a, b);
        }
    }

    /// Applies a link's combined faults to Turmoil.
    fn apply(&self, sim: &mut turmoil::Sim<'_>, a: usize, b: usize) {
        let pair @ (a, b) = (a.min(b), a.max(b));
        let Some(link) = self.links.get(&pair) else {
            return;
        };
        let first = self.hosts[a].as_str();
        let second = self.hosts[b].as_str();
        let off = self.off[a] || self.off[b];
        let there = link.cut_forward > 0 || off;
        let back = link.cut_back > 0 || off;
        // In Turmoil, `hold` and `release` have a side effect: both also end any random link
        // failure that is still active.
        if link.held > 0 {
            sim.hold(first, second);
        } else {
            sim.release(first, second);
        }
        if there {
            sim.partition_oneway(first, second);
        }
        if back {
            sim.partition_oneway(second, first);
        }
        // Disable random loss while the link is cut or held. When Turmoil repairs a random failure,
        // it would also undo the cut or hold.
        let quiet = there || back || link.held > 0;
        let rate = link
            .losses
            .values()
            .max()
            .filter(|_| !quiet)
            .copied()
            .unwrap_or(0);
        sim.set_link_fail_rate(first, second, f64::from(rate) / 1e6);
        let (least, greatest) = link
            .latencies
            .values()
            .max()
            .copied()
            .unwrap_or(self.latency);
        sim.set_link_latency(first, second, least);
        sim.set_link_max_message_latency(first, second, greatest);
        self.reach.set_cut(a, b, there);
        self.reach.set_cut(b, a, back);
    }
}

impl Link {
    fn cut_count_mut(&mut self, from: usize, to: usize) -> &mut u32 {
        if from < to {
            &mut self.cut_forward
        } else {
            &mut self.cut_back
        }
    }
}
