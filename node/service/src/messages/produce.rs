//! Publish streams, one producer session per stream.
//!
//! Batches are proposed in the order they are read, and responses are sent in the same order.
//! [`Admission`](crate::budgets::admission::Admission) limits the bytes in flight across all
//! streams.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::{CloseProducer, Measured, Op, OpenProducer, Publish};
use quorate_machine::limits::{PUBLISH_BYTES_MAX, PUBLISH_MESSAGES_MAX};
use quorate_machine::message::{ASSIGNED, EMPTY_MESSAGE};
use quorate_machine::reply::{PositionRun, ProducerOpened, Refusal, Reply};
use quorate_machine::versions::OUTBOXES;
use quorate_machine::{admit, admit_plain, is_limited};
use quorate_raft::NotDone;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::sequence::Sequence;
use super::settle::check_at_most;
use crate::error::describe::Describe as _;
use crate::error::{CommandError, Unavailable};
use crate::partitions::relay::STREAM_WAIT;
use crate::shards::proposal::{Pending, Urgency};
use crate::shards::{Shard, Throttle};
use crate::traces::Traced;
use crate::{Context, Ended, Service, validate_and_authorize};

/// The maximum number of in-flight batches per stream.
const BATCHES_UNANSWERED_MAX: usize = 256;
/// The memory overhead of an in-flight message, in addition to its own bytes.
const MESSAGE_BYTES: usize = 64;
/// How many batches may skip the check of a queue's limits, after a check found that the queue has
/// none.
const BATCHES_UNCHECKED_MAX: u32 = 64;
/// How many responses are buffered for the client.
const ANSWERS_WAITING_MAX: usize = 64;

/// A batch of messages from a producer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// The queue; if empty, each message is routed by its subject.
    pub queue: String,
    /// Sequence number of the first message.
    pub first_seq: u64,
    /// The producer has received the receipts up to this sequence number.
    pub acked_seq: u64,
    /// Encoded messages: [`quorate_machine::message::Message`].
    pub messages: Vec<Bytes>,
    /// Ends the session. The batch must then have no messages.
    pub close: bool,
}

/// The response to a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// Sequence number of the batch's first message.
    pub first_seq: u64,
    /// The number of messages in the batch.
    pub count: u32,
    /// The messages' positions, or why the batch was rejected. The stream continues either way.
    pub outcome: Result<Vec<PositionRun>, CommandError>,
}

/// Why a producer stream ended. The outcome of batches without a response is unknown.
pub type ProducerEnded<E> = Ended<CommandError, E>;

/// Responses in batch order. The last item may be the reason why the stream ended.
pub type Answers<E> = ReceiverStream<Result<Answer, ProducerEnded<E>>>;

/// A batch that is queued for its response, in request order.
struct QueuedBatch<E> {
    first_seq: u64,
    count: u32,
    outcome: BatchOutcome<E>,
    /// When the batch was read.
    since: Instant,
    traced: Traced,
}

enum BatchOutcome<E> {
    /// Proposed.
    Pending(Pending),
    /// Refused before it was proposed.
    Refused(CommandError),
    /// Not accepted: the stream ends, and the client resumes at the leader.
    NotTaken(ProducerEnded<E>),
}

/// One producer's stream.
struct Session {
    service: Service,
    shard: Shard,
    context: Context,
    opened: ProducerOpened,
    sequence: Arc<Sequence>,
    last_check: LimitCheck,
}

/// Remembers that the target queue had no limits when it was last checked.
#[derive(Default)]
struct LimitCheck {
    queue: String,
    /// How many more batches may skip the check of the queue's limits.
    batches_left: u32,
    /// The number of rejected batches at the time of the check.
    refused: u64,
}

