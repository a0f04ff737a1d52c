//! Validates a request's message bodies against the schema rules of its target queues. The command
//! then names the rules that were used, and the state machine refuses it if one has changed.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::command::{
    Append, ExchangeRoute, PREFIX_RULE, Permission, Tolerance, Validated,
};
use quorate_machine::message::RecordFields;
use quorate_machine::read::{self, QueueRule, ReadError};
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::split;
use quorate_terms::routing::EXCHANGES;

use super::validation::{Body, Report, Validation};
use crate::access::{Need, Subject};
use crate::error::CommandError;
use crate::error::reason::Reason;
use crate::messages::transactions::Transaction;
use crate::partitions::relay::probe::{Routes, decode, fail_unless_committed};
use crate::served::Served;
use crate::{Context, Service};

/// A message of which only the body is decoded. A malformed field elsewhere in the message thus
/// cannot hide the body from validation.
#[derive(prost::Message)]
struct Payload {
    #[prost(bytes = "bytes", tag = "5")]
    body: Bytes,
}

fn body_of(encoded: &Bytes) -> Bytes {
    let payload: Payload = prost::Message::decode(encoded.clone()).unwrap_or_default();
    payload.body
}

/// The message bodies that a transaction publishes to one queue.
#[derive(Default)]
struct Target {
    /// The bodies that fail the whole transaction if they are invalid.
    strict: Vec<Body>,
    /// The bodies that are rejected individually if they are invalid.
    tolerated: Vec<Body>,
    routed: Vec<u32>,
}

impl Service {
    /// Validates a producer's batch against the queue's schema, and returns the schema rule that
    /// was applied. The first `stored` messages are skipped, because they are resends.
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
        let bodies = bodies.map(|(index, encoded)| (index, body_of(encoded)));
        Box::pin(self.authorize_and_validate(context, &rule, bodies.collect(), messages.len()))
            .await
    }

    /// Like [`Self::validate_batch`], for Kafka's records.
    pub(crate) async fn validate_append(
        &self,
        context: &Context,
        batch: &Append,
    ) -> Result<u32, CommandError> {
        let Some(rule) = local_rule(context.served()?, context.namespace(), &batch.queue)? else {
            return Ok(0);
        };
        let takes_tombstones = rule.is_topic || rule.rule == PREFIX_RULE;
        let mut rest = batch.messages.clone();
        let mut bodies = Vec::new();
        for (index, length) in (0..).zip(&batch.lengths) {
            let encoded = rest.split_to(rest.len().min(*length as usize));
            let body = body_of(&encoded);
            if !(takes_tombstones && body.is_empty() && RecordFields::of(encoded).has_null_body) {
                bodies.push((index, body));
            }
        }
        Box::pin(self.authorize_and_validate(context, &rule, bodies, batch.lengths.len())).await
    }

    async fn authorize_and_validate(
        &self,
        context: &Context,
        rule: &QueueRule,
        bodies: Vec<Body>,
        count: usize,
    ) -> Result<u32, CommandError> {
        context.permit(Need::To(Permission::Publish, Subject::Queue(&rule.queue)))?;
        Validation::new(self, context, count)
            .require_valid(rule, bodies)
            .await?;
        Ok(rule.rule)
    }

    /// Validates a transaction's messages against their queues' schemas. `routes` has the routes
    /// and schema rules that partition 0 reported for them.
    pub(crate) async fn validate_transaction(
        &self,
        context: &Context,
        all: &Transaction,
        routes: &Routes,
    ) -> Result<Vec<Validated>, CommandError> {
        let served = context.served()?;
        let publishes = !all.publish.is_empty() || !all.joins.is_empty();
        if !publishes || routes.rules.is_empty() && !has_rules(served, context.namespace())? {
            return Ok(Vec::new());
        }
        context.permit_command(&all.permission_outline(context.namespace()).into())?;
        match Box::pin(self.validate_targets(context, all, routes)).await {
            // A retry of a committed transaction gets its receipt, even if the schema has since
            // become stricter.
            Err(error) if all.producer != 0 => {
                Box::pin(fail_unless_committed(&served.shard, all, error)).await?;
                Ok(Vec::new())
            }
            verdict => verdict,
        }
    }

    async fn validate_targets(
        &self,
        context: &Context,
        all: &Transaction,
        routes: &Routes,
    ) -> Result<Vec<Validated>, CommandError> {
        let served = context.served()?;
        let namespace = context.namespace();
        let mut validated = Vec::new();
        let count = all.counts().messages + all.joins.len();
        let mut validation = Validation::new(self, context, count);
        for (queue, mut target) in find_targets(served, namespace, all, routes)? {
            let remote = || routes.rules.iter().find(|it| it.queue == queue).cloned();
            let Some(rule) = local_rule(served, namespace, &queue)?.or_else(remote) else {
                continue;
            };
            target.strict.sort_by_key(|(index, _)| *index);
            validation.require_valid(&rule, target.strict).await?;
            let invalid = validation
                .find_violations(&rule, target.tolerated, Report::All)
                .await?;
            let mut invalid = Vec::from_iter(invalid.into_iter().map(|(index, _)| index));
            for _ in &invalid {
                self.0.meters.refused(Reason::Invalid);
            }
            invalid.sort_unstable();
            target.routed.sort_unstable();
            validated.push(Validated {
                queue,
                rule: rule.rule,
                routed: target.routed,
                invalid,
            });
        }
        Ok(validated)
    }
}

/// Groups a transaction's message bodies by target queue. The messages of fan-ins and events are
/// numbered after the published messages.
fn find_targets(
    served: &Served,
    namespace: &str,
    all: &Transaction,
    routes: &Routes,
) -> Result<BTreeMap<String, Target>, CommandError> {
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
            let body = (index, body_of(encoded));
            targets.entry(queue.clone()).or_default().strict.push(body);
        } else {
            let message = decode(encoded);
            let known = routes
                .subjects
                .iter()
                .find(|it| it.subject == message.subject);
            // Ignore routing errors here, because the state machine reports them.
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
        true => match read::reached_queues(&state, namespace, &messages) {
            Err(ReadError::Refused(limit @ Refusal::LimitReached { .. })) => {
                return Err(limit.into());
            }
            reached => default_if_refused(reached)?,
        },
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
    Ok(targets)
}

pub(crate) fn has_rules(served: &Served, namespace: &str) -> Result<bool, CommandError> {
    default_if_refused(read::has_rules(&served.shard.state().read(), namespace))
}

pub(super) fn local_rule(
    served: &Served,
    namespace: &str,
    queue: &str,
) -> Result<Option<QueueRule>, CommandError> {
    default_if_refused(read::rule(&served.shard.state().read(), namespace, queue))
}

/// Turns a refused read, such as for a missing namespace, into the default value. The state machine
/// reports the error later.
fn default_if_refused<T: Default>(found: Result<T, ReadError>) -> Result<T, CommandError> {
    match found {
        Ok(found) => Ok(found),
        Err(ReadError::Refused(_)) => Ok(T::default()),
        Err(ReadError::Store(error)) => Err(error.into()),
    }
}

#[test]
fn other_fields_cannot_hide_the_body() {
    // Field 102 is a boolean in a Kafka record. Here it holds bytes, which must not keep the body
    // from being read.
    let encoded = Bytes::from_static(b"\x2a\x01x\xb2\x06\x00");
    assert_eq!(body_of(&encoded), "x");
}
