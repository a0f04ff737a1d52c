//! Encodes a client's outgoing frames.

use std::io;
use std::ops::{ControlFlow, Deref};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use amq_protocol::protocol::AMQPClass;
use tokio::io::AsyncWrite;
use tokio::time::timeout;

use crate::limits::FRAME_BYTES_MAX;
use crate::wire::frame;

/// The negotiated connection parameters.
#[derive(Clone, Copy)]
struct Tuning {
    frame_max: u32,
    heartbeat: Duration,
}

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Writes a channel's output in another protocol. If a method returns [`ControlFlow::Break`], the
/// connection ends once the bytes appended so far are sent.
pub trait Encoder: Send + Sync {
    /// Appends the other protocol's translation of an AMQP method, if it has one.
    fn put_method(&self, out: &mut Vec<u8>, method: &AMQPClass) -> ControlFlow<()>;

    /// Appends a delivery or a returned message.
    fn put_message(
        &self,
        out: &mut Vec<u8>,
        method: &AMQPClass,
        properties: &[u8],
        body: &[u8],
    ) -> ControlFlow<()>;

    /// What is sent on an idle connection.
    fn heartbeat(&self) -> &'static [u8];
}

#[derive(Default)]
pub(crate) struct Outbox {
    /// Translates the output to another protocol. `None` for an AMQP client.
    encoder: Option<Arc<dyn Encoder>>,
    bytes: quorate_gateway::Outbox,
    tuning: OnceLock<Tuning>,
}

impl Outbox {
    pub(crate) fn with_encoder(encoder: Arc<dyn Encoder>) -> Self {
        Self {
            encoder: Some(encoder),
            ..Self::default()
        }
    }

    /// Applies the negotiated frame size and heartbeat interval, which is [`Duration::MAX`] if
    /// heartbeats are disabled.
    pub(crate) fn tune(&self, frame_max: u32, heartbeat: Duration) {
        let _ = self.tuning.set(Tuning {
            frame_max,
            heartbeat,
        });
    }

    /// Whether another protocol's encoder gets the output.
    pub(crate) fn has_encoder(&self) -> bool {
        self.encoder.is_some()
    }

    pub(crate) fn frame_max(&self) -> u32 {
        self.tuning
            .get()
            .map_or(FRAME_BYTES_MAX, |tuning| tuning.frame_max)
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        self.tuning
            .get()
            .map_or(Duration::MAX, |tuning| tuning.heartbeat)
    }

    pub(crate) fn send(&self, channel: u16, method: &AMQPClass) {
        match &self.encoder {
            Some(encoder) => self.add_or_end(|out| encoder.put_method(out, method)),
            None => self.add(|out| frame::put_method(out, channel, method)),
        };
    }

    pub(crate) fn send_message(
        &self,
        channel: u16,
        method: &AMQPClass,
        properties: &[u8],
        body: &[u8],
    ) -> u64 {
        if let Some(encoder) = &self.encoder {
            return self.add_or_end(|out| encoder.put_message(out, method, properties, body));
        }
        self.add(|out| {
            frame::put_method(out, channel, method);
            frame::put_content(out, channel, properties, body, self.frame_max());
        })
    }

    /// Writes frames and heartbeats.
    pub(crate) async fn write(&self, io: impl AsyncWrite + Unpin) -> io::Result<()> {
        self.bytes
            .write(io, || self.heartbeat() / 2, self.heartbeat_bytes())
            .await
    }

    /// Returns once the client is gone, while its socket is not read. Only a failed write shows
    /// that, so this sends heartbeats even if the client has switched them off.
    pub(crate) async fn probe_until_failed(&self) {
        while timeout(PROBE_INTERVAL, self.wait_until_failed())
            .await
            .is_err()
        {
            if self.backlog() == 0 {
                self.add(|out| out.extend_from_slice(self.heartbeat_bytes()));
            }
        }
    }

    fn heartbeat_bytes(&self) -> &'static [u8] {
        let encoder = self.encoder.as_ref();
        encoder.map_or(frame::HEARTBEAT, |it| it.heartbeat())
    }
}

impl Deref for Outbox {
    type Target = quorate_gateway::Outbox;

    fn deref(&self) -> &Self::Target {
        &self.bytes
    }
}
