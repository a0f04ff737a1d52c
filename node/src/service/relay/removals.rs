//! Keeps the steps of a fan-in or an event in order with the removals of its name: deletions and cancels.
//!
//! Steps commute with each other, but not with those. So either kind is postponed while any shard still
//! relays one of the other kind. A shard that does not answer is skipped.

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_machine::command::{Cargo, Join, JoinKind};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;
use quorate_machine::versions::JOINS;
use quorate_raft::directory::RelayResponse;
use quorate_terms::joins::{EVENT_PREFIX, FAN_IN_PREFIX};
use quorate_terms::partitions::split;
use tokio::time::timeout;

use super::joins::SEARCH_TIMEOUT;
use super::probe;
use crate::service::error::CommandError;
use crate::service::served::Served;
use crate::service::transactions::Transaction;
use crate::service::{Context, Service};

/// The kind of a question for steps in transit. Any other asks for removals.
const FOR_STEPS: JoinKind = JoinKind::Wait;

impl Transaction {
    /// The ids that it cancels and the keys that it deletes, as far as they may belong to joins.
    pub(in crate::service) fn removed_names(&self) -> impl Iterator<Item = &String> {
        let deleted = self.put.iter().filter(|put| put.delete).map(|put| &put.key);
        let all = self.cancel.iter().map(|cancel| &cancel.id).chain(deleted);
        all.filter(|name| name.starts_with(EVENT_PREFIX) || name.starts_with(FAN_IN_PREFIX))
    }
}

impl Service {
    /// Postpones a transaction whose removals would overtake steps.
    pub(in crate::service) async fn prepare_removals(
        &self,
        context: &Context,
        all: &Transaction,
    ) -> Result<(), CommandError> {
        context.permit_command(&all.outline(context.namespace()).into())?;
        let each: Vec<_> = all.removed_names().map(|key| self.check_no_step(context, key)).collect();
        let search = futures::stream::iter(each).buffer_unordered(probe::AT_ONCE).try_collect::<()>();
        match timeout(SEARCH_TIMEOUT, search).await {
            Ok(Err(error)) => probe::unless_committed(&context.served()?.shard, all, error).await,
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    /// Ignores the steps of the context's own partition, whose outbox keeps the order.
    pub(in crate::service) async fn check_no_step(
        &self,
        context: &Context,
        key: &str,
    ) -> Result<(), CommandError> {
        let home = split(context.namespace()).1.unwrap_or(0);
        let question = Join { kind: FOR_STEPS.into(), home, ..question(key) };
        self.check_outboxes(context.served()?, context.namespace(), &question).await
    }

    pub(super) async fn check_no_removal(
        &self,
        served: &Served,
        namespace: &str,
        key: &str,
    ) -> Result<(), CommandError> {
        self.check_outboxes(served, namespace, &question(key)).await
    }

    async fn check_outboxes(
        &self,
        served: &Served,
        namespace: &str,
        question: &Join,
    ) -> Result<(), CommandError> {
        let is_partitioned = split(namespace).1 > Some(0)
            || read::has_partitioned_queues(&served.shard.state().read(), namespace).unwrap_or(false);
        if !is_partitioned || served.shard.replica.written_version() < JOINS {
            return Ok(());
        }
        let partitions = self.other_shards(namespace).into_values().chain([0]);
        let answers = join_all(partitions.map(|at| self.ask_about(served, namespace, at, question))).await;
        match answers.iter().flatten().any(|answer| answer.next == probe::IN_TRANSIT) {
            true => Err(Refusal::Postponed.into()),
            false => Ok(()),
        }
    }
}

fn question(key: &str) -> Join {
    Join { key: key.into(), removes: true, ..Join::default() }
}

/// No valid step looks like a [`question`].
pub(super) fn is_question(join: &Join) -> bool {
    join.removes && join.queue.is_empty() && join.kind() != JoinKind::Signal
}

/// The asked shard's side.
pub(super) async fn answer(
    served: &Served,
    namespace: &str,
    question: &Join,
) -> Result<RelayResponse, CommandError> {
    let (found, _) = served.shard.read(|state| is_in_transit(served, state, namespace, question)).await?;
    Ok(RelayResponse { next: if found? { probe::IN_TRANSIT } else { 0 }, ..RelayResponse::default() })
}

fn is_in_transit(
    served: &Served,
    state: &impl Read,
    namespace: &str,
    question: &Join,
) -> Result<bool, ReadError> {
    for outbox in read::outboxes(state, None)? {
        if outbox.cargo != Cargo::Joins || outbox.namespace != split(namespace).0 {
            continue;
        }
        // A step that was taken stays in its outbox for as long as its message waits for a full queue.
        let first = served.taken(&outbox);
        let is_found = match question.kind() {
            FOR_STEPS => {
                outbox.source != question.home && read::has_step(state, &outbox.key, &question.key, first)?
            }
            _ => read::has_removal(state, &outbox.key, &question.key, first)?,
        };
        if is_found {
            return Ok(true);
        }
    }
    Ok(false)
}
