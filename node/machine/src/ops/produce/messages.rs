//! A batch of messages on its way into a queue.

use std::borrow::Cow;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use quorate_terms::partitions;
use quorate_terms::workflows::VALUE_BYTES_MAX;

use crate::command::{Address, Parcel};
use crate::compression::{self, Head};
use crate::error::Stop;
use crate::limits::LONG_ROW_BYTES;
use crate::message::{DELAYED, EXPIRES, KEYED, Message, PRIORITISED, RecordFields, attributes};
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::QueueId;
use crate::tables::row::{Link, Partitioning};
use crate::transit::Placing;
use crate::tx::Tx;
use crate::workflows::settings::unsupported_error;

/// A batch for a queue: the encoded lengths, the concatenated bytes, and the union of the messages'
/// attributes.
#[derive(Clone, Copy)]
pub(crate) struct Messages<'a> {
    pub(crate) lengths: &'a [u32],
    /// The encoded messages, which may be [compressed](compression).
    pub(crate) bytes: &'a Bytes,
    pub(crate) attributes: u32,
    /// The producer session, or 0 if there is none.
    pub(crate) producer: u64,
    /// Whether the messages are forwarded copies or dead letters.
    pub(crate) forwarded: bool,
    /// Whether the messages were accepted earlier, so that backpressure does not apply to them.
    pub(crate) is_copy: bool,
    /// Set if the batch is a single message whose large body is stored once for several queues.
    /// `lengths` and `bytes` then exclude that body.
    pub(crate) link: Option<Link>,
    /// Set if the batch is a single message that concerns a workflow run.
    pub(crate) address: Option<&'a Address>,
    /// Whether the messages are stored even if the queue already has messages with the same ids.
    pub(crate) allows_duplicates: bool,
}

impl<'a> Messages<'a> {
    /// A batch as a client publishes it.
    pub(crate) fn new(
        lengths: &'a [u32],
        bytes: &'a Bytes,
        attributes: u32,
        producer: u64,
    ) -> Self {
        Self {
            lengths,
            bytes,
            attributes,
            producer,
            forwarded: false,
            is_copy: false,
            link: None,
            address: None,
            allows_duplicates: false,
        }
    }

