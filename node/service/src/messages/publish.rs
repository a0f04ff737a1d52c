//! Publishes without a producer session. Concurrent single messages for one queue share a command.
//!
//! There is no linger: messages gather only while earlier commands for their queue are in flight.

use bytes::Bytes;
use quorate_machine::command::Permission;
use quorate_machine::reply::{Placed, PositionRun, Transacted};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::idempotency::Idempotency;
use super::transactions::Transaction;
use crate::access::{Need, Subject};
use crate::error::CommandError;
use crate::error::describe::Describe as _;
use crate::served::lanes::{GATHERED_BYTES_MAX, LaneKey, Stored, Waiting};
use crate::{Context, Service};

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
                .background
                .spawn(self.clone().publish_gathered(context.clone(), key));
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

    async fn publish_gathered(self, context: Context, key: LaneKey) {
        while let Some(group) = context
            .served()
            .ok()
            .and_then(|served| served.lanes.take(&key))
        {
            // If the node stops during the write, the publishers of these messages get an unknown
            // outcome.
            self.0
                .stopping
                .run_until_cancelled(Box::pin(self.publish_group(&context, &key.1, group)))
                .await;
        }
    }

    async fn publish_group(&self, context: &Context, queue: &str, group: Vec<Waiting>) {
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

/// Splits a range of consecutive positions into ranges of one message each.
pub fn one_by_one(run: PositionRun) -> impl Iterator<Item = PositionRun> {
    (0..run.count).map(move |count| PositionRun {
        first_position: PositionRun { count, ..run }.end(),
        count: 1,
        ..run
    })
}
