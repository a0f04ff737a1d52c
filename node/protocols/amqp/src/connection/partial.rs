//! A message whose frames are still arriving, and its memory.

use std::time::Duration;

use amq_protocol::protocol::basic;
use bytes::Bytes;
use quorate_budget::UploadPermit;
use quorate_gateway::Memory;

use crate::limits::REQUEST_OVERHEAD_BYTES;
use crate::message::Published;

/// An urgent message polls, because a place in a budget's queue would block those behind it.
const URGENT_RETRY: Duration = Duration::from_millis(10);

/// Its bytes are copied, so that they do not pin the read buffer.
pub(super) struct Partial {
    method: basic::Publish,
    properties: Bytes,
    body: Vec<u8>,
    /// The last frame's bytes, until there is memory for them.
    unreserved: Bytes,
    /// The announced size of the body.
    size: usize,
    /// The memory that it needs beside its body.
    overhead: usize,
    permit: UploadPermit,
}

impl Partial {
    pub(super) fn new(
        method: basic::Publish,
        properties: &[u8],
        size: usize,
        memory: &Memory,
    ) -> Self {
        let overhead = properties.len() + REQUEST_OVERHEAD_BYTES;
        Self {
            method,
            properties: Bytes::copy_from_slice(properties),
            body: Vec::new(),
            unreserved: Bytes::new(),
            size,
            overhead,
            permit: memory
                .publish_budget(overhead + size)
                .upload(overhead + size),
        }
    }

    /// The size of its properties and its whole body.
    pub(super) fn announced_bytes(&self) -> usize {
        self.overhead - REQUEST_OVERHEAD_BYTES + self.size
    }

    pub(super) fn is_fully_covered(&self) -> bool {
        self.permit.is_whole()
    }

    pub(super) fn fits(&self, part: &[u8]) -> bool {
        self.body.len() + part.len() <= self.size
    }

    /// [`Self::reserve`] must follow.
    pub(super) fn push(&mut self, part: Bytes) {
        self.unreserved = part;
    }

    /// Waits for the memory of what has arrived, and returns the message if that is all. The other
    /// arguments say whether the connection has more such messages, and one that is fully covered.
    pub(super) async fn reserve(&mut self, has_others: bool, is_urgent: bool) -> Option<Published> {
        let arrived = self.body.len() + self.unreserved.len();
        if arrived == self.size {
            let memory = self.permit.finish(self.overhead + self.size).await;
            self.append(self.size);
            return Some(Published {
                method: std::mem::take(&mut self.method),
                properties: std::mem::take(&mut self.properties),
                body: std::mem::take(&mut self.body).into(),
                memory: Some(memory),
            });
        }
        // A connection's only header counts as part of its read buffer. Usually the rest follows
        // at once.
        if arrived > 0 || has_others {
            let covered = match is_urgent {
                true => self.cover_urgently(self.overhead + arrived).await,
                false => self.permit.cover(self.overhead + arrived).await,
            };
            self.append(covered - self.overhead);
        }
        None
    }

    async fn cover_urgently(&mut self, needed: usize) -> usize {
        loop {
            match self.permit.try_cover_urgently(needed) {
                Some(covered) => return covered,
                None => tokio::time::sleep(URGENT_RETRY).await,
            }
        }
    }

    fn append(&mut self, capacity: usize) {
        self.body.reserve_exact(capacity - self.body.len());
        self.body
            .extend_from_slice(&std::mem::take(&mut self.unreserved));
    }
}
