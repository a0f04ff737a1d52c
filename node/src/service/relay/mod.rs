//! Relays messages and definitions between partitions, and holds responses back until they have
//! arrived.
//!
//! A shard's leader empties the outboxes of its partitions (`send`), and proposes what others send
//! to them (`take`). All progress is in the state, so a new leader simply sends again. `probe`
//! refuses a publish that partition 0 could not pass on. If it passes messages on, their source
//! keeps them until they have arrived (`onward`).

mod health;
mod hold;
mod join_order;
mod joins;
mod onward;
mod probe;
mod removals;
mod send;
mod silence;
mod take;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_machine::command::Cargo;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Span;
use quorate_simpoint::{Bug, planted};
use tokio::sync::{RwLock, Semaphore};
use tokio::time::Instant;

use super::access::Need;
use super::error::{CatalogueError, CommandError, QueryError};
use super::served::Served;
use super::{Context, Service};
use crate::shards::ShardId;
pub use take::Purpose;

/// How long a call waits for its messages to reach other partitions.
pub(super) const CALL_WAIT: Duration = Duration::from_secs(2);
/// The same wait for a batch in a producer stream. It is longer because ending the stream costs
/// more.
pub(super) const STREAM_WAIT: Duration = Duration::from_secs(5);
/// An outbox that has been blocked for this long gets a warning.
const WARN_AFTER: Duration = Duration::from_secs(1);
const WARNINGS_MAX: usize = 16;

/// What a shard's leader knows about its relays.
#[derive(Default)]
pub(super) struct Relays {
    /// Since when and why a target has accepted nothing, by outbox and target.
    blocked: Mutex<BTreeMap<(Bytes, u32), (Instant, String)>>,
    /// The blocked outboxes whose target is at a quota.
    at_quota: Mutex<BTreeSet<Bytes>>,
    /// Limits the relays in flight to each shard, so that a stalled one delays no other.
    turns: Mutex<BTreeMap<ShardId, Arc<Semaphore>>>,
    /// By outbox: partition 0 has taken the parcels below this number, and passes them on.
    taken: Mutex<BTreeMap<Bytes, u64>>,
    probed: probe::Cache,
    awaited: join_order::Awaited,
    /// The shards that failed to answer a question about a join.
    silent: silence::SilentShards,
    /// Incoming relays hold a read lock while they are proposed. A backup takes the write lock to
    /// pause them.
    pub(super) gate: RwLock<()>,
}

impl Served {
    /// Returns when these messages of this shard have reached their partitions.
    async fn arrived(&self, span: Span, patience: Duration) -> Result<(), CommandError> {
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

    /// Whether these messages wait in an outbox whose last relay was not taken.
    pub(super) fn is_blocked(&self, span: Span) -> Result<bool, CommandError> {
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

    /// The number of messages in all outboxes, and how long the oldest blocked outbox has made no
    /// progress.
    pub(super) fn transit_totals(&self) -> Result<(u64, Duration), ReadError> {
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
    /// Waits until a request's messages have arrived, so that nothing published after its response
    /// overtakes them.
    pub(super) async fn await_transit(
        &self,
        context: &Context,
        span: Option<Span>,
        patience: Duration,
    ) -> Result<(), CommandError> {
        match span.filter(|_| !planted(Bug::ConfirmedBeforeRelay)) {
            Some(span) => Box::pin(context.served()?.arrived(span, patience))
                .await
                .map_err(|e| context.to_client_error(e)),
            None => Ok(()),
        }
    }

    /// Waits until every partition has the changes of a queue so far.
    pub(super) async fn await_definitions(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<(), CommandError> {
        // The only possible refusal is that the namespace was deleted.
        let last = read::defining(
            &self.shard(context)?.state().read(),
            context.namespace(),
            queue,
        );
        self.await_transit(context, last.unwrap_or_default(), CALL_WAIT)
            .await
    }

    /// Refuses to create a queue while a partition still has a deleted one of that name. What was
    /// published there would be deleted with it.
    pub(super) async fn await_deletion(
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

    /// The number of a queue's messages that are in transit from the context's partition.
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

    /// Warnings about blocked outboxes of the context's partition that affect a queue. Messages
    /// that its steps and rules publish to other queues cannot be attributed to it, so a
    /// partitioned queue shows all outboxes.
    pub(super) fn transit_warnings(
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
