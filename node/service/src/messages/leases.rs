//! Settles leases by position and token, for callers that have no consumer stream.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use quorate_machine::command::{Detach, Permission, Settle};
use quorate_machine::limits::SETTLE_RANGES_MAX;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::{LeftHow, Refusal, Settled};
use quorate_storage::state::StateReader;
use tokio::time::Instant;

use super::settle::{Range, build_settle, check_at_most};
use super::transactions::Transaction;
use crate::access::{Need, Subject};
use crate::error::CommandError;
use crate::shards::delivery::one_shot;
use crate::{Context, Service, extract_reply};

/// The result of settling one lease. `Some` reports an outcome other than the requested one: for
/// example, a retried or released message may have been parked instead.
pub type LeaseResult = Result<Option<LeftHow>, Refusal>;

impl Service {
    /// Settles leases of one subscription, each on its own. Every range names one message.
    ///
    /// # Errors
    /// See [`CommandError`]. Some leases may have been settled if the outcome is unknown.
    pub async fn settle_leases(
        &self,
        context: &Context,
        source: (&str, &str),
        leases: Vec<Range>,
    ) -> Result<Vec<LeaseResult>, CommandError> {
        let need = Need::To(Permission::Consume, Subject::Queue(source.0));
        context.permit(need)?;
        check_leases(&leases)?;
        if leases.iter().any(|lease| lease.report.is_some()) {
            return self
                .settle_singly(context, source.0, source.1, leases)
                .await;
        }
        let shard = self.shard(context)?;
        let since = Instant::now();
        let lookup = |state: &StateReader<'_>| -> Result<Vec<_>, ReadError> {
            let holder = |one: &Range| {
                read::holder(
                    state,
                    context.namespace(),
                    source,
                    (one.first_position, one.first_token),
                )
            };
            leases.iter().map(holder).collect()
        };
        // A local read is enough if it finds every lease, because the settle command validates them
        // again. Only a missing lease needs a linearizable read.
        let found = lookup(&shard.state().read())
            .ok()
            .filter(|all| all.iter().all(Option::is_some));
        let holders = match found {
            Some(holders) => holders,
            None => self.query(context, [need], lookup).await?.0,
        };
        let traced = self
            .0
            .tracer
            .find_settling(context, source.0, source.1, &leases);
        let mut by_holder: BTreeMap<u64, Vec<Range>> = BTreeMap::new();
        for (holder, lease) in holders.iter().zip(&leases) {
            holder.inspect(|holder| by_holder.entry(*holder).or_default().push(lease.clone()));
        }
        let mut pending = Vec::new();
        for (consumer, ranges) in by_holder {
            let reasons = self.reason_set(shard, ranges.iter());
            pending.push((
                consumer,
                self.submit(context, build_settle(consumer, ranges, reasons))
                    .await?,
            ));
        }
        let mut answers = BTreeMap::new();
        for (consumer, pending) in pending {
            match extract_reply::<Settle>(shard, pending.answer().await) {
                Err(CommandError::Refused(Refusal::UnknownConsumer)) => {}
                settled => drop(answers.insert(consumer, settled?)),
            }
        }
        self.0.tracer.report_settled(context, traced, since);
        self.end_finished_sessions(context, answers.keys().copied())
            .await;
        let result = |(holder, lease): (&Option<u64>, &Range)| {
            let settled = holder
                .and_then(|holder| answers.get(&holder))
                .ok_or(Refusal::StaleLease)?;
            result_at(settled, lease.first_position)
        };
        Ok(holders.iter().zip(&leases).map(result).collect())
    }

    /// Settles each lease in its own transaction. Only a transaction can store a message's result
    /// or progress. A shared transaction would fail for all leases if one were refused.
    fn settle_singly<'a>(
        &'a self,
        context: &'a Context,
        queue: &'a str,
        subscription: &'a str,
        leases: Vec<Range>,
    ) -> BoxFuture<'a, Result<Vec<LeaseResult>, CommandError>> {
        let settle = move |lease: Range| async move {
            let Some(bytes) = lease.report.as_ref().map(|report| report.len()) else {
                return Ok(self
                    .settle_leases(context, (queue, subscription), vec![lease])
                    .await?
                    .remove(0));
            };
            let settle = vec![(queue.into(), subscription.into(), lease)];
            match self
                .transact_once(
                    context,
                    Transaction {
                        settle,
                        bytes,
                        ..Transaction::default()
                    },
                    None,
                )
                .await
            {
                Err(CommandError::Refused(Refusal::PreconditionFailed { .. })) => {
                    Ok(Err(Refusal::StaleLease))
                }
                // `PartitionRequired` fails the whole request, not only this lease.
                Err(error @ CommandError::Refused(Refusal::PartitionRequired { .. })) => Err(error),
                Err(CommandError::Refused(refusal)) => Ok(Err(refusal)),
                done => done.map(|_| Ok(None)),
            }
        };
        Box::pin(futures::future::try_join_all(
            leases.into_iter().map(settle),
        ))
    }

    /// The consumers that hold a transaction's leases, as far as this node knows.
    pub(crate) fn lease_holders(
        &self,
        context: &Context,
        leases: &[(String, String, Range)],
    ) -> BTreeSet<u64> {
        let holder = |(queue, sub, one): &(String, String, Range)| {
            let state = self.shard(context).ok()?.state().read();
            read::holder(
                &state,
                context.namespace(),
                (queue, sub),
                (one.first_position, one.first_token),
            )
            .ok()?
        };
        leases.iter().filter_map(holder).collect()
    }

    /// Ends one-shot sessions that no longer hold leases. Otherwise such a session lasts another
    /// second until it times out, and with order `total` it blocks the next receiver meanwhile.
    pub(crate) async fn end_finished_sessions(
        &self,
        context: &Context,
        consumers: impl IntoIterator<Item = u64>,
    ) {
        let Ok(shard) = self.shard(context) else {
            return;
        };
        for consumer in consumers {
            let session = read::consumer(&shard.state().read(), consumer)
                .ok()
                .flatten();
            if let Some(session) = session.filter(one_shot::is_finished) {
                let detach = Detach {
                    consumer,
                    generation: session.generation,
                    died: false,
                };
                // Await the detach in a background task, because a command that nobody awaits is
                // dropped. The caller need not wait: its next command follows the detach in the
                // log.
                if let Ok(pending) = self.submit(context, detach).await {
                    self.0.background.spawn(
                        self.0
                            .stopping
                            .clone()
                            .run_until_cancelled_owned(pending.answer()),
                    );
                }
            }
        }
    }
}

/// Checks the number of leases, and rejects a lease that is listed twice. Results are matched to
/// leases by message position, so a duplicate would be ambiguous.
fn check_leases(leases: &[Range]) -> Result<(), Refusal> {
    check_at_most("leases", leases.len(), SETTLE_RANGES_MAX)?;
    let mut seen = BTreeSet::new();
    match leases
        .iter()
        .find(|one| !seen.insert((one.first_position, one.first_token)))
    {
        Some(twice) => {
            let problem = format!(
                "the lease of message {} is listed twice",
                twice.first_position
            );
            Err(Refusal::Invalid {
                field: "lease",
                problem: problem.into(),
            })
        }
        None => Ok(()),
    }
}

fn result_at(settled: &Settled, position: u64) -> LeaseResult {
    let covers =
        |first: u64, count: u32| (first..first.saturating_add(count.into())).contains(&position);
    match settled
        .refused
        .iter()
        .find(|part| covers(part.first_position, part.count))
    {
        Some(refused) => Err(refused.refusal.clone()),
        None => Ok(settled
            .left
            .iter()
            .find(|part| covers(part.first_position, part.count))
            .map(|it| it.how)),
    }
}
