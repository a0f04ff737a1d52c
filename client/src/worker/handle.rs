//! Runs the handler for one message while renewing its lease, then settles the message.

use std::any::Any;
use std::future::{Future, pending};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_proto::v1;

use super::handled::{CONFLICT, Handled};
use super::reruns::{Conflicts, Reruns};
use super::rules::OnConflict;
use super::stalls::Stalls;
use crate::consumer::{Delivery, Outcome};
use crate::core::Core;
use crate::error::{Error, Reason, Unmet};
use crate::transaction::Transaction;

/// Maximum consecutive conflicts before a message is postponed.
const CONFLICTS_MAX: u32 = 20;
/// How long a message is postponed after too many conflicts.
const SNOOZE: Duration = Duration::from_secs(1);
/// The first and the longest random backoff before a handler is rerun. The backoff doubles with
/// each conflict.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LAST: Duration = Duration::from_millis(500);

/// The longest pause between the commits of a transaction that meets backpressure.
const BACKPRESSURE_PAUSE_MAX: Duration = Duration::from_secs(1);

const HELD_UP_FOR: Duration = Duration::from_secs(10);

/// A message to run the handler for, with its conflicts so far.
pub(super) struct WorkItem<T> {
    pub(super) delivery: Arc<Delivery<T>>,
    pub(super) conflicts: Conflicts,
}

/// One handler run, with everything needed to settle its message.
pub(super) struct Handling<T> {
    pub(super) message: WorkItem<T>,
    pub(super) core: Core,
    pub(super) on_conflict: OnConflict,
    pub(super) reruns: Arc<Reruns>,
    pub(super) stalls: Stalls,
}

impl<T> Handling<T> {
    /// Runs the handler and applies its result. A transaction is committed before this returns; a
    /// settle is only queued. Returns the message if the handler must run again.
    pub(super) async fn run(self, handler: impl Future<Output = Handled>) -> Option<WorkItem<T>> {
        let delivery = &self.message.delivery;
        // A handler panic fails the message, not the worker.
        let work = AssertUnwindSafe(handler).catch_unwind();
        match delivery.while_held(work).await {
            Ok(Ok(handled)) => match handled {
                // The handler's own transaction has settled it.
                Handled::Settle(Outcome::Ack) if delivery.pending_ack().is_committed() => {}
                Handled::Settle(outcome) => delivery.settle_shared(outcome),
                Handled::Commit(transaction) => return self.commit(*transaction).await,
                Handled::Fail(reason) => {
                    tracing::warn!("handler failed; retrying the message: {reason}");
                    delivery.settle_shared(Outcome::retry().because(reason));
                }
                Handled::Again(reason) => return self.schedule_rerun(reason, false).await,
            },
            Ok(Err(panic)) => {
                let reason = panic_reason(&*panic);
                tracing::error!("{reason}");
                delivery.settle_shared(Outcome::retry().because(reason));
            }
            Err(_) => self.on_lease_lost(),
        }
        None
    }

    /// Handles the loss of the lease during processing.
    fn on_lease_lost(&self) {
        let delivery = &self.message.delivery;
        if delivery.is_lost() {
            tracing::warn!("the lease was revoked; the handler was cancelled");
            return;
        }
        tracing::warn!("the lease expired and could not be extended; the handler was cancelled");
        delivery.settle_shared(Outcome::release());
    }

    /// Commits, retrying while there is backpressure. Returns the error, or `None` if the commit
    /// succeeded or the lease was lost.
    async fn commit_with_backoff(&self, transaction: Transaction) -> Option<Error> {
        let delivery = &self.message.delivery;
        let mut acked = with_acks(transaction, std::slice::from_ref(delivery));
        let mut pause = PAUSE_FIRST;
        loop {
            let error = self.try_commit(&mut acked).await.err()?;
            if !error.is_backpressure() || is_join_backpressure(&error) {
                return Some(error);
            }
            if pause == PAUSE_FIRST {
                tracing::warn!(%error, "waiting for room to commit the transaction");
            }
            pause = BACKPRESSURE_PAUSE_MAX.min(pause * 2);
            if delivery
                .while_held(tokio::time::sleep(pause))
                .await
                .is_err()
            {
                self.on_lease_lost();
                return None;
            }
        }
    }

    async fn commit(self, transaction: Transaction) -> Option<WorkItem<T>> {
        let delivery = &self.message.delivery;
        let batch = std::slice::from_ref(delivery);
        let (error, stall) = self
            .stalls
            .await_tracking_stall(batch, pin!(self.commit_with_backoff(transaction)))
            .await;
        let error = error?;
        if is_stale_lease(&error) {
            tracing::warn!("the lease was lost before the commit; the transaction was not applied");
            return None;
        }
        if is_join_backpressure(&error) {
            tracing::warn!(%error, "message postponed for {HELD_UP_FOR:?}");
            delivery.settle_shared(Outcome::snooze(HELD_UP_FOR));
            return None;
        }
        if let Some(Handled::Again(why)) = Handled::from_transient(&error, &error) {
            return self.schedule_rerun(why, stall.is_some()).await;
        }
        if error.is_no_leader() || error.is_out_of_time() {
            tracing::warn!(%error, "transaction outcome unknown; releasing the lease");
            // The outcome is unknown, so release the message without counting an attempt. If the
            // transaction was applied, the lease has ended and the server rejects the release.
            delivery.settle_shared(Outcome::release());
            return None;
        }
        tracing::warn!(%error, "transaction failed; retrying the message");
        delivery.settle_shared(Outcome::retry().because(error.to_string()));
        None
    }