impl Service {
    /// Opens a producer session, and fences its previous holder.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn open_producer(
        &self,
        context: &Context,
        open: OpenProducer,
    ) -> Result<ProducerOpened, CommandError> {
        self.propose(
            context,
            OpenProducer {
                namespace: context.namespace().into(),
                ..open
            },
        )
        .await
    }

    /// Opens a producer session and publishes the incoming batches. The response stream ends when
    /// `batches` ends, on loss of leadership, or when the node stops. An error in `batches` ends
    /// the stream after the responses to earlier batches.
    ///
    /// # Errors
    /// The session is not opened: see [`CommandError`].
    pub async fn produce<E: Send + 'static>(
        &self,
        context: &Context,
        open: OpenProducer,
        batches: impl Stream<Item = Result<Batch, E>> + Send + Unpin + 'static,
    ) -> Result<(ProducerOpened, Answers<E>), CommandError> {
        let opened = self.open_producer(context, open).await?;
        if buggify("node/produce/lose_opened") {
            return Err(CommandError::Unknown);
        }
        let shard = self.shard(context)?.clone();
        let sequence = Arc::new(Sequence::new(opened.last_seq));
        let session = Session {
            service: self.clone(),
            shard: shard.clone(),
            context: context.clone(),
            opened,
            sequence: sequence.clone(),
            last_check: LimitCheck::default(),
        };
        let (answers, stream) = mpsc::channel(ANSWERS_WAITING_MAX);
        let (ordered, in_order) = mpsc::channel(BATCHES_UNANSWERED_MAX);
        let service = self.clone();
        let context = context.clone();
        self.0.streams.spawn(async move {
            let write = answer_in_order(&service, &context, &shard, &sequence, in_order, &answers);
            let read = session.read_batches(batches, ordered);
            let ended = tokio::select! {
                biased;
                ended = write => ended,
                () = answers.closed() => None,
                why = shard.lost_namespace(context.namespace()) => Some(CommandError::from(why).into()),
                why = service.access_changed(&context) => Some(CommandError::from(why).into()),
                () = service.0.stopping.cancelled() => Some(CommandError::from(Unavailable::ShuttingDown).into()),
                ended = async { read.await; std::future::pending().await } => ended,
            };
            if let Some(ended) = ended {
                let _ = answers.send(Err(ended)).await; // the client may be gone
            }
        });
        Ok((opened, ReceiverStream::new(stream)))
    }
}

impl Session {
    /// Reads batches until the stream ends. Dropping `ordered` then ends the response stream.
    async fn read_batches<E>(
        mut self,
        mut batches: impl Stream<Item = Result<Batch, E>> + Unpin,
        ordered: mpsc::Sender<QueuedBatch<E>>,
    ) {
        while let Some(next) = batches.next().await {
            let item = match next {
                Ok(batch) => self.submit_batch(batch).await,
                Err(e) => {
                    let outcome = BatchOutcome::NotTaken(Ended::Requests(e));
                    QueuedBatch {
                        first_seq: 0,
                        count: 0,
                        outcome,
                        since: Instant::now(),
                        traced: Traced::default(),
                    }
                }
            };
            let last = matches!(item.outcome, BatchOutcome::NotTaken(_));
            if ordered.send(item).await.is_err() || last {
                return;
            }
        }
    }

    /// Checks a batch and submits it, in request order.
    async fn submit_batch<E>(&mut self, batch: Batch) -> QueuedBatch<E> {
        let since = Instant::now();
        let first_seq = batch.first_seq;
        let count = u32::try_from(batch.messages.len()).unwrap_or(u32::MAX);
        let traced = self
            .service
            .0
            .tracer
            .find_traced(&batch.queue, &batch.messages);
        let outcome = match self.sequence.refusal(first_seq) {
            Some(refusal) if !batch.close => {
                // A refused batch counts against the user's request rate. Its messages count
                // against the publish rate only when they are resent.
                self.service.enforce_rate_limit(&self.context, 0).await;
                BatchOutcome::Refused(refusal.into())
            }
            _ => self.check_and_submit(batch).await,
        };
        QueuedBatch {
            first_seq,
            count,
            outcome,
            since,
            traced,
        }
    }

    async fn check_and_submit<E>(&mut self, batch: Batch) -> BatchOutcome<E> {
        let first_seq = batch.first_seq;
        let count = batch.messages.len() as u64;
        self.service.enforce_rate_limit(&self.context, count).await;
        let stored = stored_count(&batch, self.opened.last_seq);
        let validated =
            self.service
                .validate_batch(&self.context, &batch.queue, &batch.messages, stored);
        let rule = match validated.await {
            Ok(rule) => rule,
            Err(e @ (CommandError::Unavailable(_) | CommandError::Overload(_))) => {
                return BatchOutcome::NotTaken(e.into());
            }
            Err(e) => return BatchOutcome::Refused(e),
        };
        let bytes: usize = batch
            .messages
            .iter()
            .map(|encoded| encoded.len() + MESSAGE_BYTES)
            .sum();
        let permit = match async {
            let owner = self.context.owner();
            self.context
                .served()?
                .admit(owner, self.context.namespace(), bytes, Throttle::WAIT_MAX)
                .await
        }
        .await
        {
            Ok(permit) => permit,
            Err(e) => return BatchOutcome::NotTaken(e.into()),
        };
        if buggify("node/produce/not_taken") {
            return BatchOutcome::NotTaken(CommandError::from(Unavailable::NoQuorum).into());
        }
        let command = match self
            .build_command(batch, rule)
            .and_then(|op| validate_and_authorize(&self.context, op))
        {
            Ok(command) => command,
            Err(e) => return BatchOutcome::Refused(e),
        };
        match self.precheck(&command).await {
            Ok(None) => {}
            Ok(Some(refusal @ Refusal::Unvalidated(_))) => {
                return BatchOutcome::NotTaken(CommandError::from(refusal).into());
            }
            Ok(Some(refusal)) => return BatchOutcome::Refused(refusal.into()),
            Err(e) => return BatchOutcome::NotTaken(e.into()),
        }
        match self
            .shard
            .take(self.context.namespace(), command, Urgency::AtOnce, permit)
            .await
        {
            Ok(pending) => {
                self.sequence.record_proposed(first_seq, count);
                BatchOutcome::Pending(pending)
            }
            Err(why) => BatchOutcome::NotTaken(CommandError::from(why).into()),
        }
    }

