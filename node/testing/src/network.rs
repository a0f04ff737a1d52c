//! Loopback connections that a test can reset or partition.
//!
//! The ports stay bound while their node is down, so that no other process takes them before it
//! restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_raft::transport::{BoxedIo, Listener, Tcp, Transport};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// The most accepted connections that may wait for their node to take them.
const BACKLOG: usize = 1024;
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    Clients,
    Peers,
    Http,
}

#[derive(Default)]
pub(crate) struct Network(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    ports: BTreeMap<String, Port>,
    lines: Vec<Weak<Line>>,
    down: BTreeSet<usize>,
    /// The nodes on one side of the network partition.
    isolated: BTreeSet<usize>,
}

struct Port {
    node: usize,
    service: Service,
    listener: Option<mpsc::Sender<BoxedIo>>,
    _accepting: AbortOnDropHandle<()>,
}

/// One node's end of a connection.
struct Line {
    node: usize,
    service: Service,
    /// The node at the other end, if this end opened the connection.
    peer: Option<usize>,
    state: Mutex<LineState>,
    /// The wakers of a pending read and of a pending write.
    wakers: [AtomicWaker; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LineState {
    Open,
    /// The connection's traffic stalls without an error.
    Silent,
    Reset,
}

impl Network {
    /// Binds a free port for a node, and returns its address.
    pub(crate) async fn bind(
        self: &Arc<Self>,
        node: usize,
        service: Service,
    ) -> io::Result<String> {
        let mut listener = Tcp.listen("127.0.0.1:0".into()).await?;
        let addr = listener.local_addr()?.to_string();
        let network = Arc::downgrade(self);
        let _accepting = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                match (listener.accept().await, network.upgrade()) {
                    (Ok(io), Some(network)) => network.0.lock().dispatch(node, service, io),
                    _ => tokio::time::sleep(ACCEPT_RETRY).await,
                }
            }
        }));
        self.0.lock().ports.insert(
            addr.clone(),
            Port {
                node,
                service,
                listener: None,
                _accepting,
            },
        );
        Ok(addr)
    }

    /// The transport of a node that is about to start.
    pub(crate) fn transport(self: &Arc<Self>, node: usize) -> Arc<dyn Transport> {
        self.0.lock().down.remove(&node);
        Arc::new(Host {
            network: Arc::clone(self),
            node,
        })
    }

    /// Resets a node's connections and refuses new ones, as if its process had ended.
    pub(crate) fn disconnect(&self, node: usize) {
        let mut inner = self.0.lock();
        inner.down.insert(node);
        inner.set_connection_states(LineState::Reset, |line| line.node == node);
    }

    pub(crate) fn is_down(&self, node: usize) -> bool {
        self.0.lock().down.contains(&node)
    }

    pub(crate) fn reset(&self, service: Service) {
        self.0
            .lock()
            .set_connection_states(LineState::Reset, |line| line.service == service);
    }

    /// Separates these nodes from the others, and replaces any earlier network partition. Clients
    /// still reach all nodes.
    pub(crate) fn partition(&self, isolated: BTreeSet<usize>) {
        let mut inner = self.0.lock();
        inner.set_connection_states(LineState::Reset, |line| {
            *line.state.lock() == LineState::Silent
        });
        inner.isolated = isolated;
        let crosses = |line: &Line| {
            line.peer
                .is_some_and(|peer| inner.separates(line.node, peer))
        };
        inner.set_connection_states(LineState::Silent, crosses);
    }

    /// The number of nodes that are up and reach this one, including itself.
    pub(crate) fn reachable_node_count(&self, node: usize, count: usize) -> usize {
        let inner = self.0.lock();
        (0..count)
            .filter(|other| !inner.down.contains(other) && !inner.separates(node, *other))
            .count()
    }
}

impl Inner {
    fn separates(&self, one: usize, other: usize) -> bool {
        self.isolated.contains(&one) != self.isolated.contains(&other)
    }

