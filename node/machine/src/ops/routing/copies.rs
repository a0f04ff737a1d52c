//! Holds the messages that an exchange has routed, and appends a copy of them to each target queue.

use bytes::Bytes;
use prost::Message as _;

use crate::command::Publish;
use crate::error::Stop;
use crate::exchanges::options::Adapter;
use crate::limits::{LONG_ROW_BYTES, SHARED_BYTES_MIN};
use crate::message::{Message, attributes};
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::reply::PositionRun;
use crate::store::{Read, Store, StoreError};
use crate::tables::QueueId;
use crate::tables::row::{self, Link, Staged, StagedMessage, Unsent};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::{quotas, shared};

/// A batch that an exchange has routed, to be copied to each target queue. It may store its
/// messages or their bodies in reference-counted rows. The caller must then finish with
/// [`Copies::release`].
#[derive(Default)]
pub(crate) struct Copies {
    namespace: u32,
    all: Vec<RoutedMessage>,
    /// The batch's bytes as a slice of the Raft entry, if the messages come straight from one.
    batch: Bytes,
    /// The messages' lengths. Set only while `batch` is compressed, in which case the decoded
    /// messages in `all` lack their bodies.
    compressed: Option<Vec<u32>>,
    producer: u64,
    is_dead_letter: bool,
    /// Whether an earlier command already accepted the messages, so that backpressure does not
    /// apply to them.
    is_copy: bool,
    /// The id of the row that stores the messages until later Raft entries finish the fan-out. 0
    /// means that they are not stored.
    pub(crate) staged: u64,
}

struct RoutedMessage {
    /// The message, without its body if that is stored once for all target queues.
    decoded: Message,
    stored: StagedMessage,
    /// The message's byte offset in the published batch. `None` if routing has modified the
    /// message.
    offset: Option<usize>,
}

impl RoutedMessage {
    fn of(decoded: Message, link: Option<Link>) -> Self {
        Self {
            stored: StagedMessage {
                encoded: decoded.encode_to_vec().into(),
                link,
            },
            decoded,
            offset: None,
        }
    }
}

impl Copies {
    pub(crate) fn of_batch(namespace: u32, batch: Messages<'_>) -> Self {
        let one = |((decoded, offset), length): ((Message, usize), &u32)| {
            let end = offset + *length as usize;
            let encoded = if batch.is_compressed() {
                Bytes::new()
            } else {
                batch.bytes.slice(offset..end)
            };
            RoutedMessage {
                decoded,
                stored: StagedMessage {
                    encoded,
                    link: None,
                },
                offset: Some(offset),
            }
        };
        let all = batch
            .heads()
            .zip(batch.offsets())
            .zip(batch.lengths)
            .map(one)
            .collect();
        let Messages {
            producer, is_copy, ..
        } = batch;
        let compressed = batch.is_compressed().then(|| batch.lengths.to_vec());
        Self {
            namespace,
            all,
            batch: batch.bytes.clone(),
            compressed,
            producer,
            is_copy,
            ..Self::default()
        }
    }

    /// Decompresses the batch. Call before changing a message, or storing it apart from the others.
    fn decompress<S: Store>(&mut self, tx: &Tx<'_, S>) -> Result<(), StoreError> {
        if let Some(lengths) = self.compressed.take() {
            let batch = Messages {
                is_copy: self.is_copy,
                ..Messages::new(&lengths, &self.batch, 0, self.producer)
            };
            *self = Self::of_batch(
                self.namespace,
                Messages {
                    bytes: &batch.uncompressed_bytes(tx)?,
                    ..batch
                },
            );
        }
        Ok(())
    }

