//! The gRPC codec: protobuf, with a limit on the number of fields in a request.
//!
//! An empty nested message takes two bytes on the wire and about a hundred once decoded, so 17 MiB
//! could expand to a GiB before any limit is checked. The fields are therefore counted in the raw
//! bytes before decoding.

use std::marker::PhantomData;

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::{ProstCodec, ProstDecoder};

/// The maximum number of protobuf fields in a request, including those of directly nested messages.
/// A transaction at all its limits has fewer than half as many, not counting workflow journal
/// entries.
pub const REQUEST_PARTS_MAX: usize = 20 * 1024;

/// Limits the number of protobuf fields in a message type. For types that clients send, the limit
/// is [`REQUEST_PARTS_MAX`].
pub trait Parts {
    /// The maximum number of fields, including nested ones down to `DEPTH` levels.
    const MAX: usize;
    /// Levels of fields that are counted.
    const DEPTH: usize = 2;
}

include!("../generated/parts.rs");

/// A protobuf codec that counts a message's fields before decoding it.
#[derive(Debug, Clone)]
pub struct Counting<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Counting<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for Counting<T, U>
where
    T: Message + Send + 'static,
    U: Message + Parts + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = Reserving<T>;
    type Decoder = Counted<U>;

    fn encoder(&mut self) -> Self::Encoder {
        Reserving(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        Counted(ProstCodec::<T, U>::raw_decoder(BufferSettings::default()))
    }
}

/// An encoder that reserves the full length first, since a growing buffer would copy its contents.
#[derive(Debug, Clone)]
pub struct Reserving<T>(PhantomData<T>);

impl<T: Message> Encoder for Reserving<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buf.reserve(item.encoded_len());
        item.encode_raw(buf);
        Ok(())
    }
}

/// A decoder that rejects messages with too many protobuf fields.
#[derive(Debug, Clone)]
pub struct Counted<U>(ProstDecoder<U>);

impl<U: Message + Parts + Default> Decoder for Counted<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        if U::MAX != usize::MAX {
            check_part_count::<U>(bytes::Buf::chunk(buf))?;
        }
        self.0.decode(buf)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Decodes one whole message, and rejects it if it has more than `U::MAX` fields. For callers that
/// do their own gRPC framing.
pub fn decode<U: Message + Parts + Default>(message: bytes::Bytes) -> Result<U, Status> {
    if U::MAX != usize::MAX {
        check_part_count::<U>(&message)?;
    }
    U::decode(message).map_err(|e| Status::internal(e.to_string()))
}

/// Rejects a message with more than `U::MAX` parts. Malformed input is left to the decoder.
fn check_part_count<U: Parts>(message: &[u8]) -> Result<(), Status> {
    let limit = U::MAX;
    // Skip counting for a short message, since each field takes at least two bytes.
    if message.len() <= 2 * limit || count_fields(message, U::DEPTH, limit) <= limit {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the request has more than {limit} fields"
    )))
}