    /// Returns the refusal that a publish would get, if any. A queue without limits accepts
    /// everything, so such a queue is checked again only periodically or after a refusal.
    async fn precheck(&mut self, command: &Measured) -> Result<Option<Refusal>, CommandError> {
        let Some(Op::Publish(Publish { queue, .. })) = command.op() else {
            return Ok(None);
        };
        let refused = self.sequence.refused_count();
        let last_check = &mut self.last_check;
        if last_check.queue == *queue
            && last_check.batches_left > 0
            && last_check.refused == refused
        {
            last_check.batches_left -= 1;
            return Ok(None);
        }
        let is_limited = is_limited(&self.shard.state().read(), self.context.namespace(), queue);
        if is_limited? == Some(false) && last_check.refused == refused {
            *last_check = LimitCheck {
                queue: queue.clone(),
                batches_left: BATCHES_UNCHECKED_MAX,
                refused,
            };
            return Ok(None);
        }
        *last_check = LimitCheck {
            refused,
            ..LimitCheck::default()
        };
        Ok(self.shard.precheck(command).await?)
    }

    fn build_command(&self, mut batch: Batch, rule: u32) -> Result<Op, CommandError> {
        let producer = self.opened.producer;
        let epoch = self.opened.epoch;
        if batch.close && batch.messages.is_empty() {
            return Ok(CloseProducer { producer, epoch }.into());
        }
        if batch.close {
            let problem = "must be sent without messages, after the last receipt".into();
            return Err(Refusal::Invalid {
                field: "close",
                problem,
            }
            .into());
        }
        if needs_disk_space(&batch, self.opened.last_seq) {
            self.service.check_disk_space(&self.shard)?;
        }
        self.context
            .principal()
            .remove_false_user_ids(self.context.namespace(), &mut batch.messages);
        let (lengths, messages, attributes) = pack(&batch.messages, &self.shard)?;
        let Batch {
            queue,
            first_seq,
            acked_seq,
            ..
        } = batch;
        let namespace = self.context.namespace().to_owned();
        Ok(Publish {
            namespace,
            queue,
            producer,
            epoch,
            first_seq,
            acked_seq,
            lengths,
            messages,
            attributes,
            rule,
        }
        .into())
    }
}

/// Validates and packs a batch's encoded messages. Returns their lengths, their bytes, and the
/// union of their attribute flags.
///
/// # Errors
/// A message is malformed or exceeds its limits, or the batch has too many messages or bytes.
pub(crate) fn pack(messages: &[Bytes], shard: &Shard) -> Result<(Vec<u32>, Bytes, u32), Refusal> {
    pack_with(messages, shard, false)
}

/// Like [`pack`]. The headers that identify a workflow step are kept only if `is_step` is set.
pub(crate) fn pack_with(
    messages: &[Bytes],
    shard: &Shard,
    is_step: bool,
) -> Result<(Vec<u32>, Bytes, u32), Refusal> {
    check_at_most("messages", messages.len(), PUBLISH_MESSAGES_MAX)?;
    let mut attributes = 0;
    let now_ms = LazyCell::new(|| shard.time.likely_ms());
    let mut messages = Cow::Borrowed(messages);
    for nth in 0..messages.len() {
        let (flags, replacement) = match is_step {
            true => (admit(&messages[nth], || *now_ms)?, None),
            false => admit_plain(&messages[nth], || *now_ms)?,
        };
        attributes |= flags;
        if let Some(replacement) = replacement {
            messages.to_mut()[nth] = replacement;
        }
    }
    if attributes & ASSIGNED != 0 && shard.replica.written_version() < OUTBOXES {
        let problem = "needs format version 6: run `quorate cluster upgrade finalize`".into();
        return Err(Refusal::Invalid {
            field: "partition",
            problem,
        });
    }
    if messages.iter().any(Bytes::is_empty) {
        messages
            .to_mut()
            .iter_mut()
            .filter(|it| it.is_empty())
            .for_each(|it| *it = EMPTY_MESSAGE.into());
    }
    check_at_most(
        "messages",
        messages.iter().map(Bytes::len).sum(),
        PUBLISH_BYTES_MAX,
    )?;
    let (lengths, bytes) = Publish::pack(&messages);
    Ok((lengths, bytes, attributes))
}

