//! The transport trait for peer and client connections: TCP in production, a simulated network in
//! tests.

mod arrival;
mod reserved;

use std::any::Any;
use std::io;
use std::net::SocketAddr;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tonic::transport::server::Connected;

pub use arrival::Arrival;
pub use reserved::Reserved;

/// A connection. It can be downcast to a transport's concrete type for more details.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + Any {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + Any> Io for T {}

/// A connection of any transport.
pub type BoxedIo = Box<dyn Io>;

/// Opens connections and listens for them.
pub trait Transport: Send + Sync + 'static {
    /// Connects to `host:port`. The caller sets the deadline.
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>>;

    /// Listens on `host:port`.
    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// A bound address.
pub trait Listener: Send + 'static {
    /// The next connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>>;

    /// Like [`Self::accept`], and also returns when the connection arrived.
    fn accept_with_arrival(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, Arrival)>> {
        Box::pin(async move { Ok((self.accept().await?, Arrival::now())) })
    }

    /// The address that the listener is bound to.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// The listen backlog to request; the system may cap it. A client that finds the backlog full
/// retries only after a second, so the standard library's 128 is too small for a busy node.
const BACKLOG: u32 = 4096;

/// TCP with `TCP_NODELAY`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Transport for Tcp {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        Box::pin(async move {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(bind(addr).await?) as Box<dyn Listener>) })
    }
}

/// Listens on the first address of `host:port` that can be bound.
async fn bind(addr: String) -> io::Result<TcpListener> {
    let mut failed = io::Error::new(
        io::ErrorKind::InvalidInput,
        "the host name resolves to no address",
    );
    for addr in lookup_host(addr).await? {
        let socket = if addr.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        // Lets a restarted node rebind its port, as the standard library does.
        socket.set_reuseaddr(true)?;
        match socket.bind(addr).and_then(|()| socket.listen(BACKLOG)) {
            Ok(listener) => return Ok(listener),
            Err(e) => failed = e,
        }
    }
    Err(failed)
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>> {
        Box::pin(async move { Ok(self.accept_with_arrival().await?.0) })
    }

    fn accept_with_arrival(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, Arrival)>> {
        Box::pin(async move {
            let (stream, _) = TcpListener::accept(self).await?;
            stream.set_nodelay(true)?;
            let arrival = Arrival::of(&stream);
            Ok((Box::new(stream) as BoxedIo, arrival))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }
}

impl Connected for BoxedIo {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn listen_backlog_absorbs_a_burst_of_connections() {
        let busy = Tcp.listen("localhost:0".into()).await.unwrap();
        let addr = busy.local_addr().unwrap().to_string();
        let connected = futures::future::join_all((0..400).map(|_| Tcp.connect(addr.clone())));
        let connected = tokio::time::timeout(Duration::from_millis(900), connected).await;
        assert!(
            connected
                .expect("nobody had to try again")
                .iter()
                .all(Result::is_ok)
        );
    }
}
