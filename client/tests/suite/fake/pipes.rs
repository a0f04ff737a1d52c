//! In-memory connections to fake servers, so that tests can run with paused time.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Client, Connector};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::Fake;

/// Connects to fake servers by port: port `n` is the fake at index `n - 1`. The host is ignored.
struct Pipes(Vec<mpsc::Sender<DuplexStream>>);

impl Connector for Pipes {
    fn connect(&self, _: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let listener = self.0[usize::from(port) - 1].clone();
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(1 << 16);
            listener.send(far).await.map_err(io::Error::other)?;
            Ok(Box::new(near) as BoxedIo)
        })
    }
}

/// Starts `N` fakes, and a client that knows them in this order.
pub fn in_memory<const N: usize>(timeout: Duration) -> ([Fake; N], Client) {
    with_endpoints(timeout, (1..=N).map(|port| format!("fake:{port}")))
}

/// Starts `N` fakes, and a client that knows only these addresses.
pub fn with_endpoints<const N: usize>(
    timeout: Duration,
    endpoints: impl IntoIterator<Item = impl Into<String>>,
) -> ([Fake; N], Client) {
    let (fakes, pipes) = start();
    (
        fakes,
        Client::builder()
            .endpoints(endpoints)
            .connector(pipes)
            .timeout(timeout)
            .build()
            .unwrap(),
    )
}

/// A load balancer that sends connections to the fake servers in turn. Connecting to their own
/// addresses hangs.
struct Balancer(Pipes, AtomicUsize);

impl Connector for Balancer {
    fn connect(&self, host: &str, _: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        if host != "balancer" {
            return Box::pin(std::future::pending());
        }
        let index = self.1.fetch_add(1, Ordering::Relaxed) % self.0.0.len();
        self.0.connect(host, index as u16 + 1)
    }
}

/// Starts `N` fakes, and a client that reaches them only through a load balancer.
pub fn behind_balancer<const N: usize>(timeout: Duration) -> ([Fake; N], Client) {
    let (fakes, pipes) = start();
    let builder = Client::builder().endpoints(["balancer:1"]).timeout(timeout);
    (
        fakes,
        builder
            .connector(Balancer(pipes, AtomicUsize::new(0)))
            .build()
            .unwrap(),
    )
}

/// A client whose attempts to connect hang.
pub fn unanswered(timeout: Duration) -> Client {
    let connector = Balancer(Pipes(Vec::new()), AtomicUsize::new(0));
    Client::builder()
        .endpoints(["fake:1"])
        .timeout(timeout)
        .connector(connector)
        .build()
        .unwrap()
}

fn start<const N: usize>() -> ([Fake; N], Pipes) {
    let mut pipes = Pipes(Vec::new());
    let fakes = std::array::from_fn(|index| {
        let (connect, accept) = mpsc::channel(8);
        pipes.0.push(connect);
        Fake::serve(
            format!("fake:{}", index + 1),
            ReceiverStream::new(accept).map(Ok),
        )
    });
    (fakes, pipes)
}