/// Whether the batch has new messages, with sequence numbers above `last_seq`. `last_seq` is the
/// last one that was stored when the session was opened. A resent batch needs no disk space, and
/// must get its receipt even on a full disk.
fn needs_disk_space(batch: &Batch, last_seq: u64) -> bool {
    let end = batch.first_seq.saturating_add(batch.messages.len() as u64);
    batch.first_seq == 0 || end > last_seq.saturating_add(1)
}

/// An upper bound on how many of the batch's messages were already stored when the session was
/// opened. Those messages skip schema validation, so that a resend gets its receipt even under a
/// stricter schema.
fn stored_count(batch: &Batch, last_seq: u64) -> usize {
    match batch.first_seq {
        0 => 0,
        first => last_seq.saturating_sub(first - 1) as usize,
    }
}

/// Responds to batches in the order they were read. Returns the error that ends the stream, if any.
async fn answer_in_order<E>(
    service: &Service,
    context: &Context,
    shard: &Shard,
    sequence: &Sequence,
    mut in_order: mpsc::Receiver<QueuedBatch<E>>,
    answers: &mpsc::Sender<Result<Answer, ProducerEnded<E>>>,
) -> Option<ProducerEnded<E>> {
    while let Some(QueuedBatch {
        first_seq,
        count,
        outcome,
        since,
        traced,
    }) = in_order.recv().await
    {
        let outcome = match outcome {
            BatchOutcome::Refused(e) => Err(e),
            BatchOutcome::NotTaken(ended) => return Some(ended),
            BatchOutcome::Pending(pending) => {
                let answer = pending.answer().await;
                if let Ok(answer) = &answer {
                    sequence.record_answer(answer);
                }
                match answer {
                    Ok(Ok(Reply::Published { positions })) => Ok(positions),
                    Ok(Ok(Reply::Relaying { positions, transit })) => {
                        // Wait until the messages are relayed to their partitions, because no later
                        // batch may be confirmed before this one. If the wait fails, the stream
                        // ends and the client resends this batch.
                        match service
                            .await_transit(context, Some(transit), STREAM_WAIT)
                            .await
                        {
                            Ok(()) => Ok(positions),
                            Err(e) => return Some(e.into()),
                        }
                    }
                    Ok(Ok(_)) => Ok(Vec::new()), // the session was closed
                    Ok(Err(refusal)) => match CommandError::from(refusal) {
                        // End the stream, because later batches would be rejected too. The client
                        // has to reconnect, for example to pick up its changed permissions.
                        changed @ CommandError::Unavailable(_) => return Some(changed.into()),
                        refused => Err(refused),
                    },
                    Err(NotDone::Unknown) if planted(Bug::UnknownReportedAsRefused) => {
                        Err(CommandError::Internal("the batch was not stored".into()))
                    }
                    Err(e) => return Some(CommandError::from(shard.not_done(e)).into()),
                }
            }
        };
        match &outcome {
            Ok(positions) if positions.is_empty() => {} // the end of the session
            Ok(_) => service.0.meters.published(count, since.elapsed()),
            Err(e) => service.0.meters.refused(e.describe().reason),
        }
        service.0.tracer.report_stored(
            context,
            traced,
            outcome.as_deref().unwrap_or_default(),
            since,
        );
        if buggify("node/produce/lose_receipt") {
            return Some(CommandError::Unknown.into());
        }
        if answers
            .send(Ok(Answer {
                first_seq,
                count,
                outcome,
            }))
            .await
            .is_err()
        {
            return None;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_needs_disk_space_unless_all_its_messages_are_duplicates() {
        for (first_seq, takes) in [
            (0, true),
            (3, false),
            (9, false),
            (10, true),
            (11, true),
            (u64::MAX, true),
        ] {
            let batch = Batch {
                first_seq,
                messages: vec![Bytes::new(); 2],
                ..Batch::default()
            };
            assert_eq!(needs_disk_space(&batch, 10), takes, "{first_seq}");
        }
    }
}