    /// Makes a batch of one dead letter. `queues` is the number of queues that receive it.
    pub(crate) fn of_dead_letter<S: Store>(
        tx: &mut Tx<'_, S>,
        namespace: u32,
        mut message: Message,
        queues: usize,
    ) -> Result<Self, StoreError> {
        let link = share_body(tx, namespace, &mut message, queues)?;
        let all = vec![RoutedMessage::of(message, link)];
        Ok(Self {
            namespace,
            all,
            is_dead_letter: true,
            is_copy: true,
            ..Self::default()
        })
    }

    /// Reads the stored messages of the unfinished fan-out `of`, so that its remaining copies can
    /// be made.
    pub(crate) fn load(rows: &impl Read, of: &Unsent) -> Result<Self, StoreError> {
        let staged: Staged = row::decode(b"staged", shared::read(rows, of.namespace, of.staged)?)?;
        let one = |stored: StagedMessage| RoutedMessage {
            decoded: Message::decode(stored.encoded.clone()).unwrap_or_default(),
            stored,
            offset: None,
        };
        let all = staged.messages.into_iter().map(one).collect();
        let is_dead_letter = !of.is_published();
        let Unsent {
            namespace, staged, ..
        } = *of;
        Ok(Self {
            namespace,
            all,
            is_dead_letter,
            is_copy: true,
            staged,
            ..Self::default()
        })
    }

    pub(crate) fn messages(&self) -> impl Iterator<Item = &Message> {
        self.all.iter().map(|one| &one.decoded)
    }

