//! Acknowledges, requeues and rejects deliveries, at once or with a transaction.

use quorate_client::{Outcome, Transaction};
use quorate_terms::limits::SETTLE_RANGES_MAX;

use super::{Consumers, Held};
use crate::channel::request::Settlement;
use crate::exception::{PRECONDITION_FAILED, Result};

const REJECTED: &str = "rejected";

impl Consumers {
    pub(crate) fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        settlement: Settlement,
        is_deferred: bool,
    ) -> Result {
        let tags = match (tag, multiple) {
            (0, true) => 0..=u64::MAX,
            _ if !self.unacked.contains_key(&tag) => {
                return Err(PRECONDITION_FAILED.with(format!("unknown delivery tag {tag}")));
            }
            (_, true) => 0..=tag,
            (_, false) => tag..=tag,
        };
        let mut unacked = std::mem::take(&mut self.unacked);
        for (tag, held) in unacked.extract_if(tags, |_, _| true) {
            let is_dropped = settlement == Settlement::Reject
                && self
                    .sources
                    .get(&held.source)
                    .is_some_and(|source| !source.discards && source.rules.acknowledges_rejects());
            let settlement = if is_dropped {
                Settlement::Ack
            } else {
                settlement
            };
            match is_deferred {
                true => drop(self.deferred.insert(tag, (settlement, held))),
                false => self.settle_held(held, Some(settlement)),
            }
        }
        self.unacked = unacked;
        match self.deferred.len() > SETTLE_RANGES_MAX {
            true => Err(PRECONDITION_FAILED.with(format!(
                "a transaction settles at most {SETTLE_RANGES_MAX} messages"
            ))),
            false => Ok(()),
        }
    }

    /// Settles a held delivery. `None` means that a transaction has already settled it.
    fn settle_held(&mut self, held: Held, settlement: Option<Settlement>) {
        let Some(source) = self.sources.get_mut(&held.source) else {
            return;
        };
        if settlement == Some(Settlement::Reject) {
            source.refresh_rules(&self.shared, tokio::time::Instant::now());
        }
        source.held -= 1;
        let outcome = match settlement {
            None => return held.delivery.leave(),
            Some(Settlement::Ack) => Outcome::Ack,
            Some(Settlement::Reject) => Outcome::park(REJECTED),
            Some(Settlement::Requeue) if source.rules.counts_requeues => {
                source.rules.retry_outcome()
            }
            Some(Settlement::Requeue) => Outcome::release(),
        };
        source.is_dirty = true;
        held.delivery.settle_later(outcome);
    }

    /// Acknowledges the `no-ack` deliveries that have been written to the socket.
    pub(crate) fn acknowledge_written(&mut self, written: u64) {
        while let Some((_, held)) = self
            .unwritten
            .pop_front_if(|(out_at, _)| *out_at <= written)
        {
            self.settle_held(held, Some(Settlement::Ack));
        }
    }

    /// Waits until all settles so far are applied, so that the next request sees their effect.
    /// Stops waiting for a partition that seems to be down; see [`Self::check_settles`].
    pub(crate) async fn await_settles(&mut self) {
        self.acknowledge_written(self.shared.outbox.written_bytes());
        self.end_finished_sessions(false);
        for source in self.sources.values_mut() {
            self.has_dropped_settles |= !source.await_settles().await;
        }
        while let Some(detached) = self.detaching.join_next().await {
            self.has_dropped_settles |= !matches!(detached, Ok(true));
        }
    }

    /// Fails if a settle was refused, or was not applied in time.
    pub(crate) fn check_settles(&self) -> Result {
        match self.has_dropped_settles {
            true => Err(PRECONDITION_FAILED.with(
                "an acknowledgement was not stored in time, so its message may be delivered again",
            )),
            false => Ok(()),
        }
    }

    pub(crate) fn has_deferred_ack_or_reject(&self) -> bool {
        self.deferred
            .values()
            .any(|(settlement, _)| *settlement != Settlement::Requeue)
    }

    /// Checks that the transaction's settles are all in one partition, since a commit is one log
    /// entry. An unpartitioned queue counts as partition 0.
    pub(crate) fn check_deferred_in_one_partition(&self) -> Result {
        let settled = self
            .deferred
            .iter()
            .filter(|(_, (settlement, _))| *settlement != Settlement::Requeue);
        let mut places =
            settled.map(|(tag, (_, held))| (tag, held.delivery.partition().unwrap_or(0)));
        let Some((tag, partition)) = places.next() else {
            return Ok(());
        };
        let Some((other_tag, other)) = places.find(|(_, other)| *other != partition) else {
            return Ok(());
        };
        Err(PRECONDITION_FAILED.with(format!(
            "a transaction acknowledges messages of one partition only, but delivery {tag} is from partition \
             {partition} and delivery {other_tag} from partition {other}; commit after each acknowledgement"
        )))
    }

    /// Adds the deferred acks and rejects to a transaction. Requeues are sent after the commit. A
    /// crash between the commit and the requeues is harmless, because a crash requeues those
    /// messages too.
    pub(crate) fn add_deferred(&self, transaction: Transaction) -> Transaction {
        self.deferred
            .values()
            .fold(transaction, |all, (settlement, held)| match settlement {
                Settlement::Ack => all.ack(&held.delivery),
                Settlement::Reject => all.park(&held.delivery, REJECTED),
                Settlement::Requeue => all,
            })
    }

    pub(crate) fn finish_commit(&mut self) {
        for (settlement, held) in std::mem::take(&mut self.deferred).into_values() {
            self.settle_held(
                held,
                (settlement == Settlement::Requeue).then_some(settlement),
            );
        }
    }

    pub(crate) fn roll_back(&mut self) {
        self.unacked.extend(
            std::mem::take(&mut self.deferred)
                .into_iter()
                .map(|(tag, (_, held))| (tag, held)),
        );
    }
}
