//! Pauses a client application and its network traffic, then resumes it with its buffered messages
//! intact.
//!
//! Unlike with SIGSTOP, the timers of its connections keep running.

use super::FaultContext;
use crate::faults::Injector;

/// A temporary pause of a client.
pub(in crate::faults) struct PauseClient {
    /// The client's index, modulo the number of clients.
    nth: u64,
    client: usize,
}

impl PauseClient {
    pub(in crate::faults) fn new(nth: u64) -> Self {
        PauseClient { nth, client: 0 }
    }

    /// The client's links to the nodes; clients do not talk with each other.
    fn links(&self, site: &FaultContext<'_>) -> impl Iterator<Item = (usize, usize)> + use<> {
        let nodes = site.world.net.nodes();
        let client = self.client;
        (0..nodes).map(move |node| (node, nodes + client))
    }
}

impl Injector for PauseClient {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.client = (self.nth % site.world.clients.len().max(1) as u64) as usize;
        for (node, client) in self.links(site) {
            site.world.net.hold(&mut site.world.sim, node, client);
        }
        let client = &site.world.clients[self.client];
        client.pause(true);
        client.name()
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.world.clients[self.client].pause(false);
        for (node, client) in self.links(site) {
            site.world.net.release(&mut site.world.sim, node, client);
        }
    }
}
