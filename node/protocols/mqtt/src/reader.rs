//! Reads a client's packets, within the node's memory budgets.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use quorate_budget::Permit;
use quorate_budget::upload::{Size, Upload, UploadError};
use quorate_client::BoxedIo;
use quorate_gateway::Memory;
use quorate_gateway::limits::{INBOX_BYTES, OUTBOX_BYTES_MAX, REQUEST_OVERHEAD_BYTES};
use tokio::io::{AsyncReadExt as _, ReadHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use crate::fault::Fault;
use crate::output::Output;
use crate::packet::{Code, Encoder, FixedHeader, Packet, decode};

/// The initial read buffer size. It is small because every idle connection has a buffer.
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

impl From<UploadError> for End {
    fn from(why: UploadError) -> Self {
        match why {
            UploadError::Closed => Self::Lost,
            UploadError::Silent => keep_alive_timeout(),
            why => Fault::new(Code::QUOTA_EXCEEDED, why.to_string()).into(),
        }
    }
}

fn keep_alive_timeout() -> End {
    let text = "the client sent nothing for one and a half times its keep alive";
    Fault::new(Code::KEEP_ALIVE_TIMEOUT, text).into()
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

    /// Reads the body of the first packet, `CONNECT`.
    pub(crate) async fn read_connect_body(&mut self) -> Result<Bytes, End> {
        let header = self.read_header().await?;
        if !header.is_connect() {
            return Err(Fault::protocol("the first packet must be CONNECT").into());
        }
        self.fill_to(header.remaining).await?;
        Ok(self.take_body(header.remaining))
    }

    /// Passes packets to the session until the connection ends. Pings are answered here, because
    /// the session may be waiting for the cluster. Without an answer, the client would consider the
    /// connection dead.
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
            let header = self.read_header().await?;
            // Charge more than the packet's size, since decoded filters and properties take many
            // times their bytes.
            let bytes = REQUEST_OVERHEAD_BYTES
                + match header.is_publish() {
                    true => header.remaining + header.remaining.min(READ_BYTES_MAX),
                    false => 16 * header.remaining,
                };
            let share = Arc::clone(&inbox).acquire_many_owned((bytes as u32).min(INBOX_BYTES));
            let share = share.await.ok();
            let length = header.remaining;
            let budget = memory.publish_budget(bytes);
            let (permit, body) = if length <= READ_BYTES_MAX {
                self.fill_to(length).await?;
                // Acknowledgements must not wait for memory, because processing them frees memory.
                let permit = match !header.is_publish() && length <= ACK_BYTES_MAX {
                    true => budget.charge(bytes),
                    false => budget.acquire(bytes).await,
                };
                (permit, self.take_body(length))
            } else {
                Box::pin(async {
                    let upload = self.read_large_packet(length, memory).await?;
                    let permit = budget.acquire(bytes).await;
                    Ok::<_, End>((permit, Bytes::from(upload.finish().await?)))
                })
                .await?
            };
            let charge = Charge {
                _of_node: permit,
                _of_connection: share,
            };
            match decode(header, body, output.encoder.version)? {
                Packet::Ping => drop(output.outbox.add(Encoder::pingresp)),
                Packet::Disconnect(code, expiry) => return Err(End::Disconnected(code, expiry)),
                packet => drop(session.send(Box::new(Inbound { packet, charge }))),
            }
        }
    }

    /// Returns when the client has closed the connection, or has sent a retained message. Only
    /// buffers the input, so the packets can still be read afterwards. Stops looking once the read
    /// buffer is full. Cancel safe.
    pub(crate) async fn wait_for_close_or_retained(&mut self) {
        while !self.has_retained_publish() {
            if self.buffer.len() >= READ_BYTES_MAX {
                return std::future::pending().await;
            }
            if let Err(End::Lost) = self.fill().await {
                return;
            }
        }
    }

    fn has_retained_publish(&self) -> bool {
        let mut rest = &self.buffer[..];
        while let Ok(Some(header)) = FixedHeader::parse(rest) {
            if header.is_retained_publish() {
                return true;
            }
            rest = rest
                .get(header.bytes + header.remaining..)
                .unwrap_or_default();
        }
        false
    }

    async fn read_header(&mut self) -> Result<FixedHeader, End> {
        loop {
            if let Some(header) = FixedHeader::parse(&self.buffer)? {
                self.buffer.advance(header.bytes);
                return Ok(header);
            }
            self.fill().await?;
        }
    }

    /// Receives a packet that is too long for the read buffer.
    async fn read_large_packet(
        &mut self,
        length: usize,
        memory: &Memory,
    ) -> Result<Upload, UploadError> {
        let mut upload = memory.uploads.begin(Size::Exactly(length));
        let buffered = self.buffer.len().min(length);
        upload.append(&self.buffer[..buffered]).await?;
        self.buffer.advance(buffered);
        upload.read_rest(&mut self.io, self.silence_max).await?;
        Ok(upload)
    }

    async fn fill_to(&mut self, length: usize) -> Result<(), End> {
        while self.buffer.len() < length {
            self.fill().await?;
        }
        Ok(())
    }

    fn take_body(&mut self, length: usize) -> Bytes {
        // Give a large packet the whole read buffer, so that the connection does not keep a large
        // buffer. Copy a small packet, so that it does not pin the buffer.
        if length > READ_BYTES_MAX {
            let rest = BytesMut::from(&self.buffer[length..]);
            let mut whole = std::mem::replace(&mut self.buffer, rest);
            return whole.split_to(length).freeze();
        }
        let body = Bytes::copy_from_slice(&self.buffer[..length]);
        self.buffer.advance(length);
        body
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
            Err(_) => Err(keep_alive_timeout()),
        }
    }

    /// Discards input until the client stops sending. Closing a socket with unread bytes resets the
    /// connection, and the client could lose the last packets sent to it.
    pub(crate) async fn discard(&mut self) {
        self.silence_max = Duration::from_millis(500);
        self.buffer = BytesMut::new();
        while self.fill().await.is_ok() {
            self.buffer.clear();
        }
    }
}
