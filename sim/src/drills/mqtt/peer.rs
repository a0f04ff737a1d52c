//! A minimal MQTT 3.1.1 client, connected to a gateway in memory.

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use quorate_mqtt::Gateway;
use quorate_mqtt::packet::FixedHeader;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::Instant;

use crate::drills::harness::Outcome;

/// The first byte of each MQTT packet type, including its flags.
pub(super) const PUBLISH_QOS_2: u8 = 0x34;
pub(super) const PUBREC: u8 = 0x50;
pub(super) const PUBREL: u8 = 0x62;
pub(super) const PUBCOMP: u8 = 0x70;
pub(super) const SUBSCRIBE: u8 = 0x82;
pub(super) const UNSUBSCRIBE: u8 = 0xA2;
pub(super) const DISCONNECT: u8 = 0xE0;
const CONNECT: u8 = 0x10;
pub(super) const CLEAN_START: u8 = 0x02;
const HAS_WILL: u8 = 0x04;

pub(super) struct Peer {
    io: DuplexStream,
    received: BytesMut,
    /// Buffered output, which is written before the next read.
    unsent: Vec<u8>,
}

pub(super) fn length_prefixed(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let bytes = bytes.as_ref();
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

impl Peer {
    /// Opens a persistent session. `will` is a topic and a number.
    pub(super) async fn open(
        gateway: &Gateway,
        client_id: &str,
        will: Option<(&str, u64)>,
    ) -> Outcome<Self> {
        let mut peer = Self::connect(gateway);
        let flags = if will.is_some() { HAS_WILL } else { 0 };
        let will = will.map(|(topic, number)| {
            [
                length_prefixed(topic),
                length_prefixed(number.to_be_bytes()),
            ]
            .concat()
        });
        peer.send_connect(client_id, flags, &will.unwrap_or_default());
        match peer.next().await?.1[..] {
            [_, 0] => Ok(peer),
            ref refusal => Err(format!("{client_id} was refused: {refusal:?}")),
        }
    }

    /// Opens a connection, and sends nothing yet.
    pub(super) fn connect(gateway: &Gateway) -> Self {
        let (io, served) = tokio::io::duplex(1 << 16);
        gateway.serve(Box::new(served), Instant::now(), Duration::ZERO);
        Self {
            io,
            received: BytesMut::new(),
            unsent: Vec::new(),
        }
    }

    pub(super) fn send_connect(&mut self, client_id: &str, flags: u8, will: &[u8]) {
        let head = [length_prefixed("MQTT"), vec![4, flags, 0, 0]].concat();
        self.send(CONNECT, &[&head, &length_prefixed(client_id), will]);
    }

    /// Buffers a packet for sending. `parts` must total less than 128 bytes, so that the length
    /// fits in one byte.
    pub(super) fn send(&mut self, first: u8, parts: &[&[u8]]) {
        let body = parts.concat();
        self.unsent.extend([first, body.len() as u8]);
        self.unsent.extend(body);
    }

    /// Returns the first byte and the body of the next packet. Cancel safe.
    pub(super) async fn next(&mut self) -> Outcome<(u8, BytesMut)> {
        while !self.unsent.is_empty() {
            let written = self.io.write(&self.unsent).await;
            self.unsent.drain(..written.map_err(|e| e.to_string())?);
        }
        loop {
            let header = FixedHeader::parse(&self.received).map_err(|e| e.to_string())?;
            if let Some(header) = header.filter(|it| self.received.len() >= it.bytes + it.remaining)
            {
                let first = self.received[0];
                self.received.advance(header.bytes);
                return Ok((first, self.received.split_to(header.remaining)));
            }
            if !matches!(self.io.read_buf(&mut self.received).await, Ok(1..)) {
                return Err("the gateway closed the connection".into());
            }
        }
    }
}
