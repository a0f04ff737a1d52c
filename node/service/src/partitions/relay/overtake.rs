//! Sends the signals and commands for runs ahead of the parcels that a workflow refuses. The state
//! machine's `ops/partitioned/overtake.rs` receives them.

use std::collections::BTreeSet;

use quorate_machine::command::{Address, Relay};
use quorate_machine::read::{self, Outbound};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::Purpose;
use crate::Service;
use crate::served::Served;

/// The pause after a pass is this many times its duration, because each pass reads a whole outbox.
const PAUSE_FACTOR: u32 = 4;

impl Served {
    /// Builds the relay of as many of these parcels as fit.
    pub(super) fn relay_of(&self, outbox: &Outbound, target: u32, numbers: &[u64]) -> Relay {
        let known = self.relays.overtaking.lock().get(&outbox.key).copied();
        let command = read::relay(&self.shard.state().read(), outbox, target, numbers);
        Relay {
            overtaken: known.unwrap_or_default().trimmed,
            ..command.unwrap_or_default()
        }
    }

    /// Trims the parcels that the target has taken out of order. Returns whether that succeeded.
    pub(super) async fn trim_overtaken(&self, outbox: &Outbound, numbers: &[u64]) -> bool {
        let Some(last) = numbers.last() else {
            return true;
        };
        let is_trimmed = self.trim(numbers).await;
        if is_trimmed {
            let mut all = self.relays.overtaking.lock();
            all.entry(outbox.key.clone()).or_default().trimmed = *last;
        }
        is_trimmed
    }
}

impl Service {
    /// Offers the target all signals and commands from the number `first` on, if a pass is due.
    pub(super) async fn overtake(&self, served: &Served, outbox: &Outbound, first: u64) {
        let all = &served.relays.overtaking;
        let begun = Instant::now();
        if all.lock().get(&outbox.key).and_then(|it| it.due) > Some(begun) {
            return;
        }
        let mut held = BTreeSet::new();
        let mut from = Some(first);
        while let Some(first) = from {
            let page = read::addressed(&served.shard.state().read(), &outbox.key, first);
            let page = page.unwrap_or_default();
            let is_answered = self.offer(served, outbox, &page.found, &mut held).await;
            from = page.next.filter(|_| is_answered);
            yield_now().await;
        }
        let due = Instant::now() + PAUSE_FACTOR * begun.elapsed();
        all.lock().entry(outbox.key.clone()).or_default().due = Some(due);
    }

    /// Relays these parcels, and adds the runs of those that remain to `held`. Returns false if
    /// their fate is unknown.
    async fn offer(
        &self,
        served: &Served,
        outbox: &Outbound,
        mut rest: &[(u64, Address)],
        held: &mut BTreeSet<String>,
    ) -> bool {
        loop {
            let passing = rest
                .iter()
                .filter(|(_, to)| to.kind().is_cancel() || !held.contains(&to.run));
            let numbers = Vec::from_iter(passing.map(|(number, _)| *number));
            let turns = self.turns(served, outbox, outbox.target).await;
            let turn = turns.acquire().await;
            let command = Relay {
                overtakes: true,
                ..served.relay_of(outbox, outbox.target, &numbers)
            };
            let Some(last) = command.parcels.last().map(|parcel| parcel.number) else {
                return true;
            };
            let answer = self
                .deliver_with_detour(served, command, Purpose::Store, false)
                .await;
            drop(turn);
            let Ok(answer) = answer else { return false };
            if !served.trim_overtaken(outbox, &answer.overtaken).await {
                return false;
            }
            let (sent, later) = rest.split_at(rest.partition_point(|(number, _)| *number <= last));
            let left = sent
                .iter()
                .filter(|(number, _)| !answer.overtaken.contains(number));
            held.extend(left.map(|(_, to)| to.run.clone()));
            rest = later;
        }
    }
}
