//! The simulated environment: the hosts that run nodes and clients, the network between them, and
//! time.

mod client;
mod clock;
mod links;
mod net;
mod node;
mod orders;
mod phase;
mod process_flags;
mod random;
mod reachability;
mod runner;
mod shards;

pub(crate) use client::{ClientHost, GUEST, ROOT, token_of};
pub(crate) use clock::HostClock;
pub(crate) use net::{Latency, Net};
pub(crate) use node::{LOG_QUEUE_BYTES, NEXT, NodeHost};
pub(crate) use orders::Order;
pub(crate) use phase::{Cause, Ended, Phase};
pub(crate) use process_flags::Gate;
pub(crate) use random::Seeded;
pub(crate) use runner::DiskSpeed;
pub(crate) use shards::{Hosted, find_leader};

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::{Disks, Loss};
use crate::interpose;
use crate::seed::Rng;
use reachability::Reach;

pub(crate) const KAFKA_PORT: u16 = 9092;
pub(crate) const HTTP_PORT: u16 = 7402;

/// The length of a tick, which is the resolution of message delivery and timers.
pub(crate) const TICK: Duration = Duration::from_millis(1);
/// A node whose disk has less free space than this accepts no new data.
pub(crate) const DISK_RESERVE_BYTES: u64 = 16 << 20;

/// The configuration of a [`World`].
#[derive(Debug, Clone)]
pub(crate) struct WorldOptions {
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    /// If set, only this many nodes are members of shard 0, and the others join as data nodes. The
    /// nodes then also have zones, with two nodes in each.
    pub(crate) voters_max: Option<usize>,
    /// Whether data nodes replace the members of shard 0 that are lost.
    pub(crate) keeps_voters: bool,
    pub(crate) clients: usize,
    /// The directory for the simulated disks. The caller creates and removes it.
    pub(crate) dir: PathBuf,
    /// Latency of a message between two hosts.
    pub(crate) latency: Latency,
    pub(crate) disk: DiskSpeed,
    pub(crate) raft: quorate_raft::Settings,
    pub(crate) map_bytes_max: u64,
    pub(crate) disk_reserve_bytes: u64,
    /// Nodes with thin-provisioned disks: see [`crate::disk::Space`].
    pub(crate) thin_disks: Vec<usize>,
    /// A node's memory limit for unanswered requests, in bytes.
    pub(crate) unanswered_bytes_max: u64,
    /// Whether nodes set aside unusable data and rejoin as new members.
    pub(crate) rejoin: bool,
    /// Whether a node restarts in a new pod each time. A removed node then clears its disk by
    /// itself.
    pub(crate) pods: bool,
    /// Whether nodes may restart with new addresses.
    pub(crate) nodes_move: bool,
    /// The format versions that the nodes' initial release reads and writes.
    pub(crate) program: quorate_machine::Versions,
}

/// The nodes, the clients and the network between them.
pub(crate) struct World {
    pub(crate) sim: turmoil::Sim<'static>,
    pub(crate) nodes: Vec<Rc<NodeHost>>,
    pub(crate) clients: Vec<Rc<ClientHost>>,
    pub(crate) disks: Rc<Disks>,
    pub(crate) net: Net,
}

impl World {
    /// A world in which nothing has started yet.
    pub(crate) fn new(options: &WorldOptions) -> Self {
        let mut rng = Rng::new(options.seed, "world");
        let sim = turmoil::Builder::new()
            .rng_seed(rng.next())
            .enable_random_order()
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(1 << 30))
            .tcp_capacity(1 << 20)
            // Use a wide port range, because Turmoil never frees the port of a refused connection.
            .ephemeral_ports(10_000..=u16::MAX)
            .min_message_latency(options.latency.0)
            .max_message_latency(options.latency.1)
            .epoch(std::time::UNIX_EPOCH + Duration::from_secs(interpose::EPOCH_S))
            .build();
        let disks = Rc::new(Disks::default());
        interpose::set_hook(Some(Rc::clone(&disks) as Rc<dyn interpose::Hook>));
        let reach = Arc::<Reach>::default();
        let net = Net::new(
            options.nodes,
            options.clients,
            options.latency,
            Arc::clone(&reach),
        );
        let mut world = World {
            sim,
            nodes: Vec::new(),
            clients: Vec::new(),
            disks,
            net,
        };
        for id in 0..options.nodes {
            let node = NodeHost::new(id, options, &world.disks, Arc::clone(&reach), rng.fork());
            world.nodes.push(Rc::clone(&node));
            world
                .sim
                .host(node.name(), move || Rc::clone(&node).run_process());
        }
        let places = if options.nodes_move { 2 } else { 1 };
        for id in 0..options.clients {
            let client = ClientHost::new(id, options.nodes, places, Arc::clone(&reach), rng.fork());
            world.clients.push(Rc::clone(&client));
            world
                .sim
                .host(client.name(), move || Rc::clone(&client).run_process());
        }
        world
    }

    /// Time since the start.
    pub(crate) fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Advances every host by one tick, and then crashes the nodes that died during it.
    ///
    /// # Errors
    /// If a host panics or its main task returns, neither of which may happen.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        interpose::set_elapsed(self.sim.elapsed());
        for host in &self.nodes {
            host.clock.advance(self.sim.elapsed());
        }
        for host in &self.clients {
            host.clock.advance(self.sim.elapsed());
        }
        self.sim.step().map_err(|e| e.to_string())?;
        for id in 0..self.nodes.len() {
            if let Some(loss) = self.nodes[id].loss_if_dead() {
                self.crash(id, loss);
            }
        }
        Ok(())
    }

    /// Starts a node's process.
    pub(crate) fn start(&mut self, id: usize) {
        let node = &self.nodes[id];
        if node.prepare_process(&self.disks) {
            self.net.power_on(&mut self.sim, id);
            self.sim.bounce(node.name());
        }
    }

    /// Ends a node's process at once. With [`Loss::Nothing`] its host stays up and refuses
    /// connections; otherwise the host is silent.
    pub(crate) fn crash(&mut self, id: usize, loss: Loss) {
        let node = Rc::clone(&self.nodes[id]);
        if !node.end_process(&self.disks, loss) {
            return;
        }
        match loss {
            // Restarting the host drops all its tasks. Its new main task only idles.
            Loss::Nothing => self.sim.bounce(node.name()),
            Loss::Unsynced | Loss::Torn => {
                self.net.power_off(&mut self.sim, id);
                self.sim.crash(node.name());
            }
        }
    }

    /// Starts a client's process, and drops any tasks that it was still running.
    pub(crate) fn start_client(&mut self, id: usize) {
        self.sim.bounce(self.clients[id].name());
    }

    /// Kills a client's process.
    pub(crate) fn kill_client(&mut self, id: usize) {
        self.clients[id].stop();
        self.sim.bounce(self.clients[id].name());
    }
}

impl Drop for World {
    fn drop(&mut self) {
        interpose::set_hook(None);
    }
}
