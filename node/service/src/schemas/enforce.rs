//! Finds the rules of the queues that a request publishes to, and validates its bodies. The command
//! then names the rules, and the state machine refuses it if one has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::command::{
    Append, ExchangeRoute, Parcel, Permission, QueueSettings, Relay, Tolerance, Validated,
};
use quorate_machine::read::{self, QueueRule, ReadError};
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::split;
use quorate_terms::routing::EXCHANGES;

use super::validators::{Body, Report};
use crate::access::{Need, Subject};
use crate::error::CommandError;
use crate::messages::transactions::Transaction;
use crate::partitions::relay::probe::{CACHE_TTL, Routes, decode, fail_unless_committed};
use crate::served::Served;
use crate::{Context, Service};

/// The fields of a message that validation reads.
#[derive(prost::Message)]
struct Payload {
    #[prost(bytes = "bytes", tag = "5")]
    body: Bytes,
    /// See [`quorate_machine::message::RecordFields::has_null_body`].
    #[prost(bool, tag = "102")]
    is_null: bool,
}

impl Payload {
    fn of(encoded: &Bytes) -> Self {
        prost::Message::decode(encoded.clone()).unwrap_or_default()
    }
}

/// What a transaction's command says about its validation.
#[derive(Default)]
pub(crate) struct Verdict {
    pub validated: Vec<Validated>,
    pub invalid: Vec<u32>,
}

/// A transaction's bodies for one queue.
#[derive(Default)]
struct Target {
    /// Those that refuse the transaction if they are invalid.
    strict: Vec<Body>,
    /// Those that are rejected singly.
    tolerated: Vec<Body>,
    routed: Vec<u32>,
}

impl Service {
    /// Validates the messages of a producer's batch, except for the first `stored`. Returns the
    /// queue's rule.
    pub(crate) async fn validate_batch(
        &self,
        context: &Context,
        queue: &str,
        messages: &[Bytes],
        stored: usize,
    ) -> Result<u32, CommandError> {
        let Some(rule) = local_rule(context.served()?, context.namespace(), queue)? else {
            return Ok(0);
        };
        let bodies = (0..).zip(messages).skip(stored);
        let bodies = bodies.map(|(index, encoded)| (index, Payload::of(encoded).body));
        Box::pin(self.validate_for(context, &rule, bodies.collect())).await
    }

    /// Like [`Self::validate_batch`], for Kafka's records. Tombstones pass.
    pub(crate) async fn validate_append(
        &self,
        context: &Context,
        batch: &Append,
    ) -> Result<u32, CommandError> {
        let Some(rule) = local_rule(context.served()?, context.namespace(), &batch.queue)? else {
            return Ok(0);
        };
        let records = payloads(&batch.lengths, &batch.messages);
        let values = records.filter(|(_, it)| !(it.is_null && it.body.is_empty()));
        let bodies = values.map(|(index, it)| (index, it.body)).collect();
        Box::pin(self.validate_for(context, &rule, bodies)).await
    }

    async fn validate_for(
        &self,
        context: &Context,
        rule: &QueueRule,
        bodies: Vec<Body>,
    ) -> Result<u32, CommandError> {
        context.permit(Need::To(Permission::Publish, Subject::Queue(&rule.queue)))?;
        self.require_valid(context.served()?, context.namespace(), rule, bodies)
            .await?;
        Ok(rule.rule)
    }

    async fn require_valid(
        &self,
        served: &Arc<Served>,
        namespace: &str,
        rule: &QueueRule,
        bodies: Vec<Body>,
    ) -> Result<(), CommandError> {
        let invalid = self.validate_bodies(served, namespace, rule, bodies, Report::First);
        match invalid.await?.pop() {
            Some(first) => Err(first.into_refusal(&rule.queue).into()),
            None => Ok(()),
        }
    }

