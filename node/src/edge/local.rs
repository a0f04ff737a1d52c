//! What a gateway in the node's process needs: a port, and connections to the client API without a
//! network.

use std::io;

use futures::{Stream, StreamExt as _};
use quorate_raft::transport::{BoxedIo, Listener};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::listen::slots::Slots;
use super::listen::{Guarded, HTTP2_PREFACE_BYTES};

/// Buffered in each direction of a connection.
const BUFFER_BYTES: usize = 256 * 1024;

/// A gateway's listener, and its way to connect to the node.
pub struct GatewayPort {
    /// Uses the client port's TLS settings.
    pub listener: Box<dyn Listener>,
    /// Reaches this node, which authenticates and forwards as for any client.
    pub node: Local,
}

/// Opens in-memory connections to a node's client API.
#[derive(Clone)]
pub struct Local(mpsc::Sender<BoxedIo>);

impl Local {
    /// Returns the handle, and the stream of connections for the server to accept.
    pub(crate) fn new(slots: Slots) -> (Self, impl Stream<Item = Guarded>) {
        let (sender, opened) = mpsc::channel(64);
        let guard = move |io| {
            std::future::ready(
                slots
                    .take()
                    .map(|slot| Guarded::new(io, slot, HTTP2_PREFACE_BYTES)),
            )
        };
        (Self(sender), ReceiverStream::new(opened).filter_map(guard))
    }

    /// Fails once the node has stopped.
    pub async fn connect(self) -> io::Result<BoxedIo> {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        self.0
            .send(Box::new(far))
            .await
            .map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(near))
    }
}