    /// Returns a copy of this batch that holds only the messages of `part`, which was split from
    /// it.
    pub(crate) fn with_parcel<'p>(self, part: &'p Parcel) -> Messages<'p>
    where
        'a: 'p,
    {
        Messages {
            lengths: &part.lengths,
            bytes: &part.messages,
            attributes: part.attributes,
            ..self
        }
    }

    pub(crate) fn omitted_bytes(&self) -> u32 {
        self.link.map_or(0, Link::omitted_bytes)
    }

    pub(crate) fn is_compressed(&self) -> bool {
        compression::is_compressed(self.bytes)
    }

    /// The batch's uncompressed size, which limits and quotas count. It excludes a body that is
    /// stored once for several queues.
    pub(crate) fn size(&self) -> u64 {
        compression::plain_bytes(self.bytes) as u64
    }

    /// The uncompressed bytes, for a batch that has to be split.
    pub(crate) fn uncompressed_bytes<S: Store>(&self, tx: &Tx<'_, S>) -> Result<Bytes, StoreError> {
        if self.is_compressed() {
            tx.rows.charge_rows(self.size() / LONG_ROW_BYTES as u64);
        }
        compression::decompress(self.bytes)
    }

    /// The bytes of consecutive messages. They stay compressed if they fill whole blocks.
    pub(crate) fn slice(&self, some: Range<usize>) -> Result<Bytes, StoreError> {
        compression::slice(self.lengths, self.bytes, some)
    }

    /// The messages' lengths, including any body that is stored once for several queues.
    pub(crate) fn lengths_with_shared_body(&self) -> Cow<'a, [u32]> {
        match self.link {
            Some(link) => self
                .lengths
                .iter()
                .map(|length| length + link.omitted_bytes())
                .collect(),
            None => self.lengths.into(),
        }
    }

    pub(crate) fn body_sizes(&self) -> Vec<u32> {
        let size = |Head { fields, body_bytes }| {
            let known = self.link.map(|link| link.bytes).or(body_bytes);
            known.unwrap_or_else(|| Message::decode(fields).unwrap_or_default().body.len() as u32)
        };
        self.encoded_heads().map(size).collect()
    }

    /// Refuses messages that have a priority if the queue has not enabled priorities, and messages
    /// without a key if the queue requires keys. Also checks the inputs of workflow runs.
    pub(crate) fn check_attributes<S: Store>(
        &self,
        tx: &mut Tx<'_, S>,
        queue: QueueId,
    ) -> Result<(), Stop> {
        if self.attributes & PRIORITISED != 0 && !tx.queue(queue)?.settings.priorities {
            let problem = "priorities are not enabled in the queue's settings";
            return Err(Refusal::Invalid {
                field: "priority",
                problem: problem.into(),
            }
            .into());
        }
        let is_chosen = tx.placing == Placing::Chosen;
        let is_relayed = matches!(tx.placing, Placing::Arrived | Placing::Passing);
        let row = tx.queue(queue)?;
        // A queue with a schema refuses forwarded copies such as dead letters, because no leader
        // has validated them. The refused copies wait at their source queue. A copy relayed from
        // another partition is stored anyway: refusing it would block the messages behind it.
        if self.forwarded && !is_relayed && row.settings.rule() != 0 {
            return Err(Refusal::Invalid {
                field: "queue",
                problem: "it has a schema, so it takes no forwarded copies or dead letters".into(),
            }
            .into());
        }
        if row.workflow.is_some() && !self.is_copy {
            self.check_workflow_input_sizes()?;
            if let Some(Partitioning { count, own, .. }) = row.partitioning {
                self.check_workflow_partitions(count, is_chosen.then_some(own))?;
            }
        }
        // A compacted log accepts a forwarded copy without a key. That copy is never compacted, but
        // refusing it would block the copies behind it.
        let is_compacted = !self.is_copy && row.log.is_some_and(|log| log.compaction.is_some());
        let keys_only = row.settings.retain.latest_per_key || is_compacted;
        if keys_only && self.heads().any(|message| message.key.is_empty()) {
            let problem = "required, because the queue retains the latest message per key";
            return Err(Refusal::Invalid {
                field: "key",
                problem: problem.into(),
            }
            .into());
        }
        Ok(())
    }

    /// Refuses a workflow run that is sent to a different partition than the one its key maps to.
    /// Runs with the same key could otherwise execute concurrently.
    fn check_workflow_partitions(&self, count: u32, chosen: Option<u32>) -> Result<(), Refusal> {
        let is_misplaced = |message: Message| {
            let given = chosen.or(message.partition);
            given
                .zip(partitions::of_message(&message.key, "", count))
                .is_some_and(|(given, home)| given != home)
        };
        match self.attributes & KEYED != 0 && self.heads().any(is_misplaced) {
            true => Err(unsupported_error(
                "partition",
                "a run outside the partition of its key",
            )),
            false => Ok(()),
        }
    }

    fn check_workflow_input_sizes(&self) -> Result<(), Refusal> {
        if self.attributes & DELAYED != 0 {
            return Err(unsupported_error(
                "delay_ms",
                "a delayed start; sleep in the run",
            ));
        }
        if self.attributes & EXPIRES != 0 {
            return Err(unsupported_error("ttl_ms", "a time to live"));
        }
        if !self.may_exceed_input_limit() {
            return Ok(());
        }
        let longest = self.body_sizes().into_iter().max().unwrap_or(0) as usize;
        Refusal::unless_at_most("body", longest, VALUE_BYTES_MAX, "bytes in a run's input")
    }

    /// Whether any message is so long that its body may exceed the limit on a workflow run's input.
    pub(crate) fn may_exceed_input_limit(&self) -> bool {
        let is_long = |length: &u32| *length as usize > VALUE_BYTES_MAX;
        self.lengths_with_shared_body().iter().any(is_long)
    }

    /// Copies the messages at the ascending indexes `numbers` into one contiguous batch, and
    /// returns its lengths, bytes and attributes. `plain` is this batch uncompressed, and `offsets`
    /// says where each message begins in it.
    pub(crate) fn select(
        &self,
        plain: &Bytes,
        numbers: &[usize],
        offsets: &[usize],
    ) -> (Vec<u32>, Bytes, u32) {
        let mut lengths = Vec::new();
        let mut bytes = BytesMut::new();
        let mut found = 0;
        for at in numbers.iter().copied() {
            let end = offsets[at] + self.lengths[at] as usize;
            let one = plain.slice(offsets[at]..end);
            lengths.push(self.lengths[at]);
            bytes.extend_from_slice(&one);
            found |= attributes(&Message::decode(one).unwrap_or_default());
        }
        (lengths, bytes.freeze(), found)
    }

    /// The byte offset at which each message begins in the uncompressed batch.
    pub(crate) fn offsets(&self) -> Vec<usize> {
        let next = |at: &mut usize, length: &u32| {
            let begin = *at;
            *at += *length as usize;
            Some(begin)
        };
        self.lengths.iter().scan(0, next).collect()
    }

    /// Decodes each message. If the batch is compressed, bodies and content types are left out. An
    /// undecodable message comes out empty, but the leader never admits one.
    pub(crate) fn heads(&self) -> impl Iterator<Item = Message> {
        self.encoded_heads()
            .map(|head| Message::decode(head.fields).unwrap_or_default())
    }

    /// Whether every message is a Kafka record with a null value.
    pub(crate) fn are_tombstones(&self) -> bool {
        self.encoded_heads()
            .all(|head| RecordFields::of(head.fields).has_null_body)
    }

    fn encoded_heads(&self) -> impl Iterator<Item = Head> {
        let lengths = if self.is_compressed() {
            &[]
        } else {
            self.lengths
        };
        let mut at = 0;
        let plain = lengths.iter().map(move |length| {
            let from = at;
            at += *length as usize;
            Head {
                fields: self.bytes.slice(from..at),
                body_bytes: None,
            }
        });
        compression::heads(self.bytes).chain(plain)
    }
}
