//! A minimal AMQP client with one channel.

use bytes::BytesMut;
use quorate_amqp::limits::FRAME_BYTES_MAX;
use quorate_amqp::wire::frame::{self, Frame};
use quorate_amqp::wire::protocol::{AMQPClass, channel, connection};
use quorate_amqp::{Gateway, method};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use crate::drills::harness::Outcome;

pub(super) struct Peer {
    io: DuplexStream,
    received: BytesMut,
    /// Buffered output, which is written before the next read.
    unsent: Vec<u8>,
}

impl Peer {
    pub(super) async fn open(gateway: &Gateway) -> Outcome<Self> {
        let (io, served) = tokio::io::duplex(1 << 16);
        gateway.serve(Box::new(served));
        let mut peer = Self {
            io,
            received: BytesMut::new(),
            unsent: frame::PROTOCOL_HEADER.into(),
        };
        let mechanism = "PLAIN".into();
        let response = "\0guest\0guest".into();
        for method in [
            method!(
                Connection,
                connection::StartOk {
                    mechanism,
                    response,
                    ..Default::default()
                }
            ),
            method!(
                Connection,
                connection::TuneOk {
                    channel_max: 0,
                    frame_max: 0,
                    heartbeat: 0
                }
            ),
            method!(
                Connection,
                connection::Open {
                    virtual_host: "/".into()
                }
            ),
        ] {
            frame::put_method(&mut peer.unsent, 0, &method);
            peer.next().await?;
        }
        peer.call(&method!(Channel, channel::Open {})).await?;
        Ok(peer)
    }

    pub(super) fn send(&mut self, method: &AMQPClass) {
        frame::put_method(&mut self.unsent, 1, method);
    }

    pub(super) async fn call(&mut self, method: &AMQPClass) -> Outcome {
        self.send(method);
        self.next().await.map(drop)
    }

    pub(super) fn publish(&mut self, key: &str, number: u64) {
        let exchange = "amq.topic".into();
        let routing_key = key.into();
        self.send(&method!(
            Basic,
            basic::Publish {
                exchange,
                routing_key,
                mandatory: false,
                immediate: false
            }
        ));
        frame::put_content(
            &mut self.unsent,
            1,
            &[0, 0],
            &number.to_be_bytes(),
            FRAME_BYTES_MAX,
        );
    }

    /// Reads the next AMQP frame. Fails if the gateway closes the channel or the connection.
    pub(super) async fn next(&mut self) -> Outcome<Frame> {
        self.io
            .write_all(&std::mem::take(&mut self.unsent))
            .await
            .map_err(|error| error.to_string())?;
        loop {
            match frame::decode(&mut self.received, FRAME_BYTES_MAX)
                .map_err(|error| error.to_string())?
            {
                Some((
                    _,
                    Frame::Method(AMQPClass::Connection(connection::AMQPMethod::Close(why)), _),
                )) => {
                    return Err(format!("{why:?}"));
                }
                Some((
                    _,
                    Frame::Method(AMQPClass::Channel(channel::AMQPMethod::Close(why)), _),
                )) => {
                    return Err(format!("{why:?}"));
                }
                Some((_, frame)) => return Ok(frame),
                None if self.io.read_buf(&mut self.received).await.unwrap_or(0) == 0 => {
                    return Err("the connection was lost".into());
                }
                None => {}
            }
        }
    }
}
