//! Relays parcels (batches of messages) that the target partition may forward to further
//! partitions.
//!
//! A publish is confirmed when its parcel is removed from the source's outbox. So the source keeps
//! an accepted parcel until all its messages have reached their final partitions. Meanwhile the
//! source sends later parcels, which may be for other partitions.

use std::time::Duration;

use quorate_machine::command::{Cargo, Relay, TrimRelayed};
use quorate_machine::limits::RELAY_PARCELS_MAX;
use quorate_machine::read::{self, Outbound};
use tokio::time::{Instant, sleep, timeout};

use super::Purpose;
use super::send::{RETRY_MAX, RETRY_MIN};
use crate::Service;
use crate::error::CommandError;
use crate::served::Served;

/// How long an intermediate partition waits for relayed batches to reach their final partitions.
/// After that, it reports the batches to their source as pending.
const ONWARD_WAIT: Duration = Duration::from_millis(250);
/// The initial pause between polls for relayed batches that have not reached their final
/// partitions. It grows to [`RETRY_MAX`] while nothing changes.
const FOLLOW_PAUSE_MIN: Duration = Duration::from_millis(50);

impl Served {
    /// The relay sequence number below which the outbox's target partition has accepted everything.
    pub(super) fn accepted_below(&self, outbox: &Outbound) -> u64 {
        self.relays
            .taken
            .lock()
            .get(&outbox.key)
            .copied()
            .unwrap_or(0)
    }

    /// Waits briefly for the batches that this partition passed on to reach their final partitions.
    /// Does not wait for blocked batches. Returns the sequence numbers of the batches that have not
    /// arrived.
    pub(super) async fn await_final_delivery(
        &self,
        outbox: &Relay,
        parcels: &[u64],
    ) -> Result<Vec<u64>, CommandError> {
        let mut changes = self.shard.hub.transit_changes();
        let deadline = Instant::now() + ONWARD_WAIT;
        loop {
            let onward = read::onward(&self.shard.state().read(), outbox, parcels)?;
            let is_moving = onward
                .iter()
                .any(|one| matches!(self.is_blocked(one.span), Ok(false)));
            if !is_moving || Instant::now() >= deadline {
                return Ok(onward.into_iter().map(|one| one.parcel).collect());
            }
            // Also poll, because an outbox can become blocked without a state change.
            drop(timeout(RETRY_MIN, changes.changed()).await);
        }
    }

    /// Removes the delivered batches with these sequence numbers from their outbox. Returns whether
    /// that succeeded.
    pub(super) async fn trim_delivered(&self, numbers: &[u64]) -> bool {
        for some in numbers.chunks(RELAY_PARCELS_MAX) {
            let command = TrimRelayed {
                numbers: some.to_vec(),
            }
            .into();
            if !matches!(self.shard.proposer.propose(command).await, Ok(Ok(_))) {
                sleep(RETRY_MIN).await;
                return false;
            }
        }
        true
    }
}

impl Service {
    /// Relays an outbox whose target partition may forward the messages to further partitions.
    /// Returns once all have reached their final partitions and the outbox is empty.
    pub(super) async fn drain_multi_hop_outbox(&self, served: &Served, outbox: &Outbound) {
        tokio::select! {
            biased;
            () = self.send_new_parcels(served, outbox) => {}
            () = self.poll_and_trim_accepted(served, outbox) => {}
        }
    }

    async fn send_new_parcels(&self, served: &Served, outbox: &Outbound) {
        let mut changes = served.shard.hub.transit_changes();
        let from = |first| {
            read::waiting_from(&served.shard.state().read(), &outbox.key, first).unwrap_or_default()
        };
        loop {
            changes.mark_unchanged();
            let new = from(served.accepted_below(outbox));
            if new.is_empty() {
                if served.is_outbox_empty(outbox) || changes.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if let Some(last) = new.last().filter(|_| outbox.cargo == Cargo::Joins) {
                served
                    .await_earlier_parcels(
                        outbox,
                        served.accepted_below(outbox)..last.numbers.start,
                    )
                    .await;
            }
            let numbers = new.iter().map(|parcel| parcel.numbers.start).collect();
            let sent = self
                .send_relay(served, outbox, outbox.target, numbers)
                .await;
            let whole = &new[..new.partition_point(|parcel| parcel.numbers.end <= sent.next)];
            let starts = whole.iter().map(|parcel| parcel.numbers.start);
            let arrived = Vec::from_iter(starts.filter(|number| !sent.pending.contains(number)));
            if let Some(last) = whole.last()
                && served.trim_delivered(&arrived).await
            {
                served
                    .relays
                    .taken
                    .lock()
                    .insert(outbox.key.clone(), last.numbers.end);
            }
        }
    }

    /// Removes batches from the outbox once they have reached their final partitions. To find out,
    /// it polls the target partition about the accepted batches, page by page. Never returns.
    async fn poll_and_trim_accepted(&self, served: &Served, outbox: &Outbound) {
        let mut first = 0;
        let mut end = 0;
        let mut changed_at = Instant::now();
        loop {
            sleep(changed_at.elapsed().clamp(FOLLOW_PAUSE_MIN, RETRY_MAX)).await;
            if std::mem::replace(&mut end, served.accepted_below(outbox)) != end {
                changed_at = Instant::now();
            }
            let page =
                |first| read::parcel_numbers(&served.shard.state().read(), &outbox.key, first..end);
            let mut numbers = page(first).unwrap_or_default();
            if numbers.is_empty() {
                numbers = page(0).unwrap_or_default();
            }
            let Some(last) = numbers.last() else { continue };
            first = last + 1;
            let question = read::relay(&served.shard.state().read(), outbox, outbox.target, &[]);
            let answer = self
                .deliver_with_detour(
                    served,
                    question.unwrap_or_default(),
                    Purpose::Follow(numbers.clone()),
                    true,
                )
                .await;
            let Ok(answer) = answer else { continue };
            numbers.retain(|number| answer.pending.binary_search(number).is_err());
            if !numbers.is_empty() && served.trim_delivered(&numbers).await {
                changed_at = Instant::now();
            }
        }
    }
}
