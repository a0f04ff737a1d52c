//! Publishes without a producer session. Concurrent single messages for one queue share a command.
//!
//! There is no linger: messages gather only while earlier commands for their queue are in flight.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_machine::command::Permission;
use quorate_machine::limits::TRANSACTION_MESSAGES_MAX;
use quorate_machine::reply::{Placed, PositionRun, Transacted};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::idempotency::Idempotency;
use super::transactions::Transaction;
use crate::access::{Need, Subject};
use crate::error::describe::Describe as _;
use crate::error::{CommandError, Overload};
use crate::{Context, Service};

/// The maximum number of commands in flight for one lane. With two, one command is replicated while
/// the replies to the other are sent.
const WRITERS_MAX: usize = 2;
/// The maximum size of a message that shares a command with others. A larger message gains nothing
/// from sharing.
const GATHERED_BYTES_MAX: usize = 16 * 1024;
const COMMAND_BYTES_MAX: usize = 512 * 1024;
/// The maximum number of waiting messages across all lanes. Callers can disconnect and leave their
/// messages behind, so the connection limit does not bound their number.
const WAITING_MAX: usize = 8192;

type Stored = Result<PositionRun, CommandError>;
type Waiting = (Bytes, oneshot::Sender<Stored>);
/// Identifies a lane, whose messages can share a command: they have the same namespace, queue, user
/// and user revision.
type LaneKey = (String, String, u64, u64);

#[derive(Default)]
pub(crate) struct Lanes(Mutex<Gathering>);

#[derive(Default)]
struct Gathering {
    lanes: BTreeMap<LaneKey, Lane>,
    waiting: usize,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Waiting>,
    writers: usize,
}

impl Lanes {
    /// Queues a message in its lane. Returns whether the caller has to start a writer.
    fn add(&self, key: &LaneKey, message: Waiting) -> Result<bool, Overload> {
        let mut all = self.0.lock();
        if all.waiting >= WAITING_MAX {
            return Err(Overload::Waiting);
        }
        all.waiting += 1;
        let lane = all.lanes.entry(key.clone()).or_default();
        lane.waiting.push_back(message);
        let needs_writer = lane.writers < WRITERS_MAX;
        lane.writers += usize::from(needs_writer);
        Ok(needs_writer)
    }

    /// Takes the next group of messages for a writer. After `None`, the writer must stop.
    fn take(&self, key: &LaneKey) -> Option<Vec<Waiting>> {
        let all = &mut *self.0.lock();
        let lane = all.lanes.get_mut(key)?;
        if lane.waiting.is_empty() {
            lane.writers -= 1;
            if lane.writers == 0 {
                all.lanes.remove(key);
            }
            return None;
        }
        let mut bytes = 0;
        let fits = |(message, _): &&Waiting| {
            bytes += message.len();
            bytes <= COMMAND_BYTES_MAX
        };
        let count = lane
            .waiting
            .iter()
            .take(TRANSACTION_MESSAGES_MAX)
            .take_while(fits)
            .count();
        all.waiting -= count;
        Some(lane.waiting.drain(..count).collect())
    }
}

impl Service {
    /// Publishes encoded messages atomically: to a queue, or by their subjects if `queue` is empty.
    ///
    /// # Errors
    /// Nothing was stored, unless the error is [`CommandError::Unknown`].
    pub async fn publish(
        &self,
        context: &Context,
        queue: String,
        mut messages: Vec<Bytes>,
        once: Option<&Idempotency>,
    ) -> Result<Transacted, CommandError> {
        let is_single = once.is_none() && !queue.is_empty() && messages.len() == 1;
        let Some(message) =
            messages.pop_if(|message| is_single && message.len() <= GATHERED_BYTES_MAX)
        else {
            return Box::pin(self.publish_batch(context, queue, messages, once)).await;
        };
        context.permit(Need::To(Permission::Publish, Subject::Queue(&queue)))?;
        let caller = context.principal().caller().unwrap_or_default();
        let key = (
            context.namespace().to_owned(),
            queue.clone(),
            caller.user,
            caller.revision,
        );
        let (reply, stored) = oneshot::channel();
        if context.served()?.lanes.add(&key, (message, reply))? {
            self.0
                .streams
                .spawn(self.clone().write_lane(context.clone(), key));
        }
        let positions = vec![stored.await.unwrap_or(Err(CommandError::Unknown))?];
        Ok(Transacted {
            published: vec![Placed {
                queue,
                positions,
                nth: 0,
            }],
            ..Transacted::default()
        })
    }

