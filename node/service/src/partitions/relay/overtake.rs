//! Lets child workflow runs, signals, cancels and resumes overtake earlier messages in their outbox
//! to another partition, if the target workflow refuses the earlier messages. Otherwise a new run
//! that is blocked by a quota would hold up the runs that could free space. The state machine's
//! `ops/partitioned/overtake.rs` receives the overtaking messages.

use std::collections::BTreeSet;

use quorate_machine::command::Relay;
use quorate_machine::read::{self, Outbound, Queued};
use quorate_simpoint::buggify;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::Purpose;
use crate::Service;
use crate::served::Served;

/// The pause between scans of a blocked outbox, as a multiple of the last scan's duration. A scan
/// looks for workflow messages that may skip ahead, and has to read the whole outbox.
const PAUSE_FACTOR: u32 = 4;

impl Served {
    /// Builds a relay command for partition `target` from the outbox's batches with sequence
    /// numbers in `numbers`. It includes as many of those batches as fit.
    pub(super) fn build_relay(&self, outbox: &Outbound, target: u32, numbers: &[u64]) -> Relay {
        let known = self.relays.overtaking.lock().get(&outbox.key).copied();
        let command = read::relay(&self.shard.state().read(), outbox, target, numbers);
        Relay {
            overtaken: known.unwrap_or_default().trimmed,
            ..command.unwrap_or_default()
        }
    }

    /// Deletes from the outbox the batches that the target partition has accepted out of order.
    /// Returns whether that succeeded.
    pub(super) async fn trim_overtaken(&self, outbox: &Outbound, numbers: &[u64]) -> bool {
        let Some(last) = numbers.last() else {
            return true;
        };
        let is_trimmed = self.trim_delivered(numbers).await;
        if is_trimmed {
            let mut all = self.relays.overtaking.lock();
            all.entry(outbox.key.clone()).or_default().trimmed = *last;
        }
        is_trimmed
    }
}

impl Service {
    /// Scans a blocked outbox from sequence number `first`, and relays the workflow messages that
    /// may overtake the refused ones. Does nothing if the last scan was too recent.
    pub(super) async fn relay_past_refused(&self, served: &Served, outbox: &Outbound, first: u64) {
        let all = &served.relays.overtaking;
        let begun = Instant::now();
        if all.lock().get(&outbox.key).and_then(|it| it.due) > Some(begun) {
            return;
        }
        let mut held = BTreeSet::new();
        let mut from = Some(first);
        while let Some(first) = from {
            let read = read::queued(&served.shard.state().read(), &outbox.key, first);
            let (mut page, next) = read.unwrap_or_default();
            let is_answered = self
                .relay_overtaking(served, outbox, &mut page, &held)
                .await;
            held.extend(page.into_iter().flat_map(|parcel| parcel.sequences));
            from = next.filter(|_| is_answered);
            yield_now().await;
        }
        let due = Instant::now() + PAUSE_FACTOR * begun.elapsed();
        all.lock().entry(outbox.key.clone()).or_default().due = Some(due);
    }

    /// Relays the batches in `page` that may overtake refused ones, and leaves the rest in `page`.
    /// `held` has the ordering keys of the batches still waiting in earlier pages. Returns false if
    /// the outcome of a relay is unknown.
    async fn relay_overtaking(
        &self,
        served: &Served,
        outbox: &Outbound,
        page: &mut Vec<Queued>,
        held: &BTreeSet<u64>,
    ) -> bool {
        loop {
            let numbers = numbers_free_to_overtake(page, held);
            let turns = self.await_relay_limit(served, outbox, outbox.target).await;
            let turn = turns.acquire().await;
            let command = Relay {
                overtakes: true,
                ..served.build_relay(outbox, outbox.target, &numbers)
            };
            let Some(last) = command.parcels.last().map(|parcel| parcel.number) else {
                return true;
            };
            let answer = self
                .deliver_with_detour(served, command, Purpose::Store, false)
                .await;
            drop(turn);
            let Some(answer) = answer
                .ok()
                .filter(|_| !buggify("node/overtake/lose_answer"))
            else {
                return false;
            };
            if !served.trim_overtaken(outbox, &answer.overtaken).await {
                return false;
            }
            page.retain(|parcel| !answer.overtaken.contains(&parcel.number));
            for parcel in page.iter_mut().filter(|parcel| parcel.number <= last) {
                parcel.may_overtake &= numbers.binary_search(&parcel.number).is_err();
            }
        }
    }
}

/// The sequence numbers of the batches in `page` that may be relayed out of order. A batch
/// qualifies only if it shares no hashed ordering key with `held`, or with an earlier batch in
/// `page`.
fn numbers_free_to_overtake(page: &[Queued], held: &BTreeSet<u64>) -> Vec<u64> {
    let mut seen = BTreeSet::<u64>::new();
    let mut numbers = Vec::new();
    for parcel in page {
        let is_behind = |sequence| held.contains(sequence) || seen.contains(sequence);
        if parcel.may_overtake && !parcel.sequences.iter().any(is_behind) {
            numbers.push(parcel.number);
        }
        seen.extend(&parcel.sequences);
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parcel_overtakes_none_that_shares_a_sequence_with_it() {
        let parcels: [(bool, &[u64]); 6] = [
            (false, &[1, 2]),
            (true, &[2]),
            (true, &[3]),
            (true, &[3]),
            (true, &[4]),
            (true, &[]),
        ];
        let queued = |(number, (may_overtake, sequences)): (u64, (bool, &[u64]))| Queued {
            number,
            may_overtake,
            sequences: sequences.to_vec(),
        };
        let page = Vec::from_iter((0..).zip(parcels).map(queued));
        assert_eq!(numbers_free_to_overtake(&page, &[4].into()), [2, 5]);
    }
}