    fn set_connection_states(&self, state: LineState, which: impl Fn(&Line) -> bool) {
        for line in self
            .lines
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|line| which(line))
        {
            let mut own = line.state.lock();
            if *own != LineState::Reset {
                *own = state;
            }
            line.wakers.iter().for_each(AtomicWaker::wake);
        }
    }

    fn track_connection(
        &mut self,
        node: usize,
        service: Service,
        peer: Option<usize>,
        io: BoxedIo,
    ) -> BoxedIo {
        let state = match peer {
            _ if self.down.contains(&node) => LineState::Reset,
            Some(peer) if self.separates(node, peer) => LineState::Silent,
            _ => LineState::Open,
        };
        let line = Arc::new(Line {
            node,
            service,
            peer,
            state: state.into(),
            wakers: Default::default(),
        });
        self.lines.retain(|line| line.strong_count() > 0);
        self.lines.push(Arc::downgrade(&line));
        Box::new(FaultyIo { io, line })
    }

    /// Passes an accepted connection to its node. If the node is down, an HTTP connection goes to
    /// another node instead. This imitates a load balancer, since HTTP clients know only one URL.
    fn dispatch(&mut self, node: usize, service: Service, io: BoxedIo) {
        let serving = self
            .ports
            .values()
            .filter(|port| port.service == service && !self.down.contains(&port.node));
        let serving = serving.filter(|port| port.node == node || service == Service::Http);
        let open = serving.filter_map(|port| Some((port.node, port.listener.clone()?)));
        let found = open
            .filter(|(_, listener)| !listener.is_closed())
            .min_by_key(|(own, _)| *own != node);
        if let Some((node, listener)) = found {
            drop(listener.try_send(self.track_connection(node, service, None, io)));
        }
    }
}

struct Host {
    network: Arc<Network>,
    node: usize,
}

impl Transport for Host {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let network = Arc::clone(&self.network);
        let node = self.node;
        Box::pin(async move {
            let target = {
                let inner = network.0.lock();
                let port = inner
                    .ports
                    .get(&addr)
                    .filter(|_| !inner.down.contains(&node));
                port.filter(|port| !inner.down.contains(&port.node))
                    .map(|port| port.node)
            };
            let peer = target.ok_or(io::ErrorKind::ConnectionRefused)?;
            let io = Tcp.connect(addr).await?;
            Ok(network
                .0
                .lock()
                .track_connection(node, Service::Peers, Some(peer), io))
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (sender, accepted) = mpsc::channel(BACKLOG);
        let port = self
            .network
            .0
            .lock()
            .ports
            .get_mut(&addr)
            .map(|port| port.listener = Some(sender));
        let listener = port
            .and_then(|()| addr.parse().ok())
            .map(|addr| Box::new(ChannelListener { addr, accepted }) as _);
        Box::pin(std::future::ready(
            listener.ok_or_else(|| io::ErrorKind::AddrNotAvailable.into()),
        ))
    }
}

struct ChannelListener {
    addr: SocketAddr,
    accepted: mpsc::Receiver<BoxedIo>,
}

impl Listener for ChannelListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>> {
        Box::pin(async {
            self.accepted
                .recv()
                .await
                .ok_or_else(|| io::ErrorKind::NotConnected.into())
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

struct FaultyIo {
    io: BoxedIo,
    line: Arc<Line>,
}

impl FaultyIo {
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        is_write: bool,
        poll: impl FnOnce(Pin<&mut BoxedIo>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.line.wakers[usize::from(is_write)].register(cx.waker());
        let state = *self.line.state.lock();
        match state {
            LineState::Open => poll(Pin::new(&mut self.io), cx),
            LineState::Silent => Poll::Pending,
            LineState::Reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}

impl AsyncRead for FaultyIo {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut()
            .poll(cx, false, |io, cx| io.poll_read(cx, buf))
    }
}

impl AsyncWrite for FaultyIo {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .poll(cx, true, |io, cx| io.poll_write(cx, buf))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(cx, true, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
