//! Probes partition 0 about a transaction's messages before another partition commits them. Only
//! partition 0 has all queues, routes and exchanges.
//!
//! For messages that are routed by subject or through exchanges, every transaction asks for the
//! target queues. The messages are then relayed per queue, so that a full queue delays no other.
//!
//! For messages that name their queue, the probe only catches a misspelled name. If partition 0
//! does not answer, the transaction commits anyway, and the messages wait in their outbox. It does
//! not commit if the queue may have a schema rule that this partition does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use quorate_machine::command::{Cargo, ExchangeRoute, Parcel, Publish, Relay, SubjectRoute};
use quorate_machine::message::{Message, attributes};
use quorate_machine::read::{self, QueueRule, ReadError};
use quorate_machine::reply::Refusal;
use quorate_raft::directory::RelayResponse;
use quorate_terms::joins::{EVENT_PREFIX, STEP_FIELD};
use quorate_terms::partitions::{bind, split};
use quorate_terms::routing::EXCHANGES;
use tokio::time::{Instant, timeout};

use super::Purpose;
use crate::error::{CommandError, Unavailable};
use crate::messages::transactions::Transaction;
use crate::schemas::has_rules;
use crate::shards::Shard;
use crate::{Context, Service};

pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);
const CACHE_TTL: Duration = Duration::from_secs(10);
/// The total timeout for the probes about one fan-in or event.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENCY_MAX: usize = 16;
// Refusal code: the queue does not exist. A probe's response carries such codes in `next`. With an
// unlisted code, `blocked` says why the message is invalid.
const NO_QUEUE: u64 = 1;
/// Refusal code: the exchange does not exist. `RelayResponse::blocked` holds its name.
const NO_EXCHANGE: u64 = 2;
/// Refusal code: a queue's binding or route is stopped, because its owner lacks permission.
/// `RelayResponse::blocked` holds the queue's name.
const STOPPED: u64 = 3;
/// Refusal code: a change to a fan-in or event conflicts with its stored state.
const UNFIT_STEP: u64 = 4;
const KEY_QUOTA: u64 = 5;
const BYTE_QUOTA: u64 = 6;
/// Refusal code: too many of the queue's messages wait to be relayed. `RelayResponse::pending`
/// holds the target partition, message count and byte count.
const BACKLOG: u64 = 7;
/// Probe result, not a refusal: the shard is still relaying a change to the fan-in or event, or its
/// removal.
pub(super) const IN_TRANSIT: u64 = 8;
/// Probe result, not a refusal: this partition does not store the fan-in or event. If it was
/// created before format version 7, any other partition may store it.
pub(super) const MAY_BE_ELSEWHERE: u64 = 9;
/// Probe result, not a refusal: the fan-in or event is still open, so that a finished part or a
/// signal could complete it.
pub(super) const AWAITS_STEP: u64 = 10;

/// What partition 0 reports about the queues that a transaction publishes to.
#[derive(Default)]
pub(crate) struct Routes {
    pub subjects: Vec<SubjectRoute>,
    pub exchanges: Vec<ExchangeRoute>,
    /// The schema rules of the queues that the transaction's messages name or are routed to.
    pub rules: Vec<QueueRule>,
}

