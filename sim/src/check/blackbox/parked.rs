//! Infers from client responses when each message was parked (dead-lettered). The checks of
//! delivery order and attempt numbers need this: a parked message no longer blocks later ones, and
//! a redrive resets its attempts.
//!
//! In the checked queues, a message is parked only after too many consumers crash while holding it.
//! The exact moment is unknown. So a message that a client saw parked counts as parked from its
//! last delivery before the redrive until its first delivery after the redrive.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::check::history_index::QueueHistory;

/// For each message position: the periods in which the message was parked, as ranges of lease
/// tokens. A range runs from the last lease before the parking to the first lease after the
/// redrive.
pub(super) struct Parked(BTreeMap<u64, Vec<Range<u64>>>);

impl Parked {
    pub(super) fn of(queue: &QueueHistory<'_>) -> Self {
        let mut intervals: BTreeMap<u64, Vec<Range<u64>>> = BTreeMap::new();
        for (seen, position) in &queue.parked {
            let redriven = queue
                .redrives
                .iter()
                .copied()
                .find(|place| place > seen)
                .unwrap_or(usize::MAX);
            let leases = || {
                queue
                    .deliveries
                    .iter()
                    .filter(|row| row.position == *position)
            };
            let last = leases()
                .filter(|row| row.event < redriven)
                .map(|row| row.token)
                .max();
            let next = leases()
                .filter(|row| row.event > redriven)
                .map(|row| row.token)
                .min();
            intervals
                .entry(*position)
                .or_default()
                .push(last.unwrap_or(0)..next.unwrap_or(u64::MAX));
        }
        Parked(intervals)
    }

    /// Whether the message at `position` may have been parked when the lease `token` was granted
    /// for another message.
    pub(super) fn may_be_parked_at(&self, position: u64, token: u64) -> bool {
        self.intervals(position)
            .any(|interval| interval.contains(&token))
    }

    /// Whether `token` is the message's first observed lease after a redrive.
    pub(super) fn is_first_lease_after_redrive(&self, position: u64, token: u64) -> bool {
        self.intervals(position)
            .any(|interval| interval.end == token)
    }

    fn intervals(&self, position: u64) -> impl Iterator<Item = &Range<u64>> {
        self.0.get(&position).into_iter().flatten()
    }
}
