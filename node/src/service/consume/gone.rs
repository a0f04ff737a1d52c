//! Tracks leases that a settle response reported as revoked, so that a late notification cannot deliver them.

use std::collections::BTreeMap;

use quorate_machine::effect::Lease;

/// Leases that an answer to a settle said were revoked, until the news say so too. The news that they were
/// assigned may still be under way: who gets the answer must not be handed them afterwards.
#[derive(Default)]
pub(super) struct Gone {
    /// How many there are, by the first token: no two have the same.
    counts: BTreeMap<u64, u32>,
}

impl Gone {
    pub(super) fn add(&mut self, revoked: &[Lease]) {
        self.counts
            .extend(revoked.iter().map(|lease| (lease.first_token, lease.count)));
    }

    pub(super) fn has(&self, token: u64) -> bool {
        let last = self.counts.range(..=token).next_back();
        last.is_some_and(|(first, count)| token - first < u64::from(*count))
    }

    pub(super) fn told(&mut self, revoked: &Lease) {
        self.counts.remove(&revoked.first_token);
    }
}