    /// Validates a transaction's messages. `routes` has what partition 0 has said about them.
    pub(crate) async fn validate_transaction(
        &self,
        context: &Context,
        all: &Transaction,
        routes: &Routes,
    ) -> Result<Verdict, CommandError> {
        let served = context.served()?;
        let publishes = !all.publish.is_empty() || !all.joins.is_empty();
        if !publishes || routes.rules.is_empty() && !has_rules(served, context.namespace())? {
            return Ok(Verdict::default());
        }
        context.permit_command(&all.permission_outline(context.namespace()).into())?;
        match Box::pin(self.validate_targets(context, all, routes)).await {
            // A retry of a committed transaction gets its receipt, even under a stricter rule.
            Err(error) if all.producer != 0 => {
                Box::pin(fail_unless_committed(&served.shard, all, error)).await?;
                Ok(Verdict::default())
            }
            verdict => verdict,
        }
    }

    async fn validate_targets(
        &self,
        context: &Context,
        all: &Transaction,
        routes: &Routes,
    ) -> Result<Verdict, CommandError> {
        let served = context.served()?;
        let namespace = context.namespace();
        let mut validated = Vec::new();
        let mut invalid = BTreeSet::new();
        for (queue, mut target) in find_targets(served, namespace, all, routes) {
            let remote = || routes.rules.iter().find(|it| it.queue == queue).cloned();
            let Some(rule) = local_rule(served, namespace, &queue)?.or_else(remote) else {
                continue;
            };
            target.strict.sort_by_key(|(index, _)| *index);
            self.require_valid(served, namespace, &rule, target.strict)
                .await?;
            let found =
                self.validate_bodies(served, namespace, &rule, target.tolerated, Report::All);
            invalid.extend(found.await?.into_iter().map(|it| it.index));
            target.routed.sort_unstable();
            validated.push(Validated {
                queue,
                rule: rule.rule,
                routed: target.routed,
            });
        }
        let invalid = invalid.into_iter().collect();
        Ok(Verdict { validated, invalid })
    }

    /// Removes a relay's parcels from the first invalid one on, and returns its refusal. Their
    /// source could not ask for the rule.
    pub(crate) async fn hold_back_invalid(
        &self,
        served: &Arc<Served>,
        relay: &mut Relay,
    ) -> Result<Option<Refusal>, CommandError> {
        let Some(rule) = local_rule(served, &relay.namespace, &relay.queue)? else {
            return Ok(None);
        };
        // These may have been accepted before the rule was set, like the queue's stored messages.
        let recent = served
            .relays
            .rule_set
            .used_within(&relay.namespace, 2 * CACHE_TTL);
        if recent.contains(&relay.queue) {
            return Ok(None);
        }
        for (
            at,
            Parcel {
                lengths, messages, ..
            },
        ) in relay.parcels.iter().enumerate()
        {
            let bodies = payloads(lengths, messages).map(|(index, it)| (index, it.body));
            let checked = self.require_valid(served, &relay.namespace, &rule, bodies.collect());
            match Box::pin(checked).await {
                Err(CommandError::Refused(refusal)) => {
                    relay.parcels.truncate(at);
                    return Ok(Some(refusal));
                }
                checked => checked?,
            }
        }
        Ok(None)
    }

    /// Runs a command that gives a queue these settings. A new rule applies in all partitions when
    /// this returns.
    pub(crate) async fn with_rule<T>(
        &self,
        context: &Context,
        queue: &str,
        settings: QueueSettings,
        command: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        if settings.schema_id.is_none() && settings.schema_prefix.is_none() {
            return command.await;
        }
        context.permit(Need::To(Permission::Manage, Subject::Queue(queue)))?;
        self.check_schema_id(context, &settings).await?;
        let served = context.served()?;
        let namespace = context.namespace();
        if local_rule(served, namespace, queue)?.map_or(0, |it| it.rule) != settings.rule() {
            served.relays.rule_set.record(namespace, queue);
        }
        let done = command.await;
        Box::pin(self.report_new_rule(&served.shard, namespace)).await;
        done
    }

