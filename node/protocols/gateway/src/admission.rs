//! Limits a gateway's connections, and waits for them when it stops.

use quorate_client::BoxedIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::task::TaskTracker;

use crate::limits::{REFUSAL_TIMEOUT, REFUSALS_MAX};

/// Owns the tasks of a gateway's connections.
pub struct Admission {
    connections: TaskTracker,
    refusals: TaskTracker,
    connections_max: usize,
}

impl Admission {
    /// Admits at most this many connections at a time.
    pub fn new(connections_max: usize) -> Self {
        Self {
            connections: TaskTracker::new(),
            refusals: TaskTracker::new(),
            connections_max,
        }
    }

    /// Serves a connection in a task of its own, or refuses it at once. `refusal` builds the
    /// response to a refused client, given the first 8 to 16 bytes that the client sent and the
    /// reason.
    pub fn admit<F: Future<Output = ()> + Send + 'static>(
        &self,
        mut io: BoxedIo,
        refusal: impl FnOnce(&[u8], String) -> Vec<u8> + Send + 'static,
        serve: impl FnOnce(BoxedIo) -> F,
    ) {
        if self.connections.len() < self.connections_max {
            return drop(self.connections.spawn(serve(io)));
        }
        if self.refusals.len() >= REFUSALS_MAX {
            return;
        }
        let why = format!(
            "node connection limit ({}) is reached",
            self.connections_max
        );
        let refuse = async move {
            let mut first = [0; 16];
            io.read_exact(&mut first[..8]).await?;
            // Reads whatever else has arrived, without waiting.
            let more = tokio::time::timeout(Default::default(), io.read(&mut first[8..])).await;
            let count = 8 + more.unwrap_or(Ok(0))?;
            io.write_all(&refusal(&first[..count], why)).await?;
            io.shutdown().await?;
            // Drain the input. Closing a socket with unread bytes resets the connection, and the
            // client could lose the refusal.
            tokio::io::copy(&mut io, &mut tokio::io::sink()).await
        };
        self.refusals
            .spawn(tokio::time::timeout(REFUSAL_TIMEOUT, refuse));
    }

    /// Waits until all connections have ended.
    pub async fn wait(&self) {
        self.connections.close();
        self.connections.wait().await;
    }
}
