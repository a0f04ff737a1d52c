//! Gives a gateway in the node's process its port, and in-memory connections to the client API.

use std::io;

use futures::{Stream, StreamExt as _};
use quorate_raft::transport::{BoxedIo, Listener};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::listen::slots::Slots;
use super::listen::{Guarded, HTTP2_PREFACE_BYTES};

/// The buffer size for each direction of an in-memory connection.
const BUFFER_BYTES: usize = 256 * 1024;

/// A gateway's listener, and a handle that opens in-memory connections to the node.
pub struct GatewayPort {
    /// The gateway's listener, which uses the client port's TLS settings.
    pub listener: Box<dyn Listener>,
    /// Opens connections to this node. The node authenticates and forwards their requests like
    /// those of any other client.
    pub node: Local,
}

/// Opens in-memory connections to a node's client API.
#[derive(Clone)]
pub struct Local(mpsc::Sender<BoxedIo>);

impl Local {
    /// Returns the handle, and the stream of connections for the server to accept.
    pub fn new(slots: Slots) -> (Self, impl Stream<Item = Guarded>) {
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

    /// Opens a connection to the client API. Fails once the node has stopped.
    pub async fn connect(self) -> io::Result<BoxedIo> {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        self.0
            .send(Box::new(far))
            .await
            .map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(near))
    }
}