/// Counts fields down to `depth`, and stops once there are more than `limit`.
fn count_fields(mut message: &[u8], depth: usize, limit: usize) -> usize {
    let mut parts = 0;
    while !message.is_empty() && parts <= limit {
        let Ok((tag, wire_type)) = decode_key(&mut message) else {
            break;
        };
        parts += 1;
        if wire_type != WireType::LengthDelimited {
            if skip_field(wire_type, tag, &mut message, DecodeContext::default()).is_err() {
                break;
            }
            continue;
        }
        let length = decode_varint(&mut message).map(usize::try_from);
        let Some(inner) = length
            .ok()
            .and_then(Result::ok)
            .and_then(|length| message.get(..length))
        else {
            break;
        };
        if depth > 1 {
            parts += count_fields(inner, depth - 1, limit.saturating_sub(parts));
        }
        message = &message[inner.len()..];
    }
    parts
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::v1;

    fn decodes<U: Message + Parts + Default>(bytes: &[u8]) -> bool {
        check_part_count::<U>(bytes).is_ok() && U::decode(bytes).is_ok()
    }

    #[test]
    fn streamed_and_single_transactions_have_the_same_decode_limits() {
        let of = |count| {
            let publish = vec![v1::PublishTo {
                queue: String::new(),
                messages: vec![Bytes::new(); count],
            }];
            let transactions = vec![
                v1::TransactRequest {
                    publish,
                    ..v1::TransactRequest::default()
                };
                2
            ];
            v1::CommitRequest { transactions }.encode_to_vec()
        };
        assert!(decodes::<v1::CommitRequest>(&of(1024)));
        assert!(!decodes::<v1::CommitRequest>(&of(REQUEST_PARTS_MAX)));
    }

    /// A transaction with every list at the server's limit.
    fn largest_request() -> v1::TransactRequest {
        let name = || "q".repeat(128);
        let range = v1::SettleRange {
            first_position: 1 << 40,
            count: 1,
            first_token: 1 << 40,
            outcome: 2,
            delay_ms: 1000,
            reason: "r".repeat(256),
            stack: "s".into(),
        };
        let lease = v1::SettleLease {
            queue: name(),
            subscription: name(),
            range: Some(range),
            report: Some("r".into()),
        };
        let messages = |count| vec![Bytes::from(vec![0; 3000]); count];
        let publish = |count| v1::PublishTo {
            queue: name(),
            messages: messages(count),
        };
        let held = v1::RequireHeld {
            queue: name(),
            subscription: name(),
            first_position: 9,
            count: 1,
            first_token: 9,
        };
        let require = v1::Require {
            condition: Some(v1::require::Condition::Held(held)),
        };
        let cancel = v1::Cancel {
            queue: name(),
            position: 0,
            id: "i".repeat(128),
            if_delayed: true,
            in_any_state: true,
        };
        let parked = v1::TakeParked {
            queue: name(),
            subscription: name(),
            position: 1 << 40,
        };
        let put = v1::Put {
            key: "k".repeat(200),
            value: vec![0; 1000].into(),
            delete: false,
            ttl_ms: 9,
        };
        let join = v1::Join {
            kind: 1,
            key: "k".repeat(200),
            index: 1,
            of: 2,
            timeout_ms: 9,
            queue: name(),
            message: vec![0; 1000].into(),
            event: String::new(),
        };
        v1::TransactRequest {
            tolerance: 2,
            namespace: "default".into(),
            producer: 1 << 40,
            epoch: 1 << 40,
            seq: 1 << 40,
            acked_seq: 1 << 40,
            require: vec![require; 256],
            settle: vec![lease; 512],
            publish: [vec![publish(1); 255], vec![publish(1024 - 255)]].concat(),
            put: vec![put; 256],
            cancel: vec![cancel; 256],
            take_parked: vec![parked; 256],
            joins: vec![join; 256],
            arrival: 2,
            ..v1::TransactRequest::default()
        }
    }

    #[test]
    fn largest_record_of_a_workflow_is_decoded() {
        let name = || "n".to_owned();
        let request = v1::TransactRequest {
            addresses: vec![
                v1::RunAddress {
                    nth: 1,
                    kind: 1,
                    run: name(),
                    name: name(),
                    id: name(),
                    ..v1::RunAddress::default()
                };
                256
            ],
            failures: vec![1; 512],
            record: Some(Box::new(v1::RunRecord {
                entries: vec![
                    v1::JournalEntry {
                        kind: 1,
                        name: name(),
                        value: name().into(),
                        error: name(),
                        argument: name(),
                        fingerprint: 1,
                        attempt: 1,
                        ..v1::JournalEntry::default()
                    };
                    256
                ],
                ..v1::RunRecord::default()
            })),
            ..largest_request()
        };
        assert!(decodes::<v1::TransactRequest>(&request.encode_to_vec()));
    }

    #[test]
    fn request_within_limits_is_decoded() {
        let largest = largest_request().encode_to_vec();
        assert!(decodes::<v1::TransactRequest>(&largest));
        assert!(
            count_fields(&largest, 2, usize::MAX) * 2 < REQUEST_PARTS_MAX,
            "there is room for more"
        );
        // A full batch of tiny messages whose bytes look like fields.
        let batch = v1::PublishBatch {
            messages: vec![Bytes::from_static(&[8, 0]); 4096],
            ..Default::default()
        };
        let request = v1::publish_request::Request::Batch(batch);
        let request = v1::PublishRequest {
            request: Some(request),
        };
        assert!(decodes::<v1::PublishRequest>(&request.encode_to_vec()));
        // A body's contents are not counted, even if they look like fields.
        let publish = v1::PublishTo {
            queue: "q".into(),
            messages: vec![[8, 0].repeat(1 << 22).into()],
        };
        let request = v1::TransactRequest {
            publish: vec![publish],
            ..Default::default()
        };
        assert!(decodes::<v1::TransactRequest>(&request.encode_to_vec()));
    }

    #[test]
    fn request_with_too_many_empty_fields_is_rejected_before_decoding() {
        let many = [0x3a, 0].repeat(4 << 20);
        assert!(!decodes::<v1::TransactRequest>(&many), "settles");
        let nested = |tag: u8, inner: &[u8]| {
            let mut bytes = vec![tag];
            prost::encoding::encode_varint(inner.len() as u64, &mut bytes);
            bytes.extend_from_slice(inner);
            bytes
        };
        let messages = [0x12, 0].repeat(4 << 20);
        assert!(
            !decodes::<v1::TransactRequest>(&nested(0x42, &messages)),
            "messages of a batch"
        );
        let ranges = [0x12, 0].repeat(4 << 20);
        assert!(
            !decodes::<v1::ReceiveRequest>(&nested(0x1a, &ranges)),
            "ranges of a settle"
        );
        let batch = [0x22, 0].repeat(4 << 20);
        assert!(
            !decodes::<v1::PublishRequest>(&nested(0x12, &batch)),
            "messages of a publish"
        );
    }

    #[test]
    fn responses_have_no_field_count_limit() {
        assert_eq!(<v1::ReceiveResponse as Parts>::MAX, usize::MAX);
        assert_eq!(<v1::TransactRequest as Parts>::MAX, REQUEST_PARTS_MAX);
        assert_eq!(<crate::peer::v1::AppendRequest as Parts>::MAX, usize::MAX);
    }
}
