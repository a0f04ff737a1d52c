//! Cuts a byte stream into frames, and writes frames.

use amq_protocol::protocol::{AMQPClass, basic, gen_class, parse_class};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::exception::{Exception, FRAME_ERROR, SYNTAX_ERROR, UNEXPECTED_FRAME};
use crate::limits::TABLE_DEPTH_MAX;

/// The protocol header that a client sends to open a connection.
pub const PROTOCOL_HEADER: &[u8; 8] = b"AMQP\0\0\x09\x01";
/// A whole heartbeat frame.
pub const HEARTBEAT: &[u8] = &[8, 0, 0, 0, 0, 0, 0, END];
const END: u8 = 0xCE;
/// The size of a frame header: type, channel and length.
const HEAD_BYTES: usize = 7;

/// A frame's payload. Its bytes are slices of the read buffer.
#[derive(Debug, PartialEq)]
pub enum Frame {
    /// A method, and its encoded length.
    Method(AMQPClass, usize),
    /// The start of a message: the size of its body, and its encoded properties.
    Header(u64, Bytes),
    /// Part of a message's body.
    Body(Bytes),
    /// A heartbeat.
    Heartbeat,
}

/// Takes the next frame and its channel from the buffer, if the frame is complete.
///
/// # Errors
/// The frame is malformed, or announces more than `bytes_max`.
pub fn decode(buffer: &mut BytesMut, bytes_max: u32) -> Result<Option<(u16, Frame)>, Exception> {
    let Some(mut head) = buffer.get(..HEAD_BYTES) else {
        return Ok(None);
    };
    let kind = head.get_u8();
    let channel = head.get_u16();
    let length = head.get_u32() as usize;
    // Apply the limit to the payload only. Some clients do not count the eight bytes of framing,
    // and RabbitMQ accepts their frames.
    if length > bytes_max as usize {
        return Err(FRAME_ERROR.with(format!(
            "frame_too_large: {length} bytes, at most {bytes_max}"
        )));
    }
    match buffer.get(HEAD_BYTES + length) {
        None => return Ok(None),
        Some(&END) => buffer.advance(HEAD_BYTES),
        Some(_) => return Err(FRAME_ERROR.with("invalid frame end marker")),
    }
    let mut payload = buffer.split_to(length).freeze();
    buffer.advance(1);
    let frame = match kind {
        1 => Frame::Method(parse_method(&payload)?, length),
        2 if length >= 14 && payload.starts_with(&[0, 60]) => {
            payload.advance(4);
            Frame::Header(payload.get_u64(), payload)
        }
        2 => return Err(UNEXPECTED_FRAME.with("expected a content header for class 60")),
        3 => Frame::Body(payload),
        8 if channel == 0 => Frame::Heartbeat,
        _ => {
            return Err(FRAME_ERROR.with(format!("unknown frame type {kind} on channel {channel}")));
        }
    };
    Ok(Some((channel, frame)))
}

fn parse_method(payload: &[u8]) -> Result<AMQPClass, Exception> {
    // Check the `prefetch-size` of `basic.qos` in the raw bytes, because the library drops that
    // field.
    if payload
        .strip_prefix(&[0, 60, 0, 10])
        .is_some_and(|fields| !fields.starts_with(&[0; 4]))
    {
        return Err(crate::exception::NOT_IMPLEMENTED
            .with("prefetch_size!=0")
            .caused_by((60, 10)));
    }
    let malformed = |_| {
        SYNTAX_ERROR.with(format!(
            "unknown or malformed method, or tables nested deeper than {TABLE_DEPTH_MAX}"
        ))
    };
    let method = parse_class(payload).map_err(malformed)?.1;
    // These fields are echoed to the client, and the library refuses to encode a NUL.
    let echoed = match &method {
        AMQPClass::Basic(basic::AMQPMethod::Publish(publish)) => publish.routing_key.as_str(),
        AMQPClass::Basic(basic::AMQPMethod::Consume(consume)) => consume.consumer_tag.as_str(),
        AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel)) => cancel.consumer_tag.as_str(),
        _ => "",
    };
    match echoed.contains('\0') {
        true => Err(SYNTAX_ERROR
            .with("NUL in a routing key or consumer tag")
            .caused_by(crate::exception::method_ids(&method))),
        false => Ok(method),
    }
}

fn write_frame(out: &mut Vec<u8>, kind: u8, channel: u16, parts: &[&[u8]]) {
    out.put_u8(kind);
    out.put_u16(channel);
    out.put_u32(parts.iter().map(|part| part.len() as u32).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.put_u8(END);
}

/// Appends a method frame.
pub fn put_method(out: &mut Vec<u8>, channel: u16, method: &AMQPClass) {
    match gen_class(method)(Vec::with_capacity(128).into()) {
        Ok(encoded) => write_frame(out, 1, channel, &[&encoded.write]),
        Err(error) => tracing::error!(%error, "failed to encode an AMQP method"),
    }
}

/// Appends the frames that follow a method with content.
pub fn put_content(
    out: &mut Vec<u8>,
    channel: u16,
    properties: &[u8],
    body: &[u8],
    bytes_max: u32,
) {
    write_frame(
        out,
        2,
        channel,
        &[
            &[0, 60, 0, 0],
            &(body.len() as u64).to_be_bytes(),
            properties,
        ],
    );
    body.chunks(bytes_max as usize - HEAD_BYTES - 1)
        .for_each(|part| write_frame(out, 3, channel, &[part]));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::method;

    #[test]
    fn frames_are_decoded_when_they_arrive_one_byte_at_a_time() {
        let ack = method!(
            Basic,
            basic::Ack {
                delivery_tag: 7,
                multiple: true
            }
        );
        let mut sent = Vec::new();
        put_method(&mut sent, 3, &ack);
        put_content(&mut sent, 3, &[0, 0], b"0123456789", 16);
        let mut buffer = BytesMut::new();
        let mut frames = Vec::new();
        for byte in sent {
            buffer.put_u8(byte);
            frames.extend(decode(&mut buffer, 16).unwrap());
        }
        let expected = [
            Frame::Method(ack, 13),
            Frame::Header(10, "\0\0".into()),
            Frame::Body("01234567".into()),
            Frame::Body("89".into()),
        ];
        assert_eq!(frames, expected.map(|frame| (3, frame)));
    }

    #[test]
    fn oversized_frame_is_rejected_from_its_header_alone() {
        let mut head = BytesMut::from(&[3, 0, 1, 255, 255, 255, 255][..]);
        assert_eq!(decode(&mut head, 4096).unwrap_err().code, FRAME_ERROR);
    }

    #[test]
    fn deeply_nested_amqp_field_tables_are_rejected() {
        let declare = |depth: usize| {
            let nest = |inner: Vec<u8>, _| {
                [
                    &(inner.len() as u32 + 3).to_be_bytes()[..],
                    b"\x01aF",
                    &inner,
                ]
                .concat()
            };
            [
                vec![0, 50, 0, 10, 0, 0, 0, 0],
                (0..depth).fold(vec![0; 4], nest),
            ]
            .concat()
        };
        assert!(parse_method(&declare(TABLE_DEPTH_MAX - 1)).is_ok());
        assert_eq!(
            parse_method(&declare(10_000)).unwrap_err().code,
            SYNTAX_ERROR
        );
    }
}
