//! A read buffer beneath TLS. The TLS library reads 4 KiB at a time, and a system call for each
//! read would cost more than the encryption.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

/// The size of one read. The buffer is freed whenever there is nothing more to read. The size stays
/// below 64 KiB, because freeing that much makes glibc's allocator consolidate its heap.
const AHEAD_BYTES: usize = 32 * 1024;

/// A stream with a read-ahead buffer.
pub struct Ahead<T> {
    pub(crate) io: T,
    buffer: BytesMut,
}

impl<T> Ahead<T> {
    pub(crate) fn new(io: T) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Ahead<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, buffer } = &mut *self;
        if buffer.is_empty() {
            buffer.clear();
            buffer.reserve(AHEAD_BYTES); // reuses the existing allocation, if any
            let read = poll_read_buf(Pin::new(io), cx, buffer);
            if !matches!(read, Poll::Ready(Ok(1..))) {
                *buffer = BytesMut::new();
            }
            ready!(read)?;
        }
        let count = buf.remaining().min(buffer.len());
        buf.put_slice(&buffer[..count]);
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Ahead<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn read_ahead_data_is_returned_in_order_before_eof() {
        let (mut there, here) = tokio::io::duplex(8);
        let mut here = Ahead::new(here);
        let sent: Vec<u8> = (0..200).collect();
        let sending = sent.clone();
        let writes = tokio::spawn(async move {
            there.write_all(&sending).await.expect("it is read");
        });
        let mut got = [0; 3];
        here.read_exact(&mut got).await.expect("three bytes");
        let mut rest = Vec::new();
        here.read_to_end(&mut rest).await.expect("the end");
        assert_eq!([&got[..], &rest].concat(), sent);
        writes.await.expect("no panic");
    }
}
