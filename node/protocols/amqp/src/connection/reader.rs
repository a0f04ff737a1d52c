//! Reads a client's frames.

use std::sync::Arc;
use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, connection::AMQPMethod};
use bytes::BytesMut;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use super::input::Input;
use crate::exception::Exception;
use crate::shared::Outbox;
use crate::wire::frame::{self, Frame, PROTOCOL_HEADER};

const READ_BYTES: usize = 64 * 1024;

/// Why a connection ends.
pub(super) enum End {
    /// The socket is closed, or the client missed its heartbeats.
    Lost,
    /// The client sent `connection.close`.
    Closed,
    Failed(Exception),
}

impl From<Exception> for End {
    fn from(why: Exception) -> Self {
        Self::Failed(why)
    }
}

pub(super) struct Reader {
    pub(super) io: Input,
    buffer: BytesMut,
    outbox: Arc<Outbox>,
}

impl Reader {
    pub(super) fn new(io: Input, outbox: Arc<Outbox>) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            outbox,
        }
    }

    pub(super) async fn read_protocol_header(&mut self) -> Result<(), End> {
        let given = self
            .io
            .read_u64()
            .await
            .map_err(|_| End::Lost)?
            .to_be_bytes();
        // Older clients send `AMQP 1 1 0 9`, which also means AMQP 0-9-1.
        if [PROTOCOL_HEADER, b"AMQP\x01\x01\0\x09"].contains(&&given) {
            return Ok(());
        }
        self.outbox.add(|out| out.extend(PROTOCOL_HEADER));
        Err(End::Lost)
    }

    /// Returns the next frame, skipping heartbeats. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<(u16, Frame), End> {
        loop {
            match frame::decode(&mut self.buffer, self.outbox.frame_max())? {
                Some((_, Frame::Heartbeat)) => {}
                Some((0, Frame::Method(AMQPClass::Connection(AMQPMethod::Close(_)), _))) => {
                    return Err(End::Closed);
                }
                Some(frame) => return Ok(frame),
                // Allow three heartbeat intervals of silence. RabbitMQ allows two to three.
                None => self.fill(self.outbox.heartbeat().saturating_mul(3)).await?,
            }
        }
    }

    /// Discards input until the client stops sending.
    pub(super) async fn discard(&mut self) {
        while self.fill(Duration::from_millis(500)).await.is_ok() {
            self.buffer.clear();
        }
    }

    async fn fill(&mut self, within: Duration) -> Result<(), End> {
        self.buffer.reserve(READ_BYTES);
        match timeout(within, self.io.read_buf(&mut self.buffer)).await {
            Ok(Ok(1..)) => Ok(()),
            _ => Err(End::Lost),
        }
    }
}
