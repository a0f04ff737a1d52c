//! Serves queues as logs of records with offsets, for the Kafka gateway.
//!
//! `ledger` stores the state of the gateway's coordinators, `brokers` finds the gateways of all
//! nodes, and `peers` connects them.

pub mod brokers;
mod ledger;
mod peers;

use futures::future::{BoxFuture, join_all};
use quorate_machine::command::{
    Append, CreateLog, CreateSub, DeleteSub, LogSettings, Mark, Permission, Settings, TrimLog,
    UpdateLog,
};
use quorate_machine::read::{self, AppenderInfo, LogInfo, ReadError, Records, Wanted};
use quorate_machine::reply::{Appended, Refusal};
use quorate_machine::versions::JOINS;
use quorate_storage::state::StateReader;
use quorate_terms::partitions::bind;

use super::access::credentials::Credentials;
use super::access::{Need, Subject};
use super::error::{AdmitError, CommandError, QueryError, Unavailable};
use super::{Context, Service, Target, extract_reply, validate_and_authorize};
use crate::budgets::send_budget::Permit;
use crate::error::describe::Describe as _;
use crate::shards::Throttle;
use crate::shards::proposal::Urgency;

pub use crate::shards::delivery::Watch;
pub use ledger::{LedgerPage, LedgerWrite};
pub use peers::{Gateway, GatewayError, GroupOffset, OpenTransaction};

impl Service {
    /// Admits a namespace request that any node can serve, even one without a replica of the
    /// namespace's shard.
    ///
    /// # Errors
    /// See [`AdmitError`].
    pub async fn admit_anywhere(
        &self,
        credentials: &Credentials,
        namespace: &str,
    ) -> Result<Context, AdmitError> {
        Ok(self
            .admit_for(credentials, Target::Node)
            .await?
            .in_namespace(namespace))
    }

    /// Derives a context for one partition of the request's namespace; `None` if that partition is
    /// in another shard.
    pub fn in_partition(&self, context: &Context, partition: u32) -> Option<Context> {
        let namespace = bind(context.namespace(), partition);
        (self.0.directory.catalogue().shard_of(&namespace) == context.shard())
            .then(|| context.in_namespace(&namespace))
    }

    /// Returns once this node has applied everything that the shard confirmed before the call.
    ///
    /// # Errors
    /// This node does not lead the shard.
    pub async fn catch_up(&self, context: &Context) -> Result<(), QueryError> {
        self.query(context, [Need::Nothing], |_| Ok(()))
            .await
            .map(drop)
    }

    /// Reads this node's applied state. Calling [`Self::catch_up`] first makes the read
    /// linearizable.
    pub(super) fn read_applied<T>(
        &self,
        context: &Context,
        lookup: impl FnOnce(&StateReader<'_>) -> Result<T, ReadError>,
    ) -> Result<T, QueryError> {
        let state = self.shard(context)?.state().read();
        if !context
            .principal()
            .is_current(&state)
            .map_err(ReadError::from)?
        {
            return Err(Unavailable::AccessChanged.into());
        }
        Ok(lookup(&state)?)
    }

    /// A queue, as far as this node has applied the log.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn log(&self, context: &Context, queue: &str) -> Result<LogInfo, QueryError> {
        context.permit(Need::Any(queue))?;
        self.read_applied(context, |state| {
            read::log(state, context.namespace(), queue)
        })
    }

