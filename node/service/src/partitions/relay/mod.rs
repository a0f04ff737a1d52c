//! Relays messages and definitions between partitions, and delays a request's response until its
//! messages have arrived.
//!
//! * `send`: a shard's leader empties the outboxes of its partitions.
//! * `take`: the target's leader proposes the relays that it receives.
//! * `probe`: refuses a publish that partition 0 could not pass on.
//! * `onward`: while partition 0 passes messages on, their source keeps them until they arrive.
//!
//! All progress is in the replicated state, so a new leader simply sends again.

mod detour;
mod health;
mod hold;
mod join_order;
mod joins;
mod onward;
mod overtake;
pub(crate) mod probe;
mod removals;
mod rules;
mod send;
mod take;

use std::time::Duration;

use quorate_machine::command::Cargo;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Span;
use quorate_simpoint::{Bug, planted};
use tokio::time::Instant;

use crate::access::Need;
use crate::error::{CatalogueError, CommandError, QueryError};
use crate::served::Served;
use crate::{Context, Service};
pub use take::Purpose;

/// How long a call waits for its messages to reach other partitions.
pub(crate) const CALL_WAIT: Duration = Duration::from_secs(2);
/// How long a batch in a producer stream waits for its messages to reach other partitions. It is
/// longer than [`CALL_WAIT`], because a timeout ends the whole stream.
pub(crate) const STREAM_WAIT: Duration = Duration::from_secs(5);
/// An outbox to another partition is reported in a warning once it has been blocked for this long.
const WARN_AFTER: Duration = Duration::from_secs(1);
const WARNINGS_MAX: usize = 16;

impl Served {
    /// Waits up to `patience` for this shard's relayed messages with sequence numbers in `span` to
    /// reach their partitions.
    async fn await_relayed(&self, span: Span, patience: Duration) -> Result<(), CommandError> {
        let mut changes = self.shard.hub.transit_changes();
        let deadline = Instant::now() + patience;
        loop {
            let Some(outbox) = read::in_transit(&self.shard.state().read(), span)? else {
                return Ok(());
            };
            if !matches!(
                tokio::time::timeout_at(deadline, changes.changed()).await,
                Ok(Ok(()))
            ) {
                let blocked = self.relays.blocked.lock();
                let why = match blocked
                    .range((outbox.clone(), 0)..=(outbox, u32::MAX))
                    .next()
                {
                    Some(((_, target), (_, why))) => {
                        format!("partition {target} has not taken it yet: {why}")
                    }
                    None => "another partition has not taken it yet".into(),
                };
                return Err(CommandError::InTransit(why));
            }
        }
    }

    /// Whether the messages with relay sequence numbers in `span` are blocked. They are if the
    /// target partition did not accept the last relay from their outbox.
    pub(crate) fn is_blocked(&self, span: Span) -> Result<bool, CommandError> {
        let Some(outbox) = read::in_transit(&self.shard.state().read(), span)? else {
            return Ok(false);
        };
        Ok(self
            .relays
            .blocked
            .lock()
            .range((outbox.clone(), 0)..=(outbox, u32::MAX))
            .next()
            .is_some())
    }

    /// The number of messages waiting to be relayed to other partitions, and how long the oldest
    /// blocked outbox has made no progress.
    pub(crate) fn transit_totals(&self) -> Result<(u64, Duration), ReadError> {
        let all = read::outboxes(&self.shard.state().read(), None)?;
        let blocked = self
            .relays
            .blocked
            .lock()
            .values()
            .map(|(since, _)| since.elapsed())
            .max();
        Ok((
            all.iter().map(|outbox| outbox.messages).sum(),
            blocked.unwrap_or_default(),
        ))
    }
}

