//! Queue management, and linearizable reads of queue contents and statistics.

use quorate_machine::command::{
    CreateQueue, DeleteQueue, Filter, Forward, Permission, Purge, QueueSettings, Reschedule,
    Settings, UpdateQueue,
};
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::read::{
    self, Peeked, ProducerInfo, QueueInfo, ReadError, Stat, State, Trace, Warning,
};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;
use quorate_machine::tables::Blocked;
use quorate_storage::state::StateReader;
use quorate_terms::partitions::bind;

use crate::access::{Need, Subject};
use crate::error::{CommandError, QueryError};
use crate::shards::Shard;
use crate::shards::proposal::UNSTAMPED_MS_MAX;
use crate::{Context, Service, checked_count, or_default};

const PEEK_DEFAULT: u32 = 20;

/// Selects the messages that a peek returns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peek {
    /// The queue.
    pub queue: String,
    /// The subscription; empty means `default`.
    pub subscription: String,
    /// The position to start from.
    pub from_position: u64,
    /// The maximum number of messages; 0 means 20.
    pub count: u32,
    /// Returns only messages in this state. `None` means any state except done.
    pub state: Option<State>,
}

/// The subscription settings in a request to create a queue or a subscription.
#[derive(Clone, Copy)]
pub(crate) struct DeliveryRules<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) filter: Option<&'a Filter>,
    pub(crate) forward: &'a Forward,
}