    /// Makes one commit attempt, and renews the lease meanwhile if the commit may be slow. A fan-in
    /// may need many round trips, and a partition may have to wait for another partition.
    async fn try_commit(&self, transaction: &mut Transaction) -> Result<(), Error> {
        let may_take_long =
            !transaction.parts.joins.is_empty() || self.message.delivery.partition().is_some();
        let renew = async {
            // Ignore a lost lease here: the commit reports it.
            let _ = self.message.delivery.while_held(pending::<()>()).await;
            pending().await
        };
        tokio::select! {
            biased;
            done = transaction.try_commit() => done.map(|done| warn_if_late(&done)),
            never = renew, if may_take_long => never,
        }
    }

    /// Schedules a rerun after a conflict or transient error. The delay is random, so that
    /// competing handlers do not collide again.
    async fn schedule_rerun(self, why: String, has_stalled: bool) -> Option<WorkItem<T>> {
        let WorkItem {
            delivery,
            conflicts:
                Conflicts {
                    count: conflicts,
                    last,
                },
        } = &self.message;
        // A conflict's text includes the version found, so the same text twice means that nothing
        // has changed and a rerun cannot help.
        if self.on_conflict == OnConflict::Retry || why.starts_with(CONFLICT) && why == *last {
            tracing::info!("retrying the message: {why}");
            delivery.settle_shared(Outcome::retry().because(why));
            return None;
        }
        if *conflicts >= CONFLICTS_MAX {
            tracing::warn!(
                "message postponed for {SNOOZE:?} after {CONFLICTS_MAX} conflicts or transient errors: {why}"
            );
            delivery.settle_shared(Outcome::snooze(SNOOZE));
            return None;
        }
        // After a stalled commit, release the message instead of rerunning the handler. Another
        // message may have taken over the concurrency slot during the stall.
        if has_stalled {
            self.reruns.release(
                delivery,
                Conflicts {
                    count: conflicts + 1,
                    last: why,
                },
            );
            return None;
        }
        tracing::debug!("rerunning the handler: {why}");
        let longest = PAUSE_FIRST
            .saturating_mul(1 << conflicts.min(&16))
            .min(PAUSE_LAST);
        let drawn = self.core.calls.router.random().next_u64() % 1000;
        let pause = longest.mul_f64(drawn as f64 / 1000.0);
        let wait = async {
            tokio::time::sleep(pause).await;
            let needs_lease = self.reruns.needs_lease(&self.core.calls, delivery).await;
            if !needs_lease {
                self.reruns.pace.acquire().await;
            }
            needs_lease
        };
        let conflicts = Conflicts {
            count: conflicts + 1,
            last: why,
        };
        match delivery.while_held(Box::pin(wait)).await {
            Ok(false) => {
                return Some(WorkItem {
                    conflicts,
                    ..self.message
                });
            }
            Ok(true) => self.reruns.release(delivery, conflicts),
            Err(_) => self.on_lease_lost(),
        }
        None
    }
}

/// Adds the acknowledgements that a handler's transaction lacks. The commit will not wait for
/// messages to reach other partitions.
pub(super) fn with_acks<T>(
    mut transaction: Transaction,
    batch: &[Arc<Delivery<T>>],
) -> Transaction {
    for delivery in batch {
        if !transaction.acks(delivery) {
            transaction = transaction.ack(delivery);
        }
    }
    transaction.parts.set_arrival(v1::Arrival::Skip);
    transaction
}

/// Warns if a fan-in or event operation came after its timeout. A handler that returns its
/// transaction never sees the commit's outcomes, so it could not notice this itself.
pub(super) fn warn_if_late(done: &v1::TransactResponse) {
    if done
        .outcomes()
        .any(|outcome| outcome == v1::JoinOutcome::Late)
    {
        tracing::warn!(
            "a signal or a child of a fan-in came after its timeout, and nobody gets it"
        );
    }
}

/// The failure reason for a handler that panicked.
pub(crate) fn panic_reason(panic: &(dyn Any + Send)) -> String {
    let what = panic.downcast_ref::<&str>().copied();
    let what = what.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("the handler panicked: {}", what.unwrap_or("no message"))
}

/// Whether the transaction was rejected because its lease is stale.
fn is_stale_lease(error: &Error) -> bool {
    match error {
        Error::Refused(refusal) => {
            refusal.reason == Reason::StaleLease
                || matches!(refusal.unmet, Some(Unmet::Lease { .. }))
        }
        Error::StaleLease { .. } => true,
        _ => false,
    }
}

/// Whether the error says that too many operations of one fan-in or event are waiting to be
/// relayed. Unlike a full queue, this must not stop the worker's other messages.
fn is_join_backpressure(error: &Error) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.details.get("what") == Some("steps in transit"))
}
