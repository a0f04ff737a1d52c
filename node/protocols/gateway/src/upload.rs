//! The memory and the deadline of a message that is still arriving.

use std::time::Duration;

use bytes::BytesMut;
use quorate_budget::{Permit, UploadPermit};
use tokio::time::{Instant, sleep_until};

use crate::Memory;
use crate::limits::{UPLOAD_BYTES_PER_SECOND_MIN, UPLOAD_TIMEOUT};

/// When a slow upload must give its memory to publishers that wait.
#[derive(Clone, Copy)]
pub struct UploadDeadline(Instant);

impl UploadDeadline {
    /// The deadline of an upload that begins now.
    pub fn start() -> Self {
        Self(Instant::now() + UPLOAD_TIMEOUT)
    }

    /// Moves it for bytes that have arrived. A fast start earns no time for a later stall.
    pub fn extend(&mut self, bytes: usize) {
        let earned = Duration::from_secs(bytes as u64) / UPLOAD_BYTES_PER_SECOND_MIN;
        self.0 = (self.0 + earned).min(Self::start().0);
    }

    /// Moves it for the time since `began`, in which the node has read nothing.
    pub fn excuse(&mut self, began: Instant) {
        self.0 += began.elapsed();
    }

    /// Returns when it has passed, and publishers wait for memory.
    pub async fn wait_until_overdue(self, memory: &Memory) {
        sleep_until(self.0).await;
        memory.wait_until_contended().await;
    }
}

/// A message that arrives at the start of a connection's read buffer.
pub struct Upload {
    permit: UploadPermit,
    arrived: usize,
    deadline: UploadDeadline,
}

impl Upload {
    /// Begins a message that needs at most `total` bytes.
    pub fn begin(memory: &Memory, total: usize) -> Self {
        Self {
            permit: memory.publish_budget(total).upload(total),
            arrived: 0,
            deadline: UploadDeadline::start(),
        }
    }

    /// Waits for the memory of what has arrived, and then makes space for another read of
    /// `read_bytes`. The message has at most `length` bytes.
    pub async fn prepare_read(&mut self, buffer: &mut BytesMut, length: usize, read_bytes: usize) {
        let began = Instant::now();
        let covered = self.permit.cover(buffer.len()).await;
        self.deadline.excuse(began);
        self.deadline.extend(buffer.len() - self.arrived);
        self.arrived = buffer.len();
        if buffer.capacity() - buffer.len() < read_bytes {
            // `reserve` could double the buffer beyond the message's size.
            let capacity = covered.min(length).max(buffer.len()) + 2 * read_bytes;
            let mut larger = BytesMut::with_capacity(capacity);
            larger.extend_from_slice(buffer);
            *buffer = larger;
        }
    }

    /// See [`UploadDeadline::wait_until_overdue`].
    pub fn deadline(&self) -> UploadDeadline {
        self.deadline
    }

    /// Waits for the memory of the complete message.
    pub async fn finish(mut self, bytes: usize) -> Permit {
        self.permit.finish(bytes).await
    }
}