impl Service {
    /// Creates a queue. Returns the queue, and whether it is new.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_queue(
        &self,
        context: &Context,
        command: CreateQueue,
    ) -> Result<(QueueInfo, bool), CommandError> {
        self.create_partitioned_queue(context, command, 0).await
    }

    /// If `error` says that the queue or subscription already exists, adds which of its settings
    /// differ.
    pub(crate) fn with_differences(
        &self,
        context: &Context,
        error: CommandError,
        queue: &str,
        subscription: &str,
        own: Option<&QueueSettings>,
        delivery: DeliveryRules<'_>,
    ) -> CommandError {
        if let CommandError::Refused(Refusal::QueueExists(name) | Refusal::SubscriptionExists(name)) =
            &error
            && let Ok(shard) = self.shard(context)
            && let Ok(names) = read::differences(
                &shard.state().read(),
                &bind(context.namespace(), 0),
                (queue, subscription),
                own,
                (delivery.settings, delivery.filter, delivery.forward),
            )
            && !names.is_empty()
        {
            let is_queue = own.is_some();
            let name = name.clone();
            let settings = names.join(", ");
            return Refusal::SettingsDiffer {
                is_queue,
                name,
                settings,
            }
            .into();
        }
        error
    }

    /// The queues on which the caller has any permission, sorted by name, and whether there are
    /// more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn queues(
        &self,
        context: &Context,
        after: &str,
        limit: u32,
    ) -> Result<((Vec<QueueInfo>, bool), u64), QueryError> {
        let limit = checked_count("limit", limit, PAGE_MAX, PAGE_MAX)?;
        if context.permit(Need::Something).is_err() {
            // A caller without access gets the same answer whether or not the namespace exists.
            return self
                .query(context, [Need::Nothing], |_| Ok((Vec::new(), false)))
                .await;
        }
        let mut after = after.to_owned();
        let mut seen = Vec::new();
        let mut applied_index = 0;
        let shard = self.shard(context)?;
        loop {
            let lookup = |state: &StateReader<'_>| {
                let (found, more) = read::queues(state, context.namespace(), &after, limit)?;
                let found = found.into_iter().map(|queue| with_age(queue, state, shard));
                Ok((found.collect::<Result<Vec<_>, ReadError>>()?, more))
            };
            let ((found, more), index) = self.query(context, [Need::Nothing], lookup).await?;
            after = found.last().map_or(after, |last| last.name.clone());
            applied_index = index.max(applied_index);
            seen.extend(
                found
                    .into_iter()
                    .filter(|queue| context.permit(Need::Any(&queue.name)).is_ok()),
            );
            if !more || seen.len() >= limit as usize {
                let is_cut = seen.len() > limit as usize;
                seen.truncate(limit as usize);
                return Ok(((seen, more || is_cut), applied_index));
            }
        }
    }

    /// A queue, with the statistics of its `default` subscription.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn queue(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<(QueueInfo, u64), QueryError> {
        let namespace = context.namespace();
        let shard = self.shard(context)?;
        let lookup =
            |state: &StateReader<'_>| with_age(read::queue(state, namespace, name)?, state, shard);
        self.query(context, [Need::Any(name)], lookup).await
    }

    /// Returns two lists: warnings about a queue's forward rules and routes, and the queues that
    /// forward to this queue. The second list has only queues that the caller may see.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn check_queue(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<(Vec<String>, Vec<String>), QueryError> {
        let lookup = |state: &StateReader<'_>| {
            let namespace = context.namespace();
            Ok((
                read::warnings(state, namespace, name)?,
                read::forwarded_from(state, namespace, name)?,
            ))
        };
        let ((warnings, mut sources), _) = self.query(context, [Need::Any(name)], lookup).await?;
        sources.retain(|source| context.permit(Need::Any(source)).is_ok());
        let warnings = warnings
            .iter()
            .map(|warning| describe_warning(name, warning));
        Ok((
            warnings
                .chain(self.schema_warning(context, name)?)
                .chain(self.transit_warnings(context, name)?)
                .collect(),
            sources,
        ))
    }

    /// Deletes a queue and its messages.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_queue(&self, context: &Context, name: String) -> Result<(), CommandError> {
        let delete = self.propose(
            context,
            DeleteQueue {
                namespace: context.namespace().into(),
                name: name.clone(),
            },
        );
        self.with_schema_rule_checks(context, &name, QueueSettings::default(), delete)
            .await
    }

    /// Changes a queue's settings. Returns the new revision of the settings.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn update_queue(
        &self,
        context: &Context,
        command: UpdateQueue,
    ) -> Result<u64, CommandError> {
        let name = command.name.clone();
        let settings = command.queue;
        let namespace = context.namespace().into();
        let update = self.propose(
            context,
            UpdateQueue {
                namespace,
                ..command
            },
        );
        self.with_schema_rule_checks(context, &name, settings, update)
            .await
    }

    /// This leader's term, and its replicated time in milliseconds.
    ///
    /// # Errors
    /// This node does not lead the shard.
    pub fn leader_clock(&self, context: &Context) -> Result<(u64, u64), CommandError> {
        Ok(self.shard(context)?.leader_clock()?)
    }

    /// Like [`Self::leader_clock`], for a shard's id. Returns `None` if this node does not lead it.
    pub fn leader_clock_of(&self, shard: u32) -> Option<(u64, u64)> {
        self.served(shard)?.shard.leader_clock().ok()
    }

    /// Removes all of a queue's messages that are not leased.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn purge_queue(&self, context: &Context, name: String) -> Result<(), CommandError> {
        self.propose(
            context,
            Purge {
                namespace: context.namespace().into(),
                name,
            },
        )
        .await
    }

    /// Cancels a delayed message, or delays it until another time.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn reschedule(
        &self,
        context: &Context,
        command: Reschedule,
    ) -> Result<(), CommandError> {
        let command = Reschedule {
            namespace: context.namespace().into(),
            ..command
        };
        if command.id.starts_with(quorate_terms::joins::EVENT_PREFIX) {
            context.permit_command(&command.clone().into())?;
            Box::pin(self.check_no_step(context, &command.id, false)).await?;
        }
        self.propose(context, command).await
    }

    /// Messages of a subscription, and the position to continue from.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn peek(
        &self,
        context: &Context,
        peek: Peek,
    ) -> Result<((Vec<Peeked>, u64), u64), QueryError> {
        let count = checked_count("count", peek.count, PEEK_DEFAULT, PAGE_MAX)?;
        let subscription = or_default(peek.subscription);
        let namespace = context.namespace();
        let queue = &peek.queue;
        let need = Need::To(Permission::Peek, Subject::Queue(queue));
        self.query(context, [need], |state| {
            read::peek(
                state,
                namespace,
                queue,
                &subscription,
                peek.from_position,
                count,
                peek.state,
            )
        })
        .await
    }

    /// A message's history, starting at row `from` of the queue's trace.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn trace(
        &self,
        context: &Context,
        queue: &str,
        position: u64,
        from: u64,
    ) -> Result<(Trace, u64), QueryError> {
        let need = Need::To(Permission::Peek, Subject::Queue(queue));
        let lookup = |state: &StateReader<'_>| {
            read::trace(state, context.namespace(), queue, position, from)
        };
        self.query(context, [need], lookup).await
    }

    /// A subscription's statistics; an empty name means `default`.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn stat(
        &self,
        context: &Context,
        queue: &str,
        subscription: String,
    ) -> Result<(Stat, u64), QueryError> {
        let subscription = or_default(subscription);
        let shard = self.shard(context)?;
        self.query(context, [Need::Any(queue)], |state| {
            with_current_age(
                read::stat(state, context.namespace(), queue, &subscription)?,
                state,
                shard,
            )
        })
        .await
    }

    /// Producer sessions by name, and whether there are more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn producers(
        &self,
        context: &Context,
        after: &str,
        limit: u32,
    ) -> Result<((Vec<ProducerInfo>, bool), u64), QueryError> {
        let limit = checked_count("limit", limit, PAGE_MAX, PAGE_MAX)?;
        let need = Need::To(Permission::Manage, Subject::Some);
        self.query(context, [need], |state| {
            read::producers(state, context.namespace(), after, limit)
        })
        .await
    }
}

