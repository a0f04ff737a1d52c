//! Cuts incoming WebSocket messages into small binary messages, called slices. Otherwise the
//! WebSocket library would buffer each whole message, outside the node's memory budgets.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

/// The maximum payload of a slice. It is a multiple of the 4-byte WebSocket mask, so that each
/// slice can reuse the mask of the original frame.
pub(super) const SLICE_BYTES: usize = 4096;

pub(super) struct Sliced<T> {
    io: BufReader<T>,
    /// Cuts frames into slices. It is `None` during the HTTP handshake, so that the handshake's
    /// bytes pass through unchanged.
    slicer: Option<Slicer>,
}

#[derive(Default)]
struct Slicer {
    /// Whether text messages are left as text, so that the caller can refuse them. Otherwise they
    /// are converted to binary.
    keeps_text: bool,
    /// The received part of the next frame's header.
    received: Vec<u8>,
    /// The header for the current frame's slices.
    header: FrameHeader,
    /// The part of a slice's header that has not been read yet.
    unread: Vec<u8>,
    slice_left: usize,
    /// How many bytes of the original frame follow the current slice.
    frame_left: u64,
    /// Whether the next data frame must continue a message.
    is_continued: bool,
}

impl<T: AsyncRead> Sliced<T> {
    pub(super) fn new(io: T) -> Self {
        Self {
            io: BufReader::with_capacity(SLICE_BYTES, io),
            slicer: None,
        }
    }

    /// Treats all further input as frames.
    pub(super) fn start_slicing(&mut self, keeps_text: bool) {
        self.slicer = Some(Slicer {
            keeps_text,
            ..Slicer::default()
        });
    }
}

impl Slicer {
    /// Rewrites the frames in `input` as slices, as far as they fit into `out`. Returns the number
    /// of input bytes consumed.
    fn slice_frames(&mut self, input: &[u8], out: &mut ReadBuf<'_>) -> io::Result<usize> {
        let mut rest = input;
        while out.remaining() > 0 {
            if !self.unread.is_empty() {
                let count = self.unread.len().min(out.remaining());
                out.put_slice(self.unread.drain(..count).as_slice());
            } else if rest.is_empty() {
                break;
            } else if self.slice_left > 0 {
                let count = self.slice_left.min(rest.len()).min(out.remaining());
                out.put_slice(&rest[..count]);
                rest = &rest[count..];
                self.slice_left -= count;
            } else if self.frame_left > 0 {
                self.begin_slice()?;
            } else {
                self.receive_header_byte(rest[0])?;
                rest = &rest[1..];
            }
        }
        Ok(input.len() - rest.len())
    }

    fn receive_header_byte(&mut self, byte: u8) -> io::Result<()> {
        self.received.push(byte);
        let parsed = FrameHeader::parse(&mut Cursor::new(&self.received));
        let Some((mut header, length)) = parsed.map_err(io::Error::other)? else {
            return Ok(());
        };
        self.received.clear();
        if let OpCode::Data(kind) = header.opcode {
            if self.is_continued != (kind == Data::Continue) {
                return Err(io::Error::other("a message's frames are out of order"));
            }
            self.is_continued = !header.is_final;
            header.is_final = true;
            if !(self.keeps_text && kind == Data::Text) {
                header.opcode = OpCode::Data(Data::Binary);
            }
        }
        self.header = header;
        self.frame_left = length;
        self.begin_slice()
    }

    fn begin_slice(&mut self) -> io::Result<()> {
        let length = self.frame_left.min(SLICE_BYTES as u64);
        self.frame_left -= length;
        self.slice_left = length as usize;
        (self.header.format(length, &mut self.unread)).map_err(io::Error::other)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Sliced<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, slicer } = &mut *self;
        let Some(slicer) = slicer else {
            return Pin::new(io).poll_read(cx, out);
        };
        let space = out.remaining();
        slicer.slice_frames(&[], out)?;
        while space > 0 && out.remaining() == space {
            let input = ready!(Pin::new(&mut *io).poll_fill_buf(cx))?;
            if input.is_empty() {
                break;
            }
            let used = slicer.slice_frames(input, out)?;
            Pin::new(&mut *io).consume(used);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Sliced<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
