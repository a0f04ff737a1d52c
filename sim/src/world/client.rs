//! A simulated host that runs a client process.

use std::cell::{Cell, RefCell};
use std::future::{Future, pending};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use quorate_client::Client;

use super::links::Links;
use super::net::{client_name, node_name};
use super::random::Seeded;
use super::reachability::{PORTS, Reach};
use super::{Gate, HostClock};
use crate::seed::Rng;

type Work = Pin<Box<dyn Future<Output = ()>>>;

/// The administrator's user name. Once users exist, clients authenticate as this user by default.
pub(crate) const ROOT: &str = "root";
/// A user with restricted permissions.
pub(crate) const GUEST: &str = "guest";

/// A user's access token. It is predictable, since the simulation needs no secrecy.
pub(crate) fn token_of(user: &str) -> quorate_client::Token {
    quorate_client::Token::new(user, [7; 32])
}

/// A host that runs a client process. [`ClientHost::assign`] sets what the process does.
pub(crate) struct ClientHost {
    id: usize,
    nodes: usize,
    /// How many addresses a node may have: more than one if faults can relocate it.
    places: usize,
    pub(crate) clock: Arc<HostClock>,
    reach: Arc<Reach>,
    rng: RefCell<Rng>,
    work: RefCell<Option<Box<dyn Fn() -> Work>>>,
    lives: Cell<u32>,
    /// The runtime of the current process.
    runtime: Cell<Option<tokio::runtime::Id>>,
    /// How many faults are pausing this host.
    paused: Cell<u32>,
    /// Wakes the host's task when the pause ends.
    waker: RefCell<Option<Waker>>,
}

impl ClientHost {
    pub(super) fn new(
        id: usize,
        nodes: usize,
        places: usize,
        reach: Arc<Reach>,
        rng: Rng,
    ) -> Rc<Self> {
        Rc::new(ClientHost {
            id,
            nodes,
            places,
            clock: Arc::default(),
            reach,
            rng: RefCell::new(rng),
            work: RefCell::new(None),
            lives: Cell::new(0),
            runtime: Cell::new(None),
            paused: Cell::new(0),
            waker: RefCell::new(None),
        })
    }

    /// Pauses or resumes the host's work. Time and the client library's timers keep running, as
    /// they do for a node (see [`Fault::Pause`](crate::plan::Fault::Pause)). The library could thus
    /// still send messages, so the caller must also hold the host's network traffic.
    pub(crate) fn pause(&self, paused: bool) {
        let by = self.paused.get();
        self.paused
            .set(if paused { by + 1 } else { by.saturating_sub(1) });
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Polls `work`, except while the host is paused.
    async fn poll_unless_paused(&self, mut work: Work) {
        std::future::poll_fn(|context| {
            if self.paused.get() > 0 {
                *self.waker.borrow_mut() = Some(context.waker().clone());
                return Poll::Pending;
            }
            work.as_mut().poll(context)
        })
        .await;
    }

    pub(crate) fn name(&self) -> String {
        client_name(self.id)
    }

    /// Sets the task that the host runs each time it starts from now on.
    pub(crate) fn assign<F: Future<Output = ()> + 'static>(&self, work: impl Fn() -> F + 'static) {
        *self.work.borrow_mut() = Some(Box::new(move || Box::pin(work())));
    }

    pub(super) fn stop(&self) {
        *self.work.borrow_mut() = None;
    }

    /// The runtime of the current process.
    pub(crate) fn runtime(&self) -> Option<tokio::runtime::Id> {
        self.runtime.get()
    }

    /// How many times the host's process has started.
    pub(crate) fn start_count(&self) -> u32 {
        self.lives.get()
    }

    /// Forks a random number generator for code on this host.
    pub(crate) fn rng(&self) -> Rng {
        self.rng.borrow_mut().fork()
    }

    /// Creates a client that knows the addresses of a random subset of the nodes, at least a
    /// majority.
    pub(crate) fn connect(&self, timeout: Duration) -> Result<Client, quorate_client::Error> {
        self.connect_with(timeout, Seeded::new(self.rng()), ROOT)
    }

    /// Like [`ClientHost::connect`], but with the given random source and user.
    pub(crate) fn connect_with(
        &self,
        timeout: Duration,
        random: impl quorate_client::Random,
        user: &str,
    ) -> Result<Client, quorate_client::Error> {
        let mut rng = self.rng();
        let mut known: Vec<usize> = (0..self.nodes).collect();
        rng.shuffle(&mut known);
        // Give the client at least a majority of the nodes, since a minority may be lost
        // permanently.
        known.truncate(rng.between(self.nodes as u64 / 2 + 1, self.nodes as u64) as usize);
        self.connect_to(known, timeout, random, user)
    }

    /// A client that knows all nodes.
    pub(crate) fn connect_to_all(
        &self,
        timeout: Duration,
    ) -> Result<Client, quorate_client::Error> {
        self.connect_to(
            (0..self.nodes).collect(),
            timeout,
            Seeded::new(self.rng()),
            ROOT,
        )
    }

    /// Returns a function that creates client builders, for use by a gateway on this host. Each
    /// builder has the addresses of all nodes.
    pub(crate) fn builders(
        &self,
    ) -> impl Fn() -> quorate_client::ClientBuilder + Send + Sync + use<> {
        let endpoints: Vec<String> = (0..self.nodes).flat_map(|id| self.endpoints(id)).collect();
        let reach = Arc::clone(&self.reach);
        let host = self.nodes + self.id;
        let rng = parking_lot::Mutex::new(self.rng());
        move || {
            let links = Links {
                gate: Gate::default(),
                reach: Arc::clone(&reach),
                host,
            };
            Client::builder()
                .endpoints(endpoints.clone())
                .connector(links)
                .random(Seeded::new(rng.lock().fork()))
        }
    }

    /// Opens a raw connection to a node's client port.
    pub(crate) async fn dial(&self, node: usize) -> std::io::Result<quorate_client::BoxedIo> {
        self.dial_port(node, PORTS[0].0).await
    }

    pub(crate) async fn dial_port(
        &self,
        node: usize,
        port: u16,
    ) -> std::io::Result<quorate_client::BoxedIo> {
        let links = Links {
            gate: Gate::default(),
            reach: Arc::clone(&self.reach),
            host: self.nodes + self.id,
        };
        quorate_client::Connector::connect(&links, &node_name(node), port).await
    }

    fn connect_to(
        &self,
        known: Vec<usize>,
        timeout: Duration,
        random: impl quorate_client::Random,
        user: &str,
    ) -> Result<Client, quorate_client::Error> {
        Client::builder()
            .endpoints(known.into_iter().flat_map(|id| self.endpoints(id)))
            .timeout(timeout)
            .connector(Links {
                gate: Gate::default(),
                reach: Arc::clone(&self.reach),
                host: self.nodes + self.id,
            })
            .random(random)
            .token(token_of(user).as_str())
            .build()
    }

    /// All addresses that the node may have.
    fn endpoints(&self, node: usize) -> impl Iterator<Item = String> + use<> {
        PORTS
            .into_iter()
            .take(self.places)
            .map(move |(port, _)| format!("http://{}:{port}", node_name(node)))
    }

    pub(super) async fn run_process(self: Rc<Self>) -> turmoil::Result {
        self.lives.set(self.lives.get() + 1);
        self.runtime
            .set(Some(tokio::runtime::Handle::current().id()));
        let work = self.work.borrow().as_ref().map(|work| work());
        if let Some(work) = work {
            self.poll_unless_paused(work).await;
        }
        pending().await
    }
}