fn describe_warning(queue: &str, warning: &Warning) -> String {
    const STOPPED: &str = "the user who set it was deleted or lacks a permission; grant it again, or remove \
                           it and set it again";
    match warning {
        Warning::NoTarget(sub, to) => {
            format!(
                "{queue}/{sub} forwards to the queue {to}, which does not exist; copies wait for it"
            )
        }
        Warning::RuleStopped(sub, to) => {
            format!("the forward rule from {queue}/{sub} to {to} is stopped: {STOPPED}")
        }
        Warning::Cycle(sub, to) => format!(
            "forward rules lead from {queue}/{sub} through {to} back to {queue}. A message is not forwarded \
             to a queue that it came from, so it can be lost there; for delayed retries, use a backoff"
        ),
        Warning::Partitioning(sub, position) => format!(
            "the other partitions of {queue}/{sub} wait until the older messages are finished, first the one at \
             position {position}. `quorate queue update {queue} --release` gives up their order instead"
        ),
        Warning::RouteStopped(route) => {
            format!("the route {route} to {queue} is stopped: {STOPPED}")
        }
        Warning::BindingStopped(from) => format!(
            "a binding from the exchange {from:?} to {queue} is stopped: no user who declared it has the \
             permissions for it; bind it again as a user who has them, or restore an owner's grant"
        ),
        Warning::DeadLetterStopped(to) => format!(
            "the dead-letter exchange {to:?} of {queue} is stopped, so dead letters wait: no user who declared \
             it has the permissions for it; restore the grant, or declare the queue again as another user"
        ),
        Warning::CopiesBlocked(to, count, why) => {
            let why = match why {
                Blocked::NotPermitted => {
                    "the user who set this up was deleted or lacks a permission; restore the grant, or let \
                     another user declare the queue or binding again, or remove and set the rule"
                }
                Blocked::NoQueue => "it does not exist; create it",
                Blocked::Full | Blocked::Unspecified => {
                    "it or the namespace is full; consume from it, or raise the limit"
                }
                Blocked::Unsuitable => {
                    "it has a schema, or it retains the latest message per key and they have no key"
                }
                Blocked::Unroutable => {
                    "the exchange does not exist, no binding or queue matches, or the binding's owner lacks a \
                     permission; declare and bind it, or restore the grant"
                }
            };
            format!("{queue} has pending copies for the {to}: {count}. They are retried, but {why}")
        }
        Warning::CopiesDropped(count) => format!(
            "{queue} has dropped dead letters: {count}. They matched no binding and x-dead-letter-strategy is \
             not at-least-once, or they formed a cycle, or they were extra copies for a stopped binding that was \
             removed"
        ),
    }
}

fn with_age(
    mut queue: QueueInfo,
    state: &impl Read,
    shard: &Shard,
) -> Result<QueueInfo, ReadError> {
    queue.stat = queue
        .stat
        .map(|stat| with_current_age(stat, state, shard))
        .transpose()?;
    Ok(queue)
}

/// Adds the time since the last Raft entry to the ages in `stat`. The state's clock advances only
/// with entries, so the ages would otherwise stand still in an idle shard.
pub(crate) fn with_current_age(
    stat: Stat,
    state: &impl Read,
    shard: &Shard,
) -> Result<Stat, ReadError> {
    let unstamped_ms = shard.time.now_ms().saturating_sub(read::now_ms(state)?);
    Ok(stat.older_by(unstamped_ms.min(UNSTAMPED_MS_MAX)))
}
