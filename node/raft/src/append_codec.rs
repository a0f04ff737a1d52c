//! The gRPC framing of a replication stream's requests, without copying large entries.
//!
//! tonic's codec copies every message into its own buffer, on both the sender and the receiver.
//! This codec instead sends a large payload as a separate HTTP/2 frame, which both sides share with
//! their log entry. The bytes on the wire are ordinary gRPC, so the peer may run a release that
//! uses tonic's codec.

use std::collections::VecDeque;
use std::task::{Poll, ready};

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_proto::peer::v1 as wire;
use tonic::Status;

use crate::peers::PEER_MESSAGE_BYTES_MAX;

/// The RPC's route.
pub(crate) const PATH: &str = "/quorate.peer.v1.Peer/Append";
/// Buffers of at least this size are shared instead of copied. A shared buffer is sent as its own
/// HTTP/2 frame, and the extra system call does not pay off for a smaller one.
const SHARED_BYTES_MIN: usize = 16 * 1024;
/// The size of gRPC's message prefix: a compression flag and a length.
const PREFIX_BYTES: usize = 5;
/// Tags of [`wire::AppendRequest::entries`] and [`wire::Entry::payload`].
const ENTRIES_TAG: u32 = 4;
const PAYLOAD_TAG: u32 = 3;

/// Encodes requests as the frames of an HTTP body. No request may exceed
/// [`PEER_MESSAGE_BYTES_MAX`].
pub(crate) fn encode(
    requests: impl Stream<Item = wire::AppendRequest> + Unpin,
) -> impl Stream<Item = Bytes> {
    let mut requests = requests.fuse();
    let mut out = Pieces::new();
    futures::stream::poll_fn(move |cx| {
        while out.remaining() < SHARED_BYTES_MIN {
            match requests.poll_next_unpin(cx) {
                Poll::Ready(Some(request)) => encode_request(request, &mut out),
                _ if out.has_remaining() => break,
                end => return end.map(|_| None),
            }
        }
        Poll::Ready(Some(out.copy_to_bytes(out.chunk().len())))
    })
}

fn encode_request(mut request: wire::AppendRequest, out: &mut Pieces) {
    out.tail.put_u8(0);
    out.tail
        .put_u32(u32::try_from(request.encoded_len()).unwrap_or(u32::MAX));
    // Encode the entries by hand after the other fields, so that their payloads need not be copied.
    // Protobuf allows fields in any order.
    let entries = std::mem::take(&mut request.entries);
    request.encode_raw(&mut out.tail);
    for mut entry in entries {
        encode_key(ENTRIES_TAG, WireType::LengthDelimited, &mut out.tail);
        encode_varint(entry.encoded_len() as u64, &mut out.tail);
        let payload = std::mem::take(&mut entry.payload);
        entry.encode_raw(&mut out.tail);
        if !payload.is_empty() {
            encode_key(PAYLOAD_TAG, WireType::LengthDelimited, &mut out.tail);
            encode_varint(payload.len() as u64, &mut out.tail);
            out.push(payload);
        }
    }
}

/// Decodes the requests in the frames of an HTTP body. The caller stops at the first error.
pub(crate) fn decode(
    mut frames: impl Stream<Item = Result<Bytes, Status>> + Unpin,
) -> impl Stream<Item = Result<wire::AppendRequest, Status>> + Unpin {
    let mut arrived = Pieces::new();
    let mut expected = None;
    futures::stream::poll_fn(move |cx| {
        loop {
            if expected.is_none() && arrived.remaining() >= PREFIX_BYTES {
                expected = Some(parse_length_prefix(&mut arrived)?);
            }
            if let Some(length) = expected.take_if(|length| *length <= arrived.remaining()) {
                let request = wire::AppendRequest::decode((&mut arrived).take(length));
                return Poll::Ready(Some(request.map_err(|e| Status::internal(e.to_string()))));
            }
            match ready!(frames.poll_next_unpin(cx)?) {
                Some(frame) => arrived.push(frame),
                None if expected.is_none() && !arrived.has_remaining() => return Poll::Ready(None),
                None => {
                    return Poll::Ready(Some(Err(Status::cancelled(
                        "the stream ended in a request",
                    ))));
                }
            }
        }
    })
}

fn parse_length_prefix(prefix: &mut impl Buf) -> Result<usize, Status> {
    match (prefix.get_u8(), prefix.get_u32() as usize) {
        (0, length @ ..=PEER_MESSAGE_BYTES_MAX) => Ok(length),
        (0, length) => Err(Status::out_of_range(format!(
            "the request has {length} bytes, but the limit is {PEER_MESSAGE_BYTES_MAX}"
        ))),
        _ => Err(Status::unimplemented("gRPC compression is not supported")),
    }
}

/// A queue of bytes that shares large buffers and copies small ones.
struct Pieces {
    /// The queued buffers, each of which is non-empty.
    pieces: VecDeque<Bytes>,
    pieces_bytes: usize,
    /// Copied bytes that come after all of `pieces`.
    tail: BytesMut,
}