impl Service {
    /// Asks partition 0 about a transaction's messages, and refuses the transaction if they could
    /// not be delivered. Otherwise applies the exchanges' delays to the messages, and returns their
    /// routes.
    pub(crate) async fn probe_transaction(
        &self,
        context: &Context,
        all: &mut Transaction,
    ) -> Result<Routes, CommandError> {
        let served = context.served()?;
        let (_, Some(1..)) = split(context.namespace()) else {
            return Ok(Routes::default());
        };
        // Only a transaction that both settles and publishes can overtake a relayed change to a
        // fan-in or event. Other transactions are sent after a response that already waited for the
        // change to arrive.
        if !all.settle.is_empty() && !all.publish.is_empty() {
            served.await_joins(context.namespace(), all).await?;
        }
        let state = served.shard.state();
        let is_local =
            |queue: &str| read::partitions(&state.read(), context.namespace(), queue).is_ok();
        let mut outlines = BTreeMap::new();
        for (queue, messages) in all
            .publish
            .iter()
            .filter(|(queue, _)| queue != EXCHANGES && !is_local(queue))
        {
            let each = messages
                .iter()
                .map(|encoded| reduce_for_probe(queue, encoded));
            outlines
                .extend(each.map(|one| ((queue.clone(), Bytes::from(one.encode_to_vec())), one)));
        }
        // A cancel of an event's pending message is also relayed to partition 0, so probe that
        // message's queue too.
        for cancel in all
            .cancel
            .iter()
            .filter(|it| it.id.starts_with(EVENT_PREFIX) && !is_local(&it.queue))
        {
            let keyed = placeholder_message();
            outlines.insert((cancel.queue.clone(), keyed.encode_to_vec().into()), keyed);
        }
        let joined = all.joins.iter().map(|it| it.queue.clone());
        let joined = BTreeSet::from_iter(joined.filter(|it| !it.is_empty() && !is_local(it)));
        if outlines.is_empty()
            && joined.is_empty()
            && all.publish.iter().all(|(queue, _)| queue != EXCHANGES)
        {
            return Ok(Routes::default());
        }
        // Authorize before probing, so that the probes' answers do not reveal what exists.
        context.permit_command(&all.permission_outline(context.namespace()).into())?;
        let each: Vec<_> = outlines
            .into_iter()
            .map(|((queue, messages), message)| {
                self.probe_message(context, queue, messages, message)
            })
            .collect();
        let subjects = futures::stream::iter(each)
            .buffered(CONCURRENCY_MAX)
            .try_collect::<Vec<_>>();
        match futures::future::try_join(subjects, self.probe_exchanges(context, all)).await {
            Ok((mut each, mut routes)) => {
                // A fan-in or event checks its target queue itself, so these probes only fetch the
                // schema rules, and ignore refusals.
                for queue in joined {
                    let encoded = placeholder_message().encode_to_vec().into();
                    match self
                        .probe_message(context, queue, encoded, placeholder_message())
                        .await
                    {
                        Err(CommandError::Refused(_)) => {}
                        found => each.push(found?),
                    }
                }
                for one in each {
                    routes.subjects.extend(one.subjects);
                    routes.rules.extend(one.rules);
                }
                Ok(routes)
            }
            Err(error) => fail_unless_committed(&served.shard, all, error)
                .await
                .map(|()| Routes::default()),
        }
    }

    async fn probe_exchanges(
        &self,
        context: &Context,
        all: &mut Transaction,
    ) -> Result<Routes, CommandError> {
        let batches = all
            .publish
            .iter_mut()
            .filter(|(queue, _)| queue == EXCHANGES);
        let routed: Vec<&mut Bytes> = batches.flat_map(|(_, messages)| messages).collect();
        if routed.is_empty() {
            return Ok(Routes::default());
        }
        let bodiless = |encoded: &&mut Bytes| {
            Message {
                body: Bytes::new(),
                ..decode(encoded)
            }
            .encode_to_vec()
        };
        let (lengths, messages) = Publish::pack(&routed.iter().map(bodiless).collect::<Vec<_>>());
        let answer = self
            .probe_partition_zero(
                context,
                EXCHANGES,
                Parcel {
                    lengths,
                    messages,
                    ..Parcel::default()
                },
            )
            .await?;
        check_refusal(&answer, "")?;
        for (encoded, delay_ms) in routed
            .into_iter()
            .zip(answer.delays_ms)
            .filter(|(_, delay)| *delay > 0)
        {
            *encoded = Message {
                delay_ms,
                ..decode(encoded)
            }
            .encode_to_vec()
            .into();
        }
        Ok(Routes {
            exchanges: decode_all(answer.routes)?,
            rules: decode_all(answer.rules)?,
            ..Routes::default()
        })
    }

    async fn probe_partition_zero(
        &self,
        context: &Context,
        queue: &str,
        parcel: Parcel,
    ) -> Result<RelayResponse, Unavailable> {
        let namespace = bind(context.namespace(), 0);
        let first = self.0.directory.catalogue().shard_of(&namespace);
        let cargo = Cargo::Unplaced.into();
        let command = Relay {
            namespace,
            source: 0,
            cargo,
            queue: queue.into(),
            parcels: vec![parcel],
            ..Relay::default()
        };
        self.deliver(command, Purpose::Probe)
            .await
            .map_err(|_| Unavailable::ShardDown(first))
    }

    async fn probe_message(
        &self,
        context: &Context,
        queue: String,
        messages: Bytes,
        message: Message,
    ) -> Result<Routes, CommandError> {
        let parcel = Parcel {
            lengths: vec![messages.len() as u32],
            messages,
            ..Parcel::default()
        };
        if !queue.is_empty() {
            return Ok(Routes {
                rules: Vec::from_iter(self.probe_queue(context, queue, parcel).await?),
                ..Routes::default()
            });
        }
        let answer = self.probe_partition_zero(context, &queue, parcel).await?;
        check_refusal(&answer, "")?;
        Ok(Routes {
            subjects: vec![SubjectRoute {
                subject: message.subject,
                queues: answer.queues,
            }],
            rules: decode_all(answer.rules)?,
            ..Routes::default()
        })
    }

