//! The STOMP versions of the AMQP drill's publisher and forwarder.

use bytes::{Buf as _, BytesMut};
use quorate_stomp::Gateway;
use quorate_stomp::frame::{Head, HeadParser, Version, Writer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::{IN, OUT, Progress, connect_and_declare, destination};
use crate::drills::harness::{Outcome, ms};

pub(super) async fn run_clients(
    amqp: &quorate_amqp::Gateway,
    gateway: &Gateway,
    progress: &Progress,
) -> Outcome {
    // Set up the queues over AMQP, because STOMP cannot bind the dead-letter queue.
    connect_and_declare(amqp).await?;
    let both = futures::future::try_join(
        publish(gateway, progress),
        forward_in_transactions(gateway, progress),
    );
    both.await.map(drop)
}

async fn publish(gateway: &Gateway, progress: &Progress) -> Outcome {
    let mut peer = Peer::open(gateway).await?;
    let mut answered = progress.sent.get();
    loop {
        while progress.sent.get() < progress.goal.get().min(answered + 2) {
            progress.sent.update(|sent| sent + 1);
            let number = progress.sent.get();
            peer.publish(IN, number, ("receipt", &number.to_string()));
        }
        if let Ok(frame) = tokio::time::timeout(ms(20), peer.next()).await {
            answered = receipt_of(&frame?.0)?;
            progress.confirmed.borrow_mut().insert(answered);
        }
    }
}

async fn forward_in_transactions(gateway: &Gateway, progress: &Progress) -> Outcome {
    let mut peer = Peer::open(gateway).await?;
    let source = format!("/amq/queue/{IN}");
    let options = [
        ("id", "1"),
        ("ack", "client-individual"),
        ("prefetch-count", "4"),
    ];
    peer.send(
        "SUBSCRIBE",
        &[&options[..], &[("destination", &source)]].concat(),
        b"",
    );
    loop {
        let (head, mut body) = peer.next().await?;
        let Some(id) = head.headers.get("ack") else {
            progress.moved.set(receipt_of(&head)?);
            continue;
        };
        let number = body.get_u64();
        let transaction = ("transaction", "t");
        peer.send("BEGIN", &[transaction], b"");
        if destination(number) == OUT {
            peer.publish(OUT, number, transaction);
            peer.send("ACK", &[transaction, ("id", id)], b"");
        } else {
            peer.send(
                "NACK",
                &[transaction, ("id", id), ("requeue", "false")],
                b"",
            );
        }
        peer.send(
            "COMMIT",
            &[transaction, ("receipt", &number.to_string())],
            b"",
        );
    }
}

fn receipt_of(head: &Head) -> Outcome<u64> {
    let number = head
        .headers
        .get("receipt-id")
        .and_then(|it| it.parse().ok());
    number.ok_or_else(|| format!("expected a receipt: {head:?}"))
}

struct Peer {
    io: DuplexStream,
    received: BytesMut,
    /// Buffered output, which is written before the next read.
    unsent: Vec<u8>,
}

impl Peer {
    async fn open(gateway: &Gateway) -> Outcome<Self> {
        let (io, served) = tokio::io::duplex(1 << 16);
        gateway.serve(Box::new(served));
        let mut peer = Self {
            io,
            received: BytesMut::new(),
            unsent: Vec::new(),
        };
        peer.send("CONNECT", &[("accept-version", "1.2")], b"");
        peer.next().await?;
        Ok(peer)
    }

    fn send(&mut self, command: &str, headers: &[(&str, &str)], body: &[u8]) {
        let mut frame = Writer::new(&mut self.unsent, Version::V12, command);
        for (name, value) in headers {
            frame.header(name, value);
        }
        frame.body(body);
    }

    fn publish(&mut self, queue: &str, number: u64, header: (&str, &str)) {
        let destination = format!("/topic/{queue}");
        self.send(
            "SEND",
            &[("destination", &destination), header],
            &number.to_be_bytes(),
        );
    }

    /// Reads the next STOMP frame. Cancel safe.
    async fn next(&mut self) -> Outcome<(Head, BytesMut)> {
        while !self.unsent.is_empty() {
            let written = self.io.write(&self.unsent).await;
            self.unsent.drain(..written.map_err(|e| e.to_string())?);
        }
        loop {
            let head = HeadParser::default().parse(&self.received, Version::V12);
            if let Some(head) = head.map_err(|e| e.to_string())? {
                let length = head.headers.get("content-length");
                let length = length.and_then(|it| it.parse().ok()).unwrap_or(0);
                if self.received.len() > head.bytes + length {
                    let body = self
                        .received
                        .split_to(head.bytes + length + 1)
                        .split_off(head.bytes);
                    return match head.command.as_str() {
                        "ERROR" => Err(String::from_utf8_lossy(&body).into()),
                        _ => Ok((head, body)),
                    };
                }
            }
            if !matches!(self.io.read_buf(&mut self.received).await, Ok(1..)) {
                return Err("the gateway closed the connection".into());
            }
        }
    }
}
