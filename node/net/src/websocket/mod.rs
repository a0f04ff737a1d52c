//! Lets a gateway's port also serve its protocol over WebSocket, as one stream of bytes.

mod slices;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use http::header::{HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue, StatusCode};
use quorate_raft::transport::BoxedIo;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, accept_hdr_async_with_config};

use self::slices::{SLICE_BYTES, Sliced};
use crate::origin::{is_allowed_host, is_allowed_origin};

const WRITE_BYTES_MAX: usize = 64 << 10;
const READ_BYTES: usize = 4096;

/// Which WebSocket connections a port accepts.
pub struct Rules {
    /// The accepted WebSocket subprotocols, most preferred first.
    pub subprotocols: &'static [&'static str],
    /// Whether the protocol forbids text messages.
    pub is_binary: bool,
    /// The web sites that may connect.
    pub origins: Vec<String>,
    /// The node's host names.
    pub hosts: Vec<String>,
}

/// Wraps a new connection, and detects on its first read whether it is a WebSocket handshake
/// (`GET`). The plain protocol must therefore not start with `G`. The caller enforces a timeout.
pub fn detect(io: BoxedIo, rules: Arc<Rules>) -> BoxedIo {
    Box::new(Detecting::Pending(Box::pin(async move {
        // Buffer one byte, to peek at it. Larger reads bypass the buffer.
        let mut io = BufReader::with_capacity(1, io);
        if io.fill_buf().await? != b"G" {
            return Ok(Box::new(io) as BoxedIo);
        }
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            // Bounds the pong frames that pile up for a client that pings but does not read.
            .max_write_buffer_size(2 * WRITE_BYTES_MAX)
            .max_frame_size(Some(SLICE_BYTES))
            .max_message_size(Some(SLICE_BYTES));
        let respond = |request: &Request, mut response: Response| {
            if !rules.allows_origin(request.headers()) {
                let advice = "add the site's origin to --http-cors-origins";
                let mut refusal = ErrorResponse::new(Some(advice.into()));
                *refusal.status_mut() = StatusCode::FORBIDDEN;
                return Err(refusal);
            }
            let chosen = rules.choose_subprotocol(request.headers());
            (response.headers_mut()).extend(chosen.map(|it| (SEC_WEBSOCKET_PROTOCOL, it)));
            Ok(response)
        };
        let socket = accept_hdr_async_with_config(Sliced::new(io), respond, Some(config)).await;
        let mut socket = socket.map_err(io::Error::other)?;
        socket.get_mut().start_slicing(rules.is_binary);
        Ok(Box::new(Stream {
            socket,
            unread: Bytes::new(),
        }))
    })))
}

impl Rules {
    /// Whether the request's `Origin` is allowed: it is absent, listed in `origins`, or the node's
    /// own. The node's own origin also needs an allowed `Host`, to prevent DNS rebinding.
    fn allows_origin(&self, headers: &HeaderMap) -> bool {
        let text = |name| headers.get(name).map(|it| it.to_str().unwrap_or("null"));
        text(ORIGIN).is_none_or(|origin| self.origins.iter().any(|it| it == origin))
            || is_allowed_origin(&[], headers)
                && text(HOST).is_some_and(|host| is_allowed_host(host, &self.hosts))
    }

    fn choose_subprotocol(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).into_iter();
        let offered = lists.flat_map(|it| it.to_str().unwrap_or_default().split(','));
        let offered = Vec::from_iter(offered.map(str::trim));
        let best = self.subprotocols.iter().find(|it| offered.contains(it));
        best.map(|it| HeaderValue::from_static(it))
    }
}

enum Detecting {
    Pending(BoxFuture<'static, io::Result<BoxedIo>>),
    Known(BoxedIo),
    Failed,
}

impl Detecting {
    fn detected_io(&mut self) -> io::Result<Pin<&mut BoxedIo>> {
        match self {
            Self::Known(io) => Ok(Pin::new(io)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

impl AsyncRead for Detecting {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Self::Pending(detection) = &mut *self {
            *self = ready!(detection.as_mut().poll(cx)).map_or(Self::Failed, Self::Known);
        }
        self.detected_io()?.poll_read(cx, out)
    }
}

impl AsyncWrite for Detecting {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.detected_io()?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.detected_io()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.detected_io()?.poll_shutdown(cx)
    }
}

struct Stream {
    socket: WebSocketStream<Sliced<BufReader<BoxedIo>>>,
    unread: Bytes,
}

impl Stream {
    /// Queues a close frame, and returns `reason` as an error. The frame is sent when the
    /// connection shuts down.
    fn refuse(&mut self, code: CloseCode, reason: String) -> io::Error {
        tracing::info!(reason, "closing a WebSocket");
        let frame = CloseFrame {
            code,
            reason: reason.as_str().into(),
        };
        let _ = self.socket.start_send_unpin(Message::Close(Some(frame)));
        io::Error::other(reason)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.socket.poll_next_unpin(cx)).transpose() {
                Ok(Some(Message::Text(_))) | Err(Error::Utf8(_)) => {
                    let reason = "messages must be binary".into();
                    return Poll::Ready(Err(self.refuse(CloseCode::Unsupported, reason)));
                }
                Ok(Some(Message::Binary(data))) => self.unread = data,
                // The WebSocket library answers ping and close frames itself.
                Ok(Some(_)) => {}
                Ok(None) => return Poll::Ready(Ok(())),
                Err(error) => return Poll::Ready(Err(io::Error::other(error))),
            }
        }
        let count = self.unread.len().min(out.remaining());
        out.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Flush the previous message first, so that the WebSocket library's write buffer stays
        // bounded.
        ready!(self.as_mut().poll_flush(cx))?;
        let part = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        let message = Message::Binary(Bytes::copy_from_slice(part));
        let sent = self.socket.start_send_unpin(message);
        Poll::Ready(sent.map(|()| part.len()).map_err(io::Error::other))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(cx).map_err(io::Error::other)
    }
}