impl Service {
    /// Waits until a request's messages have been relayed to their partitions. A message that is
    /// published after the response then cannot overtake them.
    pub(crate) async fn await_transit(
        &self,
        context: &Context,
        span: Option<Span>,
        patience: Duration,
    ) -> Result<(), CommandError> {
        match span.filter(|_| !planted(Bug::ConfirmedBeforeRelay)) {
            Some(span) => {
                let served = context.served()?;
                let moved = served.shard.await_departure(context.namespace());
                // If a shard split moves the namespace away, the outcome is unknown. The split
                // deletes the namespace's outboxes in this shard, whether or not their messages
                // have arrived.
                let arrived = tokio::select! {
                    biased;
                    () = Box::pin(moved) => Err(CommandError::Unknown),
                    arrived = Box::pin(served.await_relayed(span, patience)) => arrived,
                };
                arrived.map_err(|e| context.to_client_error(e))
            }
            None => Ok(()),
        }
    }

    /// Waits until all changes to a queue's definition so far have reached every partition.
    pub(crate) async fn await_definitions(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<(), CommandError> {
        // If the lookup is refused, the namespace was deleted, and there is nothing to wait for.
        let last = read::defining(
            &self.shard(context)?.state().read(),
            context.namespace(),
            queue,
        );
        self.await_transit(context, last.unwrap_or_default(), CALL_WAIT)
            .await
    }

    /// Waits until the deletion of an earlier queue with this name has reached every partition, and
    /// fails on timeout. Call it before creating a queue. Otherwise messages for the new queue
    /// could be deleted with the old one.
    pub(crate) async fn await_deletion(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<(), CommandError> {
        if read::partitions(
            &self.shard(context)?.state().read(),
            context.namespace(),
            queue,
        )
        .is_ok()
        {
            return Ok(());
        }
        let busy = |_| {
            CatalogueError::Busy(format!(
                "the deletion of {queue:?} has not reached all its partitions yet"
            ))
        };
        Ok(self.await_definitions(context, queue).await.map_err(busy)?)
    }

    /// The number of a queue's messages that wait to be relayed from the request's partition to
    /// another.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn in_transit(&self, context: &Context, queue: &str) -> Result<u64, QueryError> {
        context.permit(Need::Any(queue))?;
        let all = read::outboxes(
            &self.shard(context)?.state().read(),
            Some(context.namespace()),
        )?;
        Ok(all
            .iter()
            .filter(|outbox| outbox.queue == queue)
            .map(|outbox| outbox.messages)
            .sum())
    }

    /// Warnings about blocked relays from the request's partition that affect `queue`. For a
    /// partitioned queue, all blocked relays are reported. Its handlers and forward rules may
    /// publish to any queue, and their messages do not record where they came from.
    pub(crate) fn transit_warnings(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<Vec<String>, QueryError> {
        let served = context.served()?;
        let namespace = context.namespace();
        let (partitions, all) = {
            let state = served.shard.state().read();
            (
                read::partitions(&state, namespace, queue)?,
                read::outboxes(&state, Some(namespace))?,
            )
        };
        let blocked = served.relays.blocked.lock();
        let mut found = Vec::new();
        for outbox in all
            .into_iter()
            .filter(|outbox| partitions > 0 || outbox.queue == queue)
        {
            let source = outbox.source;
            let count = outbox.messages;
            let what = match outbox.queue.as_str() {
                _ if outbox.cargo == Cargo::Definitions => "changes of queues".into(),
                _ if outbox.cargo == Cargo::Joins => "steps of fan-ins and events".into(),
                _ if outbox.cargo == Cargo::Outcomes => "results of workflow steps".into(),
                "" => "messages by subject".into(),
                name if context.permit(Need::Any(name)).is_ok() => format!("messages for {name}"),
                _ => continue,
            };
            let targets = blocked.range((outbox.key.clone(), 0)..=(outbox.key, u32::MAX));
            for ((_, target), (_, why)) in
                targets.filter(|(_, (since, _))| since.elapsed() >= WARN_AFTER)
            {
                found.push(format!(
                    "partition {source} has {what} in transit to partition {target}: {count}. They are retried, \
                     but {why}"
                ));
            }
        }
        found.truncate(WARNINGS_MAX);
        Ok(found)
    }
}