    /// Asks partition 0 whether a queue would accept a message, and returns the queue's schema
    /// rule. If partition 0 does not answer, the last known rule applies.
    async fn probe_queue(
        &self,
        context: &Context,
        queue: String,
        parcel: Parcel,
    ) -> Result<Option<QueueRule>, CommandError> {
        let served = context.served()?;
        let namespace = bind(context.namespace(), 0);
        let outline = (namespace.clone(), queue.clone(), parcel.messages.clone());
        let key = (namespace, queue);
        let may_have_rule = || has_rules(served, context.namespace());
        let (known, is_fresh, reports) = {
            let probed = served.relays.probed.lock();
            let passed = probed.passed.get(&outline);
            let is_fresh = passed.is_some_and(|at| at.elapsed() < CACHE_TTL);
            (probed.rules.get(&key).cloned(), is_fresh, probed.reports)
        };
        if is_fresh && (known.is_some() || !may_have_rule()?) {
            return Ok(known.flatten());
        }
        let mut answered = None;
        let probe = self.probe_partition_zero(context, &key.1, parcel);
        if let Ok(Ok(answer)) = timeout(TIMEOUT, probe).await {
            check_refusal(&answer, &key.1)?;
            answered = Some(decode_all(answer.rules)?.pop());
        }
        let rule = {
            let mut probed = served.relays.probed.lock();
            let rule = match (answered, probed.rules.get(&key).cloned()) {
                (answered, reported) if probed.reports != reports => reported.or(answered),
                (answered, known) => answered.or(known),
            };
            probed.clear_if_full();
            probed.passed.insert(outline, Instant::now());
            probed
                .rules
                .extend(rule.clone().map(|it| (key.clone(), it)));
            rule
        };
        if rule.is_none() && may_have_rule()? {
            let first = self.0.directory.catalogue().shard_of(&key.0);
            return Err(Unavailable::ShardDown(first).into());
        }
        Ok(rule.flatten())
    }
}

/// A placeholder message for probes. It has a key, so that every queue accepts it.
fn placeholder_message() -> Message {
    Message {
        key: Bytes::from_static(b"k"),
        ..Message::default()
    }
}

pub(super) fn decode_all<T: prost::Message + Default>(
    all: impl IntoIterator<Item = Bytes>,
) -> Result<Vec<T>, CommandError> {
    let decoded: Result<_, _> = all.into_iter().map(T::decode).collect();
    decoded.map_err(|e| CommandError::Internal(e.to_string()))
}

/// Decodes a message. An invalid message becomes empty here, and is rejected when its command is
/// built.
pub(crate) fn decode(encoded: &Bytes) -> Message {
    let is_admitted = quorate_machine::admit(encoded, || u64::MAX).is_ok();
    is_admitted
        .then(|| Message::decode(encoded.clone()).ok())
        .flatten()
        .unwrap_or_default()
}

/// Reduces a message to the fields that decide whether a target accepts it.
fn reduce_for_probe(queue: &str, encoded: &Bytes) -> Message {
    let whole = decode(encoded);
    if queue.is_empty() {
        return Message {
            subject: whole.subject,
            ..Message::default()
        };
    }
    let key = Bytes::from_static(if whole.key.is_empty() { b"" } else { b"k" });
    Message {
        key,
        priority: whole.priority.min(1),
        partition: whole.partition,
        delay_ms: (whole.delay_ms | whole.deliver_at_ms).min(1),
        ttl_ms: whole.ttl_ms.min(1),
        ..Message::default()
    }
}

/// Runs a transaction's checks concurrently. The transaction is postponed if a check takes too
/// long.
pub(super) async fn check_all(
    checks: Vec<impl Future<Output = Result<(), CommandError>>>,
) -> Result<(), CommandError> {
    let limited = |check| async {
        timeout(CHECK_TIMEOUT, check)
            .await
            .unwrap_or_else(|_| Err(Refusal::Postponed.into()))
    };
    let each = Vec::from_iter(checks.into_iter().map(limited));
    futures::stream::iter(each)
        .buffer_unordered(CONCURRENCY_MAX)
        .try_collect()
        .await
}

/// Fails with `error`, unless an earlier attempt has already committed the transaction.
pub(crate) async fn fail_unless_committed(
    shard: &Shard,
    all: &Transaction,
    error: CommandError,
) -> Result<(), CommandError> {
    let (receipt, _) = shard
        .read(|state| read::receipt(state, all.producer, all.seq))
        .await?;
    receipt?.map(drop).ok_or(error)
}