    /// The approximate time of the most recent data loss in any of three shards: shard 0, the
    /// context's shard, and the shard of `partition`.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn loss_time_ms(
        &self,
        context: &Context,
        partition: u32,
    ) -> Result<Option<u64>, QueryError> {
        let directory = &self.0.directory;
        let own = self.read_applied(context, |state| Ok(read::numbers_from(state)?))?;
        let target = Target::Namespace(bind(context.namespace(), partition));
        let of_partition = directory.last_recovery(self.shard_for(&target));
        Ok(read::loss_time_ms(
            own.max(of_partition)
                .max(directory.catalogue().layout.numbers_from),
        ))
    }

    /// All queues that the caller may see, from this node's applied state.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn logs(&self, context: &Context) -> Result<Vec<LogInfo>, QueryError> {
        let mut all = Vec::new();
        let mut after = String::new();
        loop {
            let (page, has_more) = self.read_applied(context, |state| {
                read::logs(state, context.namespace(), &after)
            })?;
            after = page
                .last()
                .map(|last| last.name.clone())
                .unwrap_or_default();
            all.extend(
                page.into_iter()
                    .filter(|log| context.permit(Need::Any(&log.name)).is_ok()),
            );
            if !has_more {
                return Ok(all);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Records of a queue, from this node's applied state.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn records(
        &self,
        context: &Context,
        queue: &str,
        wanted: Wanted,
    ) -> Result<Records, QueryError> {
        let may = |permission| context.permit(Need::To(permission, Subject::Queue(queue)));
        may(Permission::Consume).or_else(|denied| may(Permission::Peek).map_err(|_| denied))?;
        let kafka_use = &context.served()?.order_hazards.kafka;
        kafka_use.record(context.namespace(), queue);
        self.read_applied(context, |state| {
            read::records(state, context.namespace(), queue, wanted)
        })
    }

    /// An offset before which all messages have event times earlier than `time_ms`; see
    /// [`read::offset_at`].
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn offset_at(
        &self,
        context: &Context,
        queue: &str,
        time_ms: u64,
    ) -> Result<u64, QueryError> {
        context.permit(Need::Any(queue))?;
        self.read_applied(context, |state| {
            read::offset_at(state, context.namespace(), queue, time_ms)
        })
    }

    /// All Kafka producers of a partition. Returns `None` if there are more than `count_max`.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn appenders(
        &self,
        context: &Context,
        queue: &str,
        count_max: usize,
    ) -> Result<Option<Vec<AppenderInfo>>, QueryError> {
        context.permit(Need::Any(queue))?;
        let mut all = Vec::<AppenderInfo>::new();
        while all.len() <= count_max {
            let after = all.last().map(|last| (last.producer, last.owner));
            let page = self.read_applied(context, |state| {
                read::appenders(state, context.namespace(), queue, after)
            })?;
            if page.is_empty() {
                return Ok(Some(all));
            }
            all.extend(page);
            tokio::task::yield_now().await;
        }
        Ok(None)
    }

    /// How many messages of a subscription are ready.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn ready(
        &self,
        context: &Context,
        queue: &str,
        subscription: &str,
    ) -> Result<u64, QueryError> {
        context.permit(Need::To(Permission::Consume, Subject::Queue(queue)))?;
        self.read_applied(context, |state| {
            Ok(read::stat(state, context.namespace(), queue, subscription)?.ready)
        })
    }

    /// Watches a queue for changes; `None` if the namespace already has too many watchers.
    pub fn watch_log(&self, context: &Context, log: &LogInfo) -> Option<Watch> {
        self.shard(context)
            .ok()?
            .hub
            .watch_queue(context.owner(), log.queue)
    }

    /// The size of a partition as Kafka would measure it; see [`read::log_bytes`].
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn log_bytes(&self, context: &Context, queue: &str) -> Result<u64, QueryError> {
        context.permit(Need::Any(queue))?;
        self.read_applied(context, |state| {
            read::log_bytes(state, context.namespace(), queue)
        })
    }

    /// A subscription's settings and its identity. The identity is two numbers that distinguish it
    /// from other subscriptions with the same name. See [`read::sub_identity`].
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn sub_identity(
        &self,
        context: &Context,
        queue: &str,
        name: &str,
    ) -> Result<(Settings, [u64; 2]), QueryError> {
        context.permit(Need::Any(queue))?;
        self.read_applied(context, |state| {
            read::sub_identity(state, context.namespace(), queue, name)
        })
    }

    /// Returns when the context's credentials may no longer be valid.
    pub async fn await_access_change(&self, context: &Context) {
        // A data node gets its users from the catalogue, so it watches the catalogue for changes.
        let mut catalogue = self.0.directory.subscribe();
        tokio::select! {
            biased;
            _ = self.access_changed(context) => {}
            _ = catalogue.changed(), if context.served().is_err() => {}
        }
    }

    /// Builds a response with `make`, which returns the response and its size. If the owner's share
    /// of the send budget is exhausted, this waits for capacity and calls `make` again.
    pub async fn within_send_budget<T>(
        &self,
        owner: &str,
        mut make: impl FnMut() -> (T, usize),
    ) -> (T, Option<Permit>) {
        let Ok(made) = self
            .send_budget()
            .build_response(owner, || Ok::<_, std::convert::Infallible>(make()))
            .await;
        made
    }

    /// Submits a batch, and returns a future for its result. The caller has to
    /// [charge](Self::charge_publish) the rate limit.
    ///
    /// # Errors
    /// Nothing was stored, unless the future's error is [`CommandError::Unknown`].
    pub async fn append(
        &self,
        context: &Context,
        mut batch: Append,
        has_amqp_properties: bool,
    ) -> Result<BoxFuture<'static, Result<Appended, CommandError>>, CommandError> {
        if has_amqp_properties {
            let mut each = Vec::from_iter(
                batch
                    .lengths
                    .iter()
                    .map(|it| batch.messages.split_to(*it as usize)),
            );
            context
                .principal()
                .remove_false_user_ids(context.namespace(), &mut each);
            (batch.lengths, batch.messages) = quorate_machine::command::Publish::pack(&each);
        }
        let served = context.served()?;
        let kafka_use = &served.order_hazards.kafka;
        kafka_use.record(context.namespace(), &batch.queue);
        let count = batch.lengths.len() as u64;
        batch.sent_bytes = batch
            .sent_bytes
            .filter(|_| served.shard.replica.written_version() >= JOINS);
        // Do not reject a batch with sequence numbers for a schema violation yet. It may be the
        // retry of a batch that is already stored, and only the state machine can tell.
        let violation;
        (batch.rule, violation) = match self.validate_append(context, &batch).await {
            Err(error @ CommandError::Refused(_)) if batch.sequence.is_some() => (0, Some(error)),
            rule => (rule?, None),
        };
        let command = validate_and_authorize(
            context,
            Append {
                namespace: context.namespace().into(),
                ..batch
            }
            .into(),
        )?;
        let shard = served.shard.clone();
        let bytes = command.bytes();
        self.check_disk_space(&shard)?;
        let permit = served
            .admit(
                context.owner(),
                context.namespace(),
                bytes,
                Throttle::WAIT_MAX,
            )
            .await?;
        let pending = shard
            .take(context.namespace(), command, Urgency::AtOnce, permit)
            .await?;
        let meters = self.meters();
        let since = tokio::time::Instant::now();
        Ok(Box::pin(async move {
            let done = match (
                extract_reply::<Append>(&shard, pending.answer().await),
                violation,
            ) {
                (Err(CommandError::Unavailable(Unavailable::RuleChanged)), Some(why)) => Err(why),
                (done, _) => done,
            };
            match &done {
                Ok(Appended::Stored { .. }) => meters.published(count as u32, since.elapsed()),
                Ok(_) => {}
                Err(error) => meters.refused(error.describe().reason),
            }
            done
        }))
    }

    /// Writes markers that begin, commit or abort Kafka transactions in partitions of one shard.
    ///
    /// # Errors
    /// The first failure. A commit or abort marker for a deleted queue counts as written.
    pub async fn mark(&self, context: &Context, marks: Vec<Mark>) -> Result<(), CommandError> {
        let served = context.served()?;
        let mut pending = Vec::new();
        for mark in marks {
            let _open = served.relays.gate.read().await;
            let begins = mark.marker() == quorate_machine::command::Marker::Begin;
            let taken = self.submit(context, mark).await?;
            pending.push(async move {
                match extract_reply::<Mark>(&served.shard, taken.answer().await) {
                    Err(CommandError::Refused(
                        Refusal::UnknownQueue(_) | Refusal::Invalid { .. },
                    )) if !begins => Ok(()),
                    done => done,
                }
            });
        }
        join_all(pending).await.into_iter().collect()
    }

    /// Creates a log queue.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_log(
        &self,
        context: &Context,
        (name, partitions): (&str, u32),
        settings: LogSettings,
    ) -> Result<(), CommandError> {
        context.permit(Need::To(Permission::Manage, Subject::Queue(name)))?;
        self.check_disk_space_for_queue(context, name)?;
        self.await_deletion(context, name).await?;
        if self.partition_shards(context).await?.len() < partitions as usize {
            return Err(Refusal::TooFewPartitions(partitions).into());
        }
        let namespace = context.namespace().into();
        let name = name.into();
        self.propose(
            context,
            CreateLog {
                namespace,
                name,
                partitions,
                settings,
            },
        )
        .await
    }

    /// Waits until a change to a queue reaches all its partitions, or until the deadline. `done` is
    /// the change's result, and is returned at once unless it is `InTransit`.
    ///
    /// # Errors
    /// The change's own error, or [`CommandError::InTransit`] after the deadline.
    pub async fn await_partitions(
        &self,
        context: &Context,
        (queue, deadline): (&str, tokio::time::Instant),
        mut done: Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        while matches!(done, Err(CommandError::InTransit(_)))
            && tokio::time::Instant::now() < deadline
        {
            // Pause between attempts. `await_definitions` fails at once while the relay to a
            // partition is blocked.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            done = self.await_definitions(context, queue).await;
        }
        done
    }

    /// The shard of each partition of the context's namespace.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn partition_shards(&self, context: &Context) -> Result<Vec<u32>, QueryError> {
        let lookup = |state: &StateReader<'_>| read::partition_shards(state, context.namespace());
        Ok(super::partitions::without_gaps(
            context.shard(),
            self.query(context, [Need::Something], lookup).await?.0,
        ))
    }

    /// Replaces a log queue's settings if its revision still equals `log.revision`.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn update_log(
        &self,
        context: &Context,
        log: LogInfo,
        settings: LogSettings,
    ) -> Result<(), CommandError> {
        let LogInfo { name, revision, .. } = log;
        self.propose(
            context,
            UpdateLog {
                namespace: context.namespace().into(),
                name,
                settings,
                revision,
            },
        )
        .await
    }

    /// Deletes the records below `offset`, or all records if it is `None`. Returns the log's new
    /// first offset.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn trim_log(
        &self,
        context: &Context,
        queue: &str,
        offset: Option<u64>,
    ) -> Result<u64, CommandError> {
        self.propose(
            context,
            TrimLog {
                namespace: context.namespace().into(),
                queue: queue.into(),
                offset,
            },
        )
        .await
    }

    /// Creates the subscription of a share group. This needs only the `consume` permission. Returns
    /// whether the subscription is new.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn share_log(
        &self,
        context: &Context,
        create: CreateSub,
    ) -> Result<bool, CommandError> {
        context.permit(Need::To(Permission::Consume, Subject::Queue(&create.queue)))?;
        let is_share_group = self.shard(context)?.replica.written_version() >= JOINS;
        let create = CreateSub {
            namespace: context.namespace().into(),
            is_share_group,
            ..create
        };
        match self.propose(&context.preauthorized(true), create).await {
            Err(CommandError::Refused(Refusal::SubscriptionExists(_))) => Ok(false),
            // The subscription exists in this partition, and reaches the other partitions later.
            Err(CommandError::InTransit(_)) => Ok(true),
            done => done.map(|sub| sub.created),
        }
    }

    /// Deletes a share group's subscription, if it exists.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn unshare_log(
        &self,
        context: &Context,
        queue: &str,
        name: &str,
    ) -> Result<(), CommandError> {
        context.permit(Need::To(Permission::Consume, Subject::Queue(queue)))?;
        let delete = DeleteSub {
            namespace: context.namespace().into(),
            queue: queue.into(),
            name: name.into(),
        };
        match self.propose(&context.preauthorized(true), delete).await {
            Err(CommandError::Refused(
                Refusal::UnknownQueue(_) | Refusal::UnknownSubscription(_),
            )) => Ok(()),
            done => done,
        }
    }
}