    async fn write_lane(self, context: Context, key: LaneKey) {
        while let Some(group) = context
            .served()
            .ok()
            .and_then(|served| served.lanes.take(&key))
        {
            // If the node stops during the write, the group's callers get an unknown outcome.
            self.0
                .stopping
                .run_until_cancelled(Box::pin(self.write_group(&context, &key.1, group)))
                .await;
        }
    }

    async fn write_group(&self, context: &Context, queue: &str, group: Vec<Waiting>) {
        let write = async |messages: Vec<Bytes>| {
            let done = self
                .publish_batch(context, queue.into(), messages, None)
                .await?;
            let runs = done
                .published
                .into_iter()
                .flat_map(|placed| placed.positions);
            Ok::<Vec<_>, CommandError>(runs.flat_map(one_by_one).collect())
        };
        let (messages, replies): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let results: Vec<Stored> = match write(messages.clone()).await {
            Ok(positions) => positions.into_iter().map(Ok).collect(),
            // One message may have caused the refusal, or only some messages may fit. Retry them
            // singly, so that each gets its own answer.
            Err(CommandError::Refused(_)) if messages.len() > 1 => {
                let alone = async |message| {
                    write(vec![message])
                        .await?
                        .pop()
                        .ok_or(CommandError::Unknown)
                };
                futures::future::join_all(messages.into_iter().map(alone)).await
            }
            Err(error) => vec![Err(error); messages.len()],
        };
        for (reply, result) in replies.into_iter().zip(results) {
            let _ = reply.send(result); // the caller may be gone
        }
    }

    async fn publish_batch(
        &self,
        context: &Context,
        queue: String,
        messages: Vec<Bytes>,
        once: Option<&Idempotency>,
    ) -> Result<Transacted, CommandError> {
        let since = Instant::now();
        let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
        let bytes = messages.iter().map(Bytes::len).sum();
        let transaction = Transaction {
            publish: vec![(queue, messages)],
            bytes,
            ..Transaction::default()
        };
        let done = self.transact_once(context, transaction, once).await;
        match &done {
            Ok(done) if done.duplicate => {}
            Ok(_) => self.0.meters.published(count, since.elapsed()),
            Err(CommandError::InTransit(_)) => self.0.meters.published(count, since.elapsed()),
            Err(error) => self.0.meters.refused(error.describe().reason),
        }
        done
    }
}

/// Splits a run into runs of one message.
pub fn one_by_one(run: PositionRun) -> impl Iterator<Item = PositionRun> {
    (0..run.count).map(move |count| PositionRun {
        first_position: PositionRun { count, ..run }.end(),
        count: 1,
        ..run
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(lanes: &Lanes, key: &LaneKey, bytes: usize) -> Result<bool, Overload> {
        lanes.add(key, (vec![0; bytes].into(), oneshot::channel().0))
    }

    #[test]
    fn publishes_arriving_while_all_writers_are_busy_are_batched() {
        let lanes = Lanes::default();
        let key = LaneKey::default();
        let started: Vec<_> = (0..40)
            .map(|_| add(&lanes, &key, GATHERED_BYTES_MAX).unwrap())
            .collect();
        assert_eq!(
            started.iter().filter(|started| **started).count(),
            WRITERS_MAX
        );
        let sizes: Vec<_> = (0..4)
            .map(|_| lanes.take(&key).map(|group| group.len()))
            .collect();
        assert_eq!(sizes, [Some(32), Some(8), None, None]);
        assert!(lanes.0.lock().lanes.is_empty());
    }

    #[test]
    fn publish_is_rejected_as_overload_when_too_many_are_waiting() {
        let lanes = Lanes::default();
        let key = LaneKey::default();
        (0..WAITING_MAX).for_each(|_| _ = add(&lanes, &key, 1).unwrap());
        assert_eq!(add(&lanes, &key, 1), Err(Overload::Waiting));
        assert_eq!(lanes.take(&key).unwrap().len(), TRANSACTION_MESSAGES_MAX);
        assert_eq!(add(&lanes, &key, 1), Ok(false));
    }
}
