//! An accepted TLS connection and the identity of its peer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::ahead::Ahead;
use crate::names;

/// A TLS connection whose handshake succeeded.
pub struct Accepted<T> {
    stream: TlsStream<Ahead<T>>,
    user: Option<String>,
}

impl<T> Accepted<T> {
    /// Reads the user from the peer's verified certificate.
    pub(crate) fn new(stream: TlsStream<Ahead<T>>, cluster: &str) -> Self {
        let shown = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first);
        let uris = shown
            .and_then(|certificate| names::uris(certificate).ok())
            .unwrap_or_default();
        let mut users = uris.iter().filter_map(|uri| names::user(uri));
        let user = users
            .find(|(of, _)| *of == cluster)
            .map(|(_, user)| user.to_owned());
        Self { stream, user }
    }

    /// Whether the other side presented a certificate, which was then verified.
    pub fn has_certificate(&self) -> bool {
        self.stream.get_ref().1.peer_certificates().is_some()
    }

    /// The connection below TLS.
    pub fn transport(&self) -> &T {
        &self.stream.get_ref().0.io
    }

    /// The user that the other side's certificate names, if it does.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Accepted<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Accepted<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