impl Pieces {
    fn new() -> Self {
        Self {
            pieces: VecDeque::new(),
            pieces_bytes: 0,
            tail: BytesMut::with_capacity(SHARED_BYTES_MIN),
        }
    }

    fn push(&mut self, bytes: Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.tail.extend_from_slice(&bytes);
        }
        self.pieces_bytes += self.tail.len() + bytes.len();
        self.pieces.extend(
            [self.tail.split().freeze(), bytes]
                .into_iter()
                .filter(|it| !it.is_empty()),
        );
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.pieces_bytes + self.tail.len()
    }

    fn chunk(&self) -> &[u8] {
        self.pieces
            .front()
            .map_or(&self.tail[..], |first| &first[..])
    }

    fn advance(&mut self, mut count: usize) {
        while let Some(first) = self.pieces.front_mut() {
            let step = count.min(first.len());
            first.advance(step);
            self.pieces_bytes -= step;
            count -= step;
            if !first.is_empty() {
                return;
            }
            self.pieces.pop_front();
        }
        self.tail.advance(count);
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        match self.pieces.front() {
            None => self.tail.split_to(count).freeze(),
            Some(first) if count <= first.len() => {
                let shared = first.slice(..count);
                self.advance(count);
                shared
            }
            Some(_) => {
                let mut joined = BytesMut::with_capacity(count);
                joined.put(self.take(count));
                joined.freeze()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream::iter;
    use tonic::Code;

    use super::*;

    fn request(lengths: &[usize]) -> wire::AppendRequest {
        let id = |index| {
            Some(wire::LogId {
                index,
                ..wire::LogId::default()
            })
        };
        let entry = |(index, length): (u64, &usize)| {
            let payload = (0..*length).map(|at| (at % 251) as u8).collect();
            wire::Entry {
                id: id(index),
                kind: 1,
                payload,
            }
        };
        let entries = (1..).zip(lengths).map(entry).collect();
        wire::AppendRequest {
            entries,
            prev: id(0),
            committed: id(7),
            ..wire::AppendRequest::default()
        }
    }

    fn requests() -> Vec<wire::AppendRequest> {
        let large = SHARED_BYTES_MIN;
        vec![
            request(&[]),
            request(&[0, 9, large, 3 * large, large - 1]),
            request(&[large]),
            request(&[1]),
        ]
    }

    async fn decode_all(frames: Vec<Bytes>) -> Vec<wire::AppendRequest> {
        decode(iter(frames).map(Ok))
            .map(Result::unwrap)
            .collect()
            .await
    }

    #[tokio::test]
    async fn large_payloads_pass_through_without_a_copy() {
        let sent = requests();
        let received = decode_all(encode(iter(sent.clone())).collect().await).await;
        assert_eq!(received, sent);
        let large = |requests: &[wire::AppendRequest]| {
            let payloads = requests
                .iter()
                .flat_map(|it| &it.entries)
                .map(|entry| &entry.payload);
            Vec::from_iter(
                payloads
                    .filter(|it| it.len() >= SHARED_BYTES_MIN)
                    .map(|it| it.as_ptr()),
            )
        };
        assert_eq!((large(&received), large(&sent).len()), (large(&sent), 3));
    }

    #[tokio::test]
    async fn encoded_requests_are_standard_grpc_messages() {
        let mut body = Bytes::from(encode(iter(requests())).collect::<Vec<_>>().await.concat());
        for sent in requests() {
            let length = parse_length_prefix(&mut body).unwrap();
            assert_eq!(
                wire::AppendRequest::decode(body.split_to(length)).unwrap(),
                sent
            );
        }
        assert!(body.is_empty());
    }

    #[tokio::test]
    async fn standard_grpc_messages_are_decoded_from_frames_of_any_size() {
        let framed = |request: &wire::AppendRequest| {
            [
                &[0][..],
                &(request.encoded_len() as u32).to_be_bytes(),
                &request.encode_to_vec(),
            ]
            .concat()
        };
        let body: Bytes = requests().iter().flat_map(framed).collect();
        for size in [
            1,
            3,
            1000,
            SHARED_BYTES_MIN,
            SHARED_BYTES_MIN + 1,
            body.len(),
        ] {
            let frames = body
                .chunks(size)
                .map(|frame| body.slice_ref(frame))
                .collect();
            assert_eq!(decode_all(frames).await, requests(), "{size}");
        }
    }

    #[tokio::test]
    async fn oversized_compressed_truncated_or_malformed_request_is_an_error() {
        for (body, code) in [
            (&[0, 255, 0, 0, 0][..], Code::OutOfRange),
            (&[1, 0, 0, 0, 0], Code::Unimplemented),
            (&[0, 0, 0], Code::Cancelled),
            (&[0, 0, 0, 0, 9], Code::Cancelled),
            (&[0, 0, 0, 0, 2, 0x22, 9], Code::Internal),
        ] {
            let first = decode(iter([Ok(Bytes::copy_from_slice(body))]))
                .next()
                .await;
            assert_eq!(first.unwrap().unwrap_err().code(), code, "{body:?}");
        }
    }
}
