//! Unary gRPC calls, identified by their request type.
//!
//! A generated client instantiates tonic's code, and the caller's retry logic, once per method. A
//! caller that encodes the request itself and sends it with [`Encoded`] instantiates them only
//! once.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The request of a public unary call.
pub trait Unary: Message {
    /// The method: `/<package>.<service>/<method>`.
    const PATH: &'static str;
    /// The response type.
    type Answer: Message + Default;
}

include!("../generated/unary.rs");

/// The codec of messages that the caller encodes and decodes.
#[derive(Debug, Clone, Copy)]
pub struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buf.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buf.copy_to_bytes(buf.remaining())))
    }
}
