//! Acknowledges, requeues and rejects deliveries, at once or with a transaction.

use quorate_client::{Outcome, Transaction};
use quorate_terms::limits::SETTLE_RANGES_MAX;

use super::{Consumers, Held};
use crate::channel::request::Verdict;
use crate::exception::{PRECONDITION_FAILED, Result};

const REJECTED: &str = "rejected";

impl Consumers {
    pub(crate) fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        verdict: Verdict,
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
            let is_dropped = verdict == Verdict::Reject
                && self
                    .sources
                    .get(&held.source)
                    .is_some_and(|source| !source.discards && source.rules.acknowledges_rejects());
            let verdict = if is_dropped { Verdict::Ack } else { verdict };
            match is_deferred {
                true => drop(self.deferred.insert(tag, (verdict, held))),
                false => self.finish(held, Some(verdict)),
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
    fn finish(&mut self, held: Held, verdict: Option<Verdict>) {
        let Some(source) = self.sources.get_mut(&held.source) else {
            return;
        };
        if verdict == Some(Verdict::Reject) {
            source.refresh_rules(&self.shared, tokio::time::Instant::now());
        }
        source.held -= 1;
        let outcome = match verdict {
            None => return held.delivery.leave(),
            Some(Verdict::Ack) => Outcome::Ack,
            Some(Verdict::Reject) => Outcome::park(REJECTED),
            Some(Verdict::Requeue) if source.rules.counts_requeues => source.rules.retry(),
            Some(Verdict::Requeue) => Outcome::release(),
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
            self.finish(held, Some(Verdict::Ack));
        }
    }

    /// Waits until the next request sees the effect of all settles so far.
    pub(crate) async fn settled(&mut self) {
        self.acknowledge_written(self.shared.outbox.written());
        self.reap(false);
        for source in self.sources.values_mut() {
            if std::mem::take(&mut source.is_dirty) {
                drop(source.session.settled().await);
            }
        }
        while self.detaching.join_next().await.is_some() {}
    }

    pub(crate) fn has_deferred(&self) -> bool {
        self.deferred
            .values()
            .any(|(verdict, _)| *verdict != Verdict::Requeue)
    }

    /// A commit is one log entry, so what it settles must be in one partition. Queues without partitions are
    /// in partition 0.
    pub(crate) fn check_deferred(&self) -> Result {
        let settled = self
            .deferred
            .iter()
            .filter(|(_, (verdict, _))| *verdict != Verdict::Requeue);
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

    /// Adds the deferred acks and rejects to a transaction. Requeues follow the commit, which is safe because a crash also requeues those messages.
    pub(crate) fn add_deferred(&self, transaction: Transaction) -> Transaction {
        self.deferred
            .values()
            .fold(transaction, |all, (verdict, held)| match verdict {
                Verdict::Ack => all.ack(&held.delivery),
                Verdict::Reject => all.park(&held.delivery, REJECTED),
                Verdict::Requeue => all,
            })
    }

    pub(crate) fn committed(&mut self) {
        for (verdict, held) in std::mem::take(&mut self.deferred).into_values() {
            self.finish(held, (verdict == Verdict::Requeue).then_some(verdict));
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
