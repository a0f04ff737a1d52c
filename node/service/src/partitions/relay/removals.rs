//! Keeps the changes to a fan-in or an event (its steps) in order with its removals (deletions and
//! cancels).
//!
//! A request waits if it would overtake a step or removal of the same fan-in or event that another
//! partition is still relaying. A shard that is down is normally skipped. It is not skipped if the
//! request deletes a fan-in or event that a step from that shard could still complete.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_machine::command::{Join, JoinKind};
use quorate_machine::read::{self, Earlier, Outbound, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::versions::JOINS;
use quorate_raft::directory::RelayResponse;
use quorate_terms::joins::{EVENT_PREFIX, FAN_IN_PREFIX};
use quorate_terms::partitions::{bind, split};
use tokio::time::{Instant, sleep};

use super::probe;
use crate::error::CommandError;
use crate::messages::transactions::Transaction;
use crate::served::Served;
use crate::served::silence::Silence;
use crate::shards::ShardId;
use crate::{Context, Service};

/// The `kind` of a probe that asks whether any changes to a fan-in or event, or its removal, are
/// still being relayed. The default kind asks only about removals.
const WITH_STEPS: JoinKind = JoinKind::Wait;
/// The `kind` of a probe that asks whether an event's signals or removals are in transit.
const WITH_SIGNALS: JoinKind = JoinKind::Timeout;
/// How long the answer to a probe waits for relayed changes to a fan-in or event to arrive. It must
/// be well below [`probe::TIMEOUT`].
const ARRIVAL_WAIT: Duration = Duration::from_millis(200);
const ARRIVAL_POLL: Duration = Duration::from_millis(5);

impl Transaction {
    /// The ids that the transaction cancels and the keys that it deletes, if they may name a fan-in
    /// or an event.
    pub(crate) fn removed_names(&self) -> impl Iterator<Item = &String> {
        let deleted = self.put.iter().filter(|put| put.delete).map(|put| &put.key);
        let all = self.cancel.iter().map(|cancel| &cancel.id).chain(deleted);
        all.filter(|name| name.starts_with(EVENT_PREFIX) || name.starts_with(FAN_IN_PREFIX))
    }

    /// Whether the transaction deletes the fan-in or event `key` even if it is still open, without
    /// cancelling the message that waits for it.
    fn discards_join(&self, key: &str) -> bool {
        !Join::is_continued(&self.joins, key) && self.cancel.iter().all(|cancel| cancel.id != key)
    }
}

impl Service {
    /// Postpones a transaction that deletes or cancels a fan-in or an event while changes to it are
    /// still being relayed.
    pub(crate) async fn check_removal_order(
        &self,
        context: &Context,
        all: &Transaction,
    ) -> Result<(), CommandError> {
        context.permit_command(&all.permission_outline(context.namespace()).into())?;
        let each = all
            .removed_names()
            .map(|key| self.check_no_step(context, key, all.discards_join(key)))
            .collect();
        let Err(error) = probe::check_all(each).await else {
            return Ok(());
        };
        probe::fail_unless_committed(&context.served()?.shard, all, error).await
    }

    /// Checks that no change to the fan-in or event `key` is still being relayed. Call it before
    /// removing the fan-in or event, or rescheduling the message that waits for it. `discards`
    /// means that the caller deletes it even if it is still open, without cancelling that message.
    pub(crate) async fn check_no_step(
        &self,
        context: &Context,
        key: &str,
        discards: bool,
    ) -> Result<(), CommandError> {
        let home = split(context.namespace()).1.unwrap_or(0);
        let question = Join {
            kind: WITH_STEPS.into(),
            home,
            keeps_open: !discards,
            ..build_probe(key)
        };
        self.check_outboxes(context.served()?, context.namespace(), &question)
            .await
    }

    /// Checks that `step`, a change to a fan-in or event, would not overtake a removal of that
    /// fan-in or event that is still being relayed. While partition 0 is down, `step` waits only
    /// for other partitions' removals and signals.
    pub(super) async fn check_no_removal_in_transit(
        &self,
        served: &Served,
        namespace: &str,
        step: &Join,
    ) -> Result<(), CommandError> {
        let mut question = build_probe(&step.key);
        let first = self.0.directory.catalogue().shard_of(&bind(namespace, 0));
        let is_down = served.relays.silent.is_down(first);
        if is_down {
            question.home = split(namespace).1.unwrap_or(0);
        }
        if step.kind() == JoinKind::Signal {
            // The first signal wins, so a signal must not overtake an earlier signal either.
            question.set_kind(if is_down { WITH_SIGNALS } else { WITH_STEPS });
        }
        match self.check_outboxes(served, namespace, &question).await {
            // Partition 0's outage was only just detected, so retry: the next attempt checks fewer
            // outboxes.
            Err(CommandError::Refused(Refusal::StepsHeldUp { .. })) if !is_down => {
                Err(Refusal::Postponed.into())
            }
            checked => checked,
        }
    }

    /// Sends the probe `question` to each of the namespace's shards. Fails if their answers show
    /// that the request must wait; see [`check_answers`].
    async fn check_outboxes(
        &self,
        served: &Served,
        namespace: &str,
        question: &Join,
    ) -> Result<(), CommandError> {
        let is_partitioned = split(namespace).1 > Some(0)
            || read::has_partitioned_queues(&served.shard.state().read(), namespace)
                .unwrap_or(false);
        if !is_partitioned || served.shard.replica.written_version() < JOINS {
            return Ok(());
        }
        let first = self.0.directory.catalogue().shard_of(&bind(namespace, 0));
        let mut shards = self.other_shards(namespace);
        shards.insert(first, 0);
        let answers = join_all(
            shards
                .values()
                .map(|at| self.probe_join(served, namespace, *at, question)),
        )
        .await;
        let answers = shards
            .into_keys()
            .zip(answers)
            .map(|(id, answer)| (id, answer.map(|it| it.next)));
        Ok(check_answers(question, first, &answers.collect())?)
    }
}

/// Decides whether a request on a fan-in or event may proceed. `answers` says what each shard is
/// still relaying for that fan-in or event. A shard's outage is reported as backpressure, so that
/// the failure does not use up a message's delivery attempts.
fn check_answers(
    question: &Join,
    first: ShardId,
    answers: &BTreeMap<ShardId, Result<u64, Silence>>,
) -> Result<(), Refusal> {
    let held_up = |shard| {
        Err(Refusal::StepsHeldUp {
            name: question.key.clone(),
            shard,
        })
    };
    let is_down = |shard: &ShardId| answers[shard] == Err(Silence::Down);
    if answers
        .values()
        .any(|answer| matches!(answer, Ok(probe::IN_TRANSIT) | Err(Silence::Transient)))
    {
        return if is_down(&first) {
            held_up(first)
        } else {
            Err(Refusal::Postponed)
        };
    }
    let may_await_step = is_down(&first) || answers[&first] == Ok(probe::AWAITS_STEP);
    match answers
        .keys()
        .find(|shard| **shard != first && is_down(shard))
    {
        Some(shard) if may_await_step && !question.keeps_open => held_up(*shard),
        _ => Ok(()),
    }
}

/// Builds a probe about the fan-in or event `key`. The answer ignores the outbox of the probe's
/// `home` partition, because changes in the same outbox cannot overtake each other.
fn build_probe(key: &str) -> Join {
    Join {
        key: key.into(),
        removes: true,
        keeps_open: true,
        ..Join::default()
    }
}

/// Whether `join` is a probe built by [`build_probe`]. No valid change to a fan-in or event has
/// this form.
pub(super) fn is_probe(join: &Join) -> bool {
    join.removes && join.queue.is_empty() && join.kind() != JoinKind::Signal
}

/// Answers another shard's probe for changes to a fan-in or event that are still being relayed. It
/// waits only for changes that are already in the outboxes. A busy outbox keeps getting new
/// changes, so waiting for all would never end.
pub(super) async fn answer_transit_probe(
    served: &Served,
    namespace: &str,
    question: &Join,
) -> Result<RelayResponse, CommandError> {
    let mut outboxes = served
        .shard
        .read(|state| read::step_outboxes(state, namespace))
        .await?
        .0?;
    outboxes.retain(|it| it.source != question.home);
    let deadline = Instant::now() + ARRIVAL_WAIT;
    for outbox in &outboxes {
        let mut end = u64::MAX;
        while let Some(last) = last_unaccepted_join_step(served, outbox, question, end)? {
            if Instant::now() >= deadline {
                return Ok(RelayResponse {
                    next: probe::IN_TRANSIT,
                    ..RelayResponse::default()
                });
            }
            end = last + 1;
            sleep(ARRIVAL_POLL).await;
        }
    }
    let awaits_step = !question.keeps_open
        && read::awaits_step(&served.shard.state().read(), namespace, &question.key)?;
    Ok(RelayResponse {
        next: if awaits_step { probe::AWAITS_STEP } else { 0 },
        ..RelayResponse::default()
    })
}

/// Finds the last change to a fan-in or event in `outbox` that matches the probe and is numbered
/// below `end`. Changes that the target partition has accepted are skipped. Such a change stays in
/// the outbox for as long as its message waits for a full queue.
fn last_unaccepted_join_step(
    served: &Served,
    outbox: &Outbound,
    question: &Join,
    end: u64,
) -> Result<Option<u64>, ReadError> {
    let earlier = match question.kind() {
        WITH_STEPS => Earlier::Steps,
        WITH_SIGNALS => Earlier::Signals,
        _ => Earlier::Removals,
    };
    let numbers = served.accepted_below(outbox)..end;
    read::last_of_name(
        &served.shard.state().read(),
        &outbox.key,
        &question.key,
        numbers,
        earlier,
    )
}