    /// Refuses settings whose schema is not registered, because the queue would accept nothing.
    async fn check_schema_id(
        &self,
        context: &Context,
        settings: &QueueSettings,
    ) -> Result<(), CommandError> {
        let Ok(id @ 1..) = u32::try_from(settings.schema_id()) else {
            return Ok(());
        };
        let found = Box::pin(self.fetch_schema(context.namespace(), id, None)).await?;
        found.map(drop).ok_or_else(|| {
            let field = "schema_id";
            let problem = format!("no schema has the id {id}").into();
            Refusal::Invalid { field, problem }.into()
        })
    }
}

/// Groups a transaction's bodies by their queues. A join's index follows those of the messages.
fn find_targets(
    served: &Served,
    namespace: &str,
    all: &Transaction,
    routes: &Routes,
) -> BTreeMap<String, Target> {
    let state = served.shard.state().read();
    let is_first = matches!(split(namespace).1, None | Some(0));
    let mut targets = BTreeMap::<String, Target>::new();
    let mut for_exchanges = Vec::new();
    let batches = all.publish.iter();
    let messages = batches.flat_map(|(queue, all)| all.iter().map(move |one| (queue, one)));
    let joins = all.joins.iter().filter(|it| !it.queue.is_empty());
    let messages = messages.chain(joins.map(|it| (&it.queue, &it.message)));
    for (index, (queue, encoded)) in (0..).zip(messages) {
        if queue == EXCHANGES {
            for_exchanges.push((index, decode(encoded)));
        } else if !queue.is_empty() {
            let body = (index, Payload::of(encoded).body);
            targets.entry(queue.clone()).or_default().strict.push(body);
        } else {
            let message = decode(encoded);
            let known = routes
                .subjects
                .iter()
                .find(|it| it.subject == message.subject);
            // The state machine reports what cannot be routed.
            let queues = known.map_or_else(
                || read::routed_to(&state, namespace, &message.subject).unwrap_or_default(),
                |route| route.queues.clone(),
            );
            for queue in queues {
                let target = targets.entry(queue).or_default();
                target.strict.push((index, message.body.clone()));
                target.routed.push(index);
            }
        }
    }
    let (indexes, messages): (Vec<u32>, Vec<_>) = for_exchanges.into_iter().unzip();
    let reached = match is_first && !messages.is_empty() {
        true => read::reached_queues(&state, namespace, &messages).unwrap_or_default(),
        false => routes.exchanges.clone(),
    };
    let tolerates = is_first && all.tolerance == i32::from(Tolerance::Rejected);
    for ExchangeRoute { queue, numbers, .. } in reached {
        let target = targets.entry(queue).or_default();
        for at in numbers.into_iter().map(|at| at as usize) {
            let body = (indexes[at], messages[at].body.clone());
            target.routed.push(body.0);
            match tolerates {
                true => target.tolerated.push(body),
                false => target.strict.push(body),
            }
        }
    }
    targets
}

/// The messages of a packed batch, with their indexes.
fn payloads(lengths: &[u32], packed: &Bytes) -> impl Iterator<Item = (u32, Payload)> {
    let mut rest = packed.clone();
    let each = lengths.iter().map(move |length| {
        let encoded = rest.split_to(rest.len().min(*length as usize));
        Payload::of(&encoded)
    });
    (0..).zip(each)
}

fn has_rules(served: &Served, namespace: &str) -> Result<bool, CommandError> {
    unless_refused(read::has_rules(&served.shard.state().read(), namespace))
}

fn local_rule(
    served: &Served,
    namespace: &str,
    queue: &str,
) -> Result<Option<QueueRule>, CommandError> {
    unless_refused(read::rule(&served.shard.state().read(), namespace, queue))
}

/// Leaves it to the state machine to report a missing namespace.
fn unless_refused<T: Default>(found: Result<T, ReadError>) -> Result<T, CommandError> {
    match found {
        Ok(found) => Ok(found),
        Err(ReadError::Refused(_)) => Ok(T::default()),
        Err(ReadError::Store(error)) => Err(error.into()),
    }
}
