//! Reads a client's frames, within the node's memory budgets.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use quorate_amqp::direct::{Input, Session};
use quorate_amqp::limits::{REQUEST_OVERHEAD_BYTES, SMALL_BYTES_MAX};
use quorate_budget::Permit;
use quorate_budget::upload::{Size, Upload};
use quorate_terms::limits::BODY_BYTES_MAX;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::error::{End, Result};
use crate::frame::{Head, HeadParser, Version, malformed, too_large};
use crate::limits::UNSIZED_BODY_BYTES_MAX;

/// The read buffer size. It is small because every idle connection has one.
const READ_BYTES: usize = 8 << 10;

pub(crate) struct Reader {
    pub(crate) io: Input,
    buffer: BytesMut,
    pub(crate) version: Version,
    /// How long the client may send nothing.
    pub(crate) silence_max: Duration,
}

impl Reader {
    pub(crate) fn new(io: Input) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            version: Version::V10,
            silence_max: Duration::MAX,
        }
    }

    /// Reads the next frame's head, skipping heartbeats.
    pub(crate) async fn read_head(&mut self) -> Result<Head> {
        let mut parser = HeadParser::default();
        loop {
            let blank = self.buffer.iter().take_while(|it| b"\r\n".contains(it));
            self.buffer.advance(blank.count());
            if let Some(head) = parser.parse(&self.buffer, self.version)? {
                self.buffer.advance(head.bytes);
                return Ok(head);
            }
            self.fill().await?;
        }
    }

    /// Reads the rest of a frame other than `SEND`, and discards any body.
    pub(crate) async fn skip_body(&mut self, head: &Head) -> Result {
        let length = match head.number("content-length")? {
            Some(length) => Some(length),
            None => self.find_small_body_length().await?,
        };
        let length = length.filter(|it| *it <= SMALL_BYTES_MAX);
        let length = length.ok_or_else(|| too_large("only SEND has a body"))?;
        self.read_small_body(length).await.map(drop)
    }

    /// Reads a message's body, and reserves the memory for the message.
    pub(crate) async fn read_body(
        &mut self,
        head: &Head,
        session: &Session,
    ) -> Result<(Bytes, Permit)> {
        let known = match head.number("content-length")? {
            Some(length) if length > BODY_BYTES_MAX => {
                return Err(too_large(format!("a body may have {BODY_BYTES_MAX} bytes")).into());
            }
            Some(length) => Some(length),
            None => self.find_small_body_length().await?,
        };
        let overhead = head.bytes + REQUEST_OVERHEAD_BYTES;
        match known {
            Some(length) if length <= SMALL_BYTES_MAX => {
                let body = self.read_small_body(length).await?;
                Ok((body, session.reserve(overhead + length).await))
            }
            _ => Box::pin(self.read_long_body(known, overhead, session)).await,
        }
    }

    async fn read_long_body(
        &mut self,
        length: Option<usize>,
        overhead: usize,
        session: &Session,
    ) -> Result<(Bytes, Permit)> {
        let mut upload = session
            .begin_upload(length.map_or(Size::AtMost(UNSIZED_BODY_BYTES_MAX), Size::Exactly));
        match length {
            Some(length) => {
                self.move_to_upload(&mut upload, length.min(self.buffer.len()))
                    .await?;
                upload.read_rest(&mut self.io, self.silence_max).await?;
            }
            None => self.read_to_nul(&mut upload).await?,
        }
        // Consume the frame's terminating NUL, which is all that is left.
        upload.unless_overdue(self.read_small_body(0)).await??;
        let permit = session.reserve(overhead + upload.received()).await;
        Ok((upload.finish().await?.into(), permit))
    }

    async fn read_to_nul(&mut self, upload: &mut Upload) -> Result {
        loop {
            let end = self.buffer.iter().position(|it| *it == 0);
            let count = end.unwrap_or(self.buffer.len());
            if upload.received() + count > UNSIZED_BODY_BYTES_MAX {
                return Err(too_large(format!(
                    "a body of more than {UNSIZED_BODY_BYTES_MAX} bytes needs content-length"
                ))
                .into());
            }
            self.move_to_upload(upload, count).await?;
            if end.is_some() {
                return Ok(());
            }
            upload.unless_overdue(self.fill()).await??;
        }
    }

    async fn move_to_upload(&mut self, upload: &mut Upload, count: usize) -> Result {
        upload.append(&self.buffer[..count]).await?;
        self.buffer.advance(count);
        Ok(())
    }

    /// The length of a body that ends at its first NUL; `None` if it exceeds the limit for small
    /// bodies.
    async fn find_small_body_length(&mut self) -> Result<Option<usize>> {
        let mut scanned = 0;
        loop {
            if let Some(at) = self.buffer[scanned..].iter().position(|it| *it == 0) {
                return Ok(Some(scanned + at).filter(|length| *length <= SMALL_BYTES_MAX));
            }
            scanned = self.buffer.len();
            if scanned > SMALL_BYTES_MAX {
                return Ok(None);
            }
            self.fill().await?;
        }
    }

    /// Reads a small body and its NUL.
    async fn read_small_body(&mut self, length: usize) -> Result<Bytes> {
        while self.buffer.len() <= length {
            self.fill().await?;
        }
        if self.buffer[length] != 0 {
            return Err(malformed("no NUL follows the body; check its content-length").into());
        }
        // Give a large body the whole read buffer, so that the connection does not keep a large
        // buffer. Copy a small body, so that it does not pin the buffer.
        let body = match length > READ_BYTES {
            true => {
                let rest = BytesMut::from(&self.buffer[length + 1..]);
                std::mem::replace(&mut self.buffer, rest)
                    .split_to(length)
                    .freeze()
            }
            false => {
                let body = Bytes::copy_from_slice(&self.buffer[..length]);
                self.buffer.advance(length + 1);
                body
            }
        };
        Ok(body)
    }

    async fn fill(&mut self) -> Result {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 8 {
            self.buffer.reserve(READ_BYTES);
        }
        match timeout(self.silence_max, self.io.read_buf(&mut self.buffer)).await {
            Ok(Ok(1..)) => Ok(()),
            _ => Err(End::Closed),
        }
    }

    /// Discards input until the client stops sending. Closing a socket with unread bytes resets the
    /// connection, and the client could lose the last frames sent to it.
    pub(crate) async fn discard(&mut self) {
        self.silence_max = Duration::from_millis(500);
        self.buffer = BytesMut::new();
        while self.fill().await.is_ok() {
            self.buffer.clear();
        }
    }
}
