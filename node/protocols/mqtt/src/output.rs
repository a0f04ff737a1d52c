//! The writing half of a connection.

use std::sync::Arc;

use quorate_gateway::Outbox;

use crate::packet::{Ack, Code, Encoder};

/// Where a connection's packets go, and how they are encoded.
#[derive(Clone)]
pub(crate) struct Output {
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) encoder: Encoder,
}

impl Output {
    /// Appends the packets that `put` encodes. Returns the outbox offset at which they end.
    pub(crate) fn write(&self, put: impl FnOnce(Encoder, &mut Vec<u8>)) -> u64 {
        self.outbox.add(|out| put(self.encoder, out))
    }

    pub(crate) fn ack(&self, ack: Ack, id: u16, code: Code) {
        self.write(|encoder, out| encoder.ack(out, ack, id, code, ""));
    }
}