/// Extracts the refusal, if any, from the response to a probe about `queue`.
pub(super) fn check_refusal(answer: &RelayResponse, queue: &str) -> Result<(), Refusal> {
    let text = answer.blocked.clone();
    Err(match answer.next {
        _ if text.is_empty() => return Ok(()),
        NO_QUEUE => Refusal::UnknownQueue(queue.into()),
        NO_EXCHANGE => Refusal::UnknownExchange(text),
        STOPPED => Refusal::Stopped(text),
        UNFIT_STEP => Refusal::Invalid {
            field: STEP_FIELD,
            problem: text.into(),
        },
        KEY_QUOTA => Refusal::QuotaReached {
            what: "keys",
            limit: answer.limit,
        },
        BYTE_QUOTA => Refusal::QuotaReached {
            what: "bytes",
            limit: answer.limit,
        },
        BACKLOG if let [partition, messages, bytes] = answer.pending[..] => Refusal::TransitFull {
            partition: partition as u32,
            messages,
            bytes,
        },
        _ => Refusal::Invalid {
            field: "publish",
            problem: text.into(),
        },
    })
}

/// In partition 0, answers another partition's probe about whether its messages would be accepted.
pub(super) async fn answer_message_probe(
    shard: &Shard,
    command: &Relay,
) -> Result<RelayResponse, CommandError> {
    let Parcel {
        lengths,
        mut messages,
        ..
    } = command.parcels.first().cloned().unwrap_or_default();
    let all = Vec::from_iter(
        lengths
            .iter()
            .map(|length| decode(&messages.split_to(*length as usize))),
    );
    let namespace = command.namespace.as_str();
    let first = all.first().cloned().unwrap_or_default();
    let (found, _) = shard
        .read(|state| {
            let mut answer = RelayResponse::default();
            let queues = match command.queue.as_str() {
                "" => {
                    answer.queues = read::routed_to(state, namespace, &first.subject)?;
                    answer.queues.clone()
                }
                EXCHANGES => {
                    let read::Routing { routes, delays_ms } =
                        read::routing(state, namespace, &all)?;
                    answer.routes = routes.iter().map(|it| it.encode_to_vec().into()).collect();
                    answer.delays_ms = delays_ms;
                    routes.into_iter().map(|it| it.queue).collect()
                }
                queue => {
                    read::check_target(state, (namespace, queue), &first, attributes(&first))?;
                    vec![queue.into()]
                }
            };
            if read::has_rules(state, namespace)? {
                for queue in queues {
                    let rule = read::rule(state, namespace, &queue)?;
                    answer
                        .rules
                        .extend(rule.map(|it| Bytes::from(it.encode_to_vec())));
                }
            }
            Ok(answer)
        })
        .await?;
    encode_refusal(found)
}

/// Encodes a refusal in a response, for [`check_refusal`] to decode.
pub(super) fn encode_refusal(
    found: Result<RelayResponse, ReadError>,
) -> Result<RelayResponse, CommandError> {
    let refusal = match found {
        Ok(answer) => return Ok(answer),
        Err(ReadError::Store(e)) => return Err(e.into()),
        Err(ReadError::Refused(refusal)) => refusal,
    };
    let mut answer = RelayResponse {
        blocked: refusal.to_string(),
        ..RelayResponse::default()
    };
    match refusal {
        Refusal::UnknownNamespace(_) => return Err(refusal.into()),
        Refusal::UnknownQueue(_) => answer.next = NO_QUEUE,
        Refusal::UnknownExchange(name) => {
            answer = RelayResponse {
                next: NO_EXCHANGE,
                blocked: name,
                ..answer
            }
        }
        Refusal::Stopped(queue) => {
            answer = RelayResponse {
                next: STOPPED,
                blocked: queue,
                ..answer
            }
        }
        Refusal::Invalid {
            field: STEP_FIELD,
            problem,
        } => {
            answer = RelayResponse {
                next: UNFIT_STEP,
                blocked: problem.to_string(),
                ..answer
            };
        }
        Refusal::QuotaReached { what, limit } => {
            answer = RelayResponse {
                next: if what == "keys" {
                    KEY_QUOTA
                } else {
                    BYTE_QUOTA
                },
                limit,
                ..answer
            };
        }
        Refusal::TransitFull {
            partition,
            messages,
            bytes,
        } => {
            answer = RelayResponse {
                next: BACKLOG,
                pending: vec![partition.into(), messages, bytes],
                ..answer
            };
        }
        _ => {}
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unfinished_check_postpones_its_transaction() {
        let result = check_all(vec![std::future::pending()]).await;
        assert_matches!(result, Err(CommandError::Refused(Refusal::Postponed)));
    }
}