    /// Prepares a message for delivery to `queues` queues: stores a large body once for all of
    /// them, and applies the exchange's delay.
    pub(crate) fn prepare<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        number: usize,
        queues: usize,
        delay_ms: Option<u64>,
    ) -> Result<(), StoreError> {
        if delay_ms.is_some()
            || queues > 1 && self.length(number as u32) as usize >= SHARED_BYTES_MIN
        {
            self.decompress(tx)?;
        }
        let message = &mut self.all[number].decoded;
        // If the body exceeds the quota, leave it in the message instead of storing it separately.
        // Each queue then refuses the whole message.
        let fits = queues > 1
            && quotas::check_bytes(tx.namespace(self.namespace)?, message.body.len() as u64)
                .is_ok();
        let link = if fits {
            share_body(tx, self.namespace, message, queues)?
        } else {
            None
        };
        if link.is_some() || delay_ms.is_some() {
            message.delay_ms = delay_ms.unwrap_or(message.delay_ms);
            self.all[number] = RoutedMessage::of(std::mem::take(message), link);
        }
        Ok(())
    }

    /// Whether the messages with the indexes `some` can be stored as one batch. A message whose
    /// body is shared with other queues must be stored alone.
    pub(crate) fn can_share_chunk(&self, some: &[u32]) -> bool {
        some.len() == 1
            || some
                .iter()
                .all(|at| self.all[*at as usize].stored.link.is_none())
    }

    /// Appends the messages with these ascending indexes to a queue, all or none.
    pub(crate) fn append<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        id: QueueId,
        adapter: &Adapter,
        some: &[u32],
    ) -> Result<Vec<PositionRun>, Stop> {
        let is_unchanged = || {
            self.messages()
                .all(|message| adapter.adapt(message).is_none())
        };
        if self.compressed.is_some() && !(some.len() == self.all.len() && is_unchanged()) {
            self.decompress(tx)?;
        }
        let each = || some.iter().map(|at| &self.all[*at as usize]);
        let adapted: Vec<Option<Message>> = each().map(|one| adapter.adapt(&one.decoded)).collect();
        let first = &self.all[some[0] as usize];
        let is_slice = (some[some.len() - 1] - some[0]) as usize + 1 == some.len()
            && each()
                .zip(&adapted)
                .all(|(one, adapted)| one.offset.is_some() && adapted.is_none());
        let (lengths, bytes) = match (&self.compressed, first.offset.filter(|_| is_slice)) {
            // Prefer a slice of the Raft entry: its bytes are stored once, in the log, however many
            // queues get them.
            (Some(lengths), _) => (lengths.clone(), self.batch.clone()),
            (None, Some(from)) => {
                let lengths: Vec<u32> = each().map(|one| one.stored.encoded.len() as u32).collect();
                let to = from + lengths.iter().sum::<u32>() as usize;
                (lengths, self.batch.slice(from..to))
            }
            (None, None) => {
                let encode = |(one, adapted): (&RoutedMessage, &Option<Message>)| {
                    adapted.as_ref().map_or_else(
                        || one.stored.encoded.clone(),
                        |own| own.encode_to_vec().into(),
                    )
                };
                let copied =
                    Publish::pack(&each().zip(&adapted).map(encode).collect::<Vec<Bytes>>());
                tx.rows
                    .charge_rows((copied.1.len() / LONG_ROW_BYTES) as u64);
                copied
            }
        };
        let all = each()
            .zip(&adapted)
            .map(|(one, adapted)| attributes(adapted.as_ref().unwrap_or(&one.decoded)));
        let messages = Messages {
            forwarded: self.is_dead_letter,
            is_copy: self.is_copy,
            link: first.stored.link,
            ..Messages::new(
                &lengths,
                &bytes,
                all.fold(0, |all, one| all | one),
                self.producer,
            )
        };
        messages.check_attributes(tx, id)?;
        Ok(append::plan(tx, id, messages)?.execute(tx)?)
    }

    /// Encoded length of a message, with its body.
    pub(crate) fn length(&self, number: u32) -> u32 {
        let StagedMessage { encoded, link } = &self.all[number as usize].stored;
        let plain = || encoded.len() as u32 + link.map_or(0, Link::omitted_bytes);
        self.compressed
            .as_ref()
            .map_or_else(plain, |lengths| lengths[number as usize])
    }

    /// Estimates how many bytes the namespace's usage grows by if the messages are stored for later
    /// Raft entries to finish the fan-out.
    pub(crate) fn unshared_bytes(&self) -> u64 {
        let plain = || self.all.iter().map(|one| one.stored.encoded.len()).sum();
        self.compressed
            .as_deref()
            .map_or_else(plain, crate::compression::sum_lengths) as u64
    }

    /// Stores the messages in a reference-counted row, so that later Raft entries can finish the
    /// fan-out. Does nothing if they are already stored. Returns the row's id.
    pub(crate) fn stage<S: Store>(&mut self, tx: &mut Tx<'_, S>) -> Result<u64, StoreError> {
        if self.staged == 0 {
            self.decompress(tx)?;
            let staged = Staged {
                messages: self.all.iter().map(|one| one.stored.clone()).collect(),
            };
            self.staged = shared::create(
                tx,
                self.namespace,
                staged.encode_to_vec().into(),
                self.shared_body_ids().collect(),
            )?;
        }
        Ok(self.staged)
    }

    /// Drops this batch's references to its reference-counted rows. Afterwards only the target
    /// queues and the pending copies keep those rows alive.
    pub(crate) fn release<S: Store>(self, tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
        let staged = Some(self.staged).filter(|id| *id != 0);
        self.shared_body_ids()
            .chain(staged)
            .try_for_each(|id| shared::release(tx, self.namespace, id))
    }

    fn shared_body_ids(&self) -> impl Iterator<Item = u64> {
        self.all
            .iter()
            .filter_map(|one| Some(one.stored.link?.shared))
    }
}

/// If a message's body is large and goes to several queues, moves it into a reference-counted row
/// so that it is stored only once.
fn share_body<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    message: &mut Message,
    queues: usize,
) -> Result<Option<Link>, StoreError> {
    if tx.version < OUTBOXES || queues < 2 || message.body.len() < SHARED_BYTES_MIN {
        return Ok(None);
    }
    let body = std::mem::take(&mut message.body);
    let bytes = body.len() as u32;
    Ok(Some(Link {
        shared: shared::create(tx, namespace, body, Vec::new())?,
        bytes,
    }))
}
