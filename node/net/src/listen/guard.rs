//! Wraps a connection to close it when it loses its slot, or does not send its first bytes in time.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_raft::transport::BoxedIo;
use quorate_tls::Accepted;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::server::Connected;

use super::slots::Slot;
use crate::forward::Upstream;

/// A connection has this long to send its first bytes.
pub const GREETING_TIMEOUT: Duration = Duration::from_secs(5);

/// Connection details that are attached to each request.
#[derive(Clone)]
pub struct Connection {
    /// The connection's slot.
    pub slot: Arc<Slot>,
    /// The user that the client's certificate names.
    pub user: Option<Arc<str>>,
    /// Whether the client presented a verified certificate.
    pub has_certificate: bool,
    /// Whether a follower opened it on behalf of a client.
    pub is_forwarded: bool,
    /// The links over which this node forwards the connection's requests.
    pub upstream: Arc<Upstream>,
}

/// A connection that fails when it is evicted, or if its first bytes do not arrive in time.
pub struct Guarded {
    io: BoxedIo,
    slot: Arc<Slot>,
    user: Option<Arc<str>>,
    is_forwarded: bool,
    /// The byte that `peek` took from the stream. The next read returns it first.
    peeked: Option<u8>,
    /// Tracks the deadline for the connection's first bytes; `None` once they have arrived.
    greeting: Option<Greeting>,
}

struct Greeting {
    missing_bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

impl Guarded {
    pub(crate) fn new(io: BoxedIo, slot: Arc<Slot>, greeting_bytes: usize) -> Self {
        let deadline = Box::pin(tokio::time::sleep(GREETING_TIMEOUT));
        let any: &dyn Any = &*io;
        let user = any
            .downcast_ref::<Accepted<BoxedIo>>()
            .and_then(|io| Some(io.user()?.into()));
        let greeting = Some(Greeting {
            missing_bytes: greeting_bytes,
            deadline,
        });
        Self {
            io,
            slot,
            user,
            is_forwarded: false,
            peeked: None,
            greeting,
        }
    }

    /// Moves the connection to `slot`, and marks it as forwarded on behalf of a client whose
    /// certificate names `user`.
    pub(crate) fn into_forwarded(
        self,
        slot: Arc<Slot>,
        user: Option<Arc<str>>,
        greeting_bytes: usize,
    ) -> Self {
        Self {
            user,
            is_forwarded: true,
            ..Self::new(self.io, slot, greeting_bytes)
        }
    }

    /// Returns the next byte without consuming it.
    pub(crate) async fn peek(&mut self) -> io::Result<u8> {
        let byte = self.read_u8().await?;
        Ok(*self.peeked.insert(byte))
    }

    /// The client's address, if the transport is TCP.
    pub(crate) fn peer_ip(&self) -> Option<std::net::IpAddr> {
        let any: &dyn Any = &**self.tls().map_or(&self.io, Accepted::transport);
        Some(
            any.downcast_ref::<tokio::net::TcpStream>()?
                .peer_addr()
                .ok()?
                .ip(),
        )
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.tls().is_some()
    }

    fn tls(&self) -> Option<&Accepted<BoxedIo>> {
        let any: &dyn Any = &*self.io;
        any.downcast_ref()
    }
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.slot.poll_closing(cx) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if let Some(byte) = this.peeked.take_if(|_| buf.remaining() > 0) {
            buf.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        let Some(greeting) = &mut this.greeting else {
            return Pin::new(&mut this.io).poll_read(cx, buf);
        };
        let before = buf.filled().len();
        let read = Pin::new(&mut this.io).poll_read(cx, buf);
        greeting.missing_bytes = greeting
            .missing_bytes
            .saturating_sub(buf.filled().len() - before);
        if greeting.missing_bytes == 0 {
            this.greeting = None;
        } else if read.is_pending() && greeting.deadline.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for Guarded {
    /// Fails if the connection was evicted, so that it closes even if the server no longer reads
    /// from it. No waker for the eviction is registered here, because an earlier read registered
    /// one.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.slot.is_closing() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.slot.is_closing() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

impl Connected for Guarded {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        Connection {
            slot: Arc::clone(&self.slot),
            user: self.user.clone(),
            has_certificate: self.tls().is_some_and(Accepted::has_certificate),
            is_forwarded: self.is_forwarded,
            upstream: Arc::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::listen::slots::Slots;

    fn guarded_connection(slots: &Slots) -> (tokio::io::DuplexStream, Guarded) {
        let (client, server) = tokio::io::duplex(64);
        (
            client,
            Guarded::new(Box::new(server), slots.take().expect("a slot"), 4),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn connection_that_sends_no_request_is_closed() {
        let slots = Slots::new("tests", 9);
        let (mut client, mut server) = guarded_connection(&slots);
        client.write_all(b"abc").await.expect("room");
        let mut bytes = [0; 4];
        let read = server.read_exact(&mut bytes).await;
        assert_eq!(
            read.expect_err("one byte is missing").kind(),
            io::ErrorKind::TimedOut
        );
    }

    #[tokio::test(start_paused = true)]
    async fn connection_may_idle_after_its_first_bytes() {
        let slots = Slots::new("tests", 9);
        let (mut client, mut server) = guarded_connection(&slots);
        client.write_all(b"abcd").await.expect("room");
        let mut bytes = [0; 4];
        server.read_exact(&mut bytes).await.expect("four bytes");
        let more =
            tokio::time::timeout(100 * GREETING_TIMEOUT, server.read_exact(&mut bytes)).await;
        assert!(more.is_err(), "it still waits");
    }

    /// When a client stops reading, the server stops reading that client's requests. Only a write
    /// can then notice that the connection was evicted.
    #[tokio::test(start_paused = true)]
    async fn write_fails_after_the_server_evicts_the_connection() {
        let slots = Slots::new("tests", 1);
        let (_client, mut server) = guarded_connection(&slots);
        server.write_all(b"abcd").await.expect("room");
        server.slot.request_close();
        let written = server.write_all(b"abcd").await;
        assert_eq!(
            written.expect_err("it is over").kind(),
            io::ErrorKind::ConnectionAborted
        );
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_is_aborted_when_a_new_one_needs_its_slot() {
        let slots = Slots::new("tests", 1);
        let (mut client, mut server) = guarded_connection(&slots);
        client.write_all(b"abcd").await.expect("room");
        let mut bytes = [0; 4];
        server.read_exact(&mut bytes).await.expect("four bytes");
        let waits = tokio::spawn(async move { server.read_exact(&mut [0; 4]).await });
        tokio::task::yield_now().await;
        let _other = slots.take().expect("its slot");
        let read = waits.await.expect("no panic");
        assert_eq!(
            read.expect_err("it is over").kind(),
            io::ErrorKind::ConnectionAborted
        );
    }
}
