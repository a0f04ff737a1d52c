//! The optional last fields of an entry: the messages of its commands, grouped by queue.
//!
//! An entry's publishes to one queue are stored as one chunk (stored batch). If their bytes are
//! adjacent in the entry, the chunk's body is a slice of the entry and stays in the Raft log.
//! Otherwise the bytes must be copied. The layout never changes what an entry means.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len, uint32};

use super::{Append, Batch, Op, Publish};
use crate::compression::is_compressed;
use crate::limits::JOINED_BYTES_MAX;
use crate::versions::Unreadable;

/// The protobuf tags of the fields of [`Bodies`].
const PLACES_TAG: u32 = 4;
const BYTES_TAG: u32 = 5;

/// The message bytes of a Raft entry's publishes, grouped by queue and encoded after the fields of
/// [`Batch`]. Since version 3.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Bodies {
    /// For each publish in the Raft entry: the offset of its messages in `bytes` plus 1, or 0 if
    /// the messages stayed in their command. The list is empty if no messages were moved to
    /// `bytes`.
    #[prost(uint32, repeated, tag = "4")]
    places: Vec<u32>,
    #[prost(bytes = "bytes", tag = "5")]
    bytes: Bytes,
}

/// The messages that a command publishes to one queue.
pub(crate) struct Part<'a> {
    /// The queue's namespace and name.
    pub(crate) queue: (&'a str, &'a str),
    pub(crate) lengths: &'a [u32],
    pub(crate) messages: &'a mut Bytes,
}

impl Op {
    /// The batches that this operation publishes.
    pub(crate) fn batches(&mut self) -> impl Iterator<Item = Part<'_>> {
        let (single, namespace, several) = match self {
            Op::Publish(Publish {
                namespace,
                queue,
                lengths,
                messages,
                ..
            })
            | Op::Append(Append {
                namespace,
                queue,
                lengths,
                messages,
                ..
            }) => (
                Some(Part {
                    queue: (namespace, queue),
                    lengths,
                    messages,
                }),
                "",
                Default::default(),
            ),
            Op::Transact(one) => (None, &one.namespace[..], &mut one.publish[..]),
            _ => (None, "", Default::default()),
        };
        let each = several.iter_mut().map(move |to| Part {
            queue: (namespace, &to.queue),
            lengths: &to.lengths,
            messages: &mut to.messages,
        });
        single.into_iter().chain(each)
    }
}

/// The published batches that may be grouped by queue, in the order of `Bodies::places`. `Append`
/// commands are excluded, because each is stored as a chunk of its own.
fn groupable_batches<'a>(ops: impl Iterator<Item = &'a mut Op>) -> Vec<Part<'a>> {
    ops.filter(|op| !matches!(op, Op::Append(_)))
        .flat_map(Op::batches)
        .collect()
}

impl Part<'_> {
    fn declared_bytes(&self) -> u64 {
        self.lengths.iter().copied().map(u64::from).sum()
    }

    /// Whether these messages may be moved out of their command, to be stored together with other
    /// publishes to the queue. A malformed batch stays in its command, to be refused later. A
    /// compressed batch stays too, because it is stored separately.
    fn can_share_chunk(&self) -> bool {
        (1..=JOINED_BYTES_MAX / 2).contains(&self.messages.len())
            && self.declared_bytes() == self.messages.len() as u64
            && !is_compressed(self.messages)
    }
}

/// A Raft entry's message bytes, grouped by queue but not yet concatenated into [`Bodies`].
/// Delaying the concatenation means that the bytes are copied only once, into the entry.
#[derive(Default)]
pub(super) struct GroupedBodies {
    places: Vec<u32>,
    parts: Vec<Bytes>,
    length: usize,
}

impl GroupedBodies {
    /// Moves message bytes out of their commands and groups them by queue, so that each queue's
    /// messages can be stored together. Offsets fit in a `u32`, since a Raft entry is far below 4
    /// GiB.
    pub(super) fn extract<'a>(ops: impl Iterator<Item = &'a mut Op>) -> Self {
        let mut parts = groupable_batches(ops);
        let mut places = vec![0; parts.len()];
        let mut queues: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (part, place) in parts
            .iter_mut()
            .zip(&mut places)
            .filter(|(part, _)| part.can_share_chunk())
        {
            queues
                .entry(part.queue)
                .or_default()
                .push((&mut *part.messages, place));
        }
        queues.retain(|_, parts| parts.len() > 1);
        if queues.is_empty() {
            return Self::default();
        }
        let mut parts = Vec::new();
        let mut length = 0;
        for (messages, place) in queues.into_values().flatten() {
            *place = length as u32 + 1;
            length += messages.len();
            parts.push(std::mem::take(messages));
        }
        Self {
            places,
            parts,
            length,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn encoded_len(&self) -> usize {
        if self.is_empty() {
            return 0;
        }
        let bytes = key_len(BYTES_TAG) + encoded_len_varint(self.length as u64) + self.length;
        uint32::encoded_len_packed(PLACES_TAG, &self.places) + bytes
    }

    pub(super) fn encode(&self, entry: &mut BytesMut) {
        if self.is_empty() {
            return;
        }
        uint32::encode_packed(PLACES_TAG, &self.places, entry);
        encode_key(BYTES_TAG, WireType::LengthDelimited, entry);
        encode_varint(self.length as u64, entry);
        self.parts
            .iter()
            .for_each(|part| entry.extend_from_slice(part));
    }
}

impl Bodies {
    pub(crate) fn of(entry: &Bytes) -> Result<Self, Unreadable> {
        Self::decode(entry.clone()).map_err(|error| Unreadable::Undecodable(error.to_string()))
    }

    /// Puts the grouped messages back into their commands, as slices of the entry.
    pub(crate) fn restore(self, mut batch: Batch) -> Result<Batch, Unreadable> {
        if self == Self::default() {
            return Ok(batch);
        }
        let misplaced = || Unreadable::Undecodable("its messages do not match its commands".into());
        let parts = groupable_batches(
            batch
                .commands
                .iter_mut()
                .filter_map(|command| command.op.as_mut()),
        );
        if parts.len() != self.places.len() {
            return Err(misplaced());
        }
        for (part, place) in parts.into_iter().zip(self.places) {
            let Some(from) = u64::from(place).checked_sub(1) else {
                continue;
            };
            let to = from + part.declared_bytes();
            if to > self.bytes.len() as u64 || !part.messages.is_empty() {
                return Err(misplaced());
            }
            *part.messages = self.bytes.slice(from as usize..to as usize);
        }
        Ok(batch)
    }
}
