//! Reads a client's packets, within the node's memory budgets.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use quorate_budget::Permit;
use quorate_client::BoxedIo;
use quorate_gateway::Memory;
use quorate_gateway::limits::{
    INBOX_BYTES, OUTBOX_BYTES_MAX, REQUEST_OVERHEAD_BYTES, UPLOAD_BYTES_PER_SECOND_MIN,
    UPLOAD_TIMEOUT,
};
use tokio::io::{AsyncReadExt as _, ReadHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use crate::fault::Fault;
use crate::output::Output;
use crate::packet::{Code, Encoder, FixedHeader, Packet, decode};

/// The buffer starts small, because every idle connection has one.
const READ_BYTES_MIN: usize = 512;
const READ_BYTES_MAX: usize = 32 << 10;

/// The size of an acknowledgement without properties, after its fixed header.
const ACK_BYTES_MAX: usize = 4;

/// Why a connection ends.
pub(crate) enum End {
    /// The client sent `DISCONNECT`, with a new session expiry if it has one.
    Disconnected(Code, Option<u32>),
    /// The socket was closed.
    Lost,
    Failed(Fault),
}

impl From<Fault> for End {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

/// A packet, and the memory that it uses until it is dropped.
pub(crate) struct Inbound {
    pub(crate) packet: Packet,
    pub(crate) charge: Charge,
}

pub(crate) struct Charge {
    _of_node: Permit,
    _of_connection: Option<OwnedSemaphorePermit>,
}

pub(crate) struct Reader {
    io: ReadHalf<BoxedIo>,
    buffer: BytesMut,
    read_bytes: usize,
    /// How long the client may send nothing.
    pub(crate) silence_max: Duration,
}

impl Reader {
    pub(crate) fn new(io: ReadHalf<BoxedIo>) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            read_bytes: READ_BYTES_MIN,
            silence_max: Duration::MAX,
        }
    }

    /// Reads the rest of the first packet.
    pub(crate) async fn connect(&mut self) -> Result<Bytes, End> {
        let header = self.header().await?;
        if !header.is_connect() {
            return Err(Fault::protocol("the first packet must be CONNECT").into());
        }
        self.body(header, None).await
    }

    /// Passes packets to the session until the connection ends. It answers pings itself, so that a
    /// wait for the cluster does not look like a dead link.
    pub(crate) async fn forward(
        &mut self,
        session: mpsc::UnboundedSender<Box<Inbound>>,
        memory: &Memory,
        output: &Output,
    ) -> Result<std::convert::Infallible, End> {
        let inbox = Arc::new(Semaphore::new(INBOX_BYTES as usize));
        loop {
            while output.outbox.backlog() > OUTBOX_BYTES_MAX {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            let header = self.header().await?;
            // Decoded filters and properties take many times their bytes.
            let bytes = REQUEST_OVERHEAD_BYTES
                + match header.is_publish() {
                    true => header.remaining + header.remaining.min(READ_BYTES_MAX),
                    false => 16 * header.remaining,
                };
            let share = Arc::clone(&inbox).acquire_many_owned((bytes as u32).min(INBOX_BYTES));
            let charge = Charge {
                _of_connection: share.await.ok(),
                // Acknowledgements must not wait for memory, because they free it.
                _of_node: match header.is_publish() || header.remaining > ACK_BYTES_MAX {
                    true => memory.publish_budget(bytes).acquire(bytes).await,
                    false => memory.publish_budget(bytes).charge(bytes),
                },
            };
            let body = self.body(header, Some(memory)).await?;
            match decode(header, body, output.encoder.version)? {
                Packet::Ping => drop(output.outbox.add(Encoder::pingresp)),
                Packet::Disconnect(code, expiry) => return Err(End::Disconnected(code, expiry)),
                packet => drop(session.send(Box::new(Inbound { packet, charge }))),
            }
        }
    }

    async fn header(&mut self) -> Result<FixedHeader, End> {
        loop {
            if let Some(header) = FixedHeader::parse(&self.buffer)? {
                self.buffer.advance(header.bytes);
                return Ok(header);
            }
            self.fill().await?;
        }
    }

    /// A slow upload must give its memory to publishers that wait.
    async fn body(&mut self, header: FixedHeader, memory: Option<&Memory>) -> Result<Bytes, End> {
        let length = header.remaining;
        if self.buffer.len() < length {
            self.buffer
                .reserve(length + self.read_bytes - self.buffer.len());
            let began = Instant::now();
            while self.buffer.len() < length {
                let Some(memory) = memory else {
                    self.fill().await?;
                    continue;
                };
                let earned =
                    Duration::from_secs(self.buffer.len() as u64) / UPLOAD_BYTES_PER_SECOND_MIN;
                tokio::select! {
                    biased;
                    () = memory.wait_until_overdue(began + UPLOAD_TIMEOUT + earned) => {
                        let text = "a message is incomplete, and other publishers wait for memory";
                        return Err(Fault::new(Code::QUOTA_EXCEEDED, text).into());
                    }
                    filled = self.fill() => filled?,
                }
            }
        }
        // A small packet must not pin the buffer, and the connection must not keep a large buffer.
        if length > READ_BYTES_MAX {
            let rest = BytesMut::from(&self.buffer[length..]);
            let mut whole = std::mem::replace(&mut self.buffer, rest);
            return Ok(whole.split_to(length).freeze());
        }
        let body = Bytes::copy_from_slice(&self.buffer[..length]);
        self.buffer.advance(length);
        Ok(body)
    }

    async fn fill(&mut self) -> Result<(), End> {
        if self.buffer.capacity() - self.buffer.len() < self.read_bytes / 2 {
            self.buffer.reserve(self.read_bytes);
        }
        match timeout(self.silence_max, self.io.read_buf(&mut self.buffer)).await {
            Ok(Ok(count @ 1..)) => {
                self.read_bytes = (2 * count).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
                Ok(())
            }
            Ok(_) => Err(End::Lost),
            Err(_) => {
                let text = "the client sent nothing for one and a half times its keep alive";
                Err(Fault::new(Code::KEEP_ALIVE_TIMEOUT, text).into())
            }
        }
    }

    /// Discards input until the client stops sending. Closing a socket with unread bytes would
    /// discard the last packets for the client.
    pub(crate) async fn discard(&mut self) {
        self.silence_max = Duration::from_millis(500);
        self.buffer = BytesMut::new();
        while self.fill().await.is_ok() {
            self.buffer.clear();
        }
    }
}
