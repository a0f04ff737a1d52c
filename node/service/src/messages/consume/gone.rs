//! Tracks leases that a settle response reported as revoked, so that a late notification cannot
//! deliver them.

use std::collections::BTreeMap;

use quorate_machine::effect::Lease;

/// Leases that a settle response reported as revoked, kept until the revocation notification
/// arrives. A lease's assignment notification may still be in flight, and must not cause a delivery
/// after that response.
#[derive(Default)]
pub(super) struct RevokedLeases {
    /// Each lease's message count, keyed by its first token, which is unique.
    counts: BTreeMap<u64, u32>,
}

impl RevokedLeases {
    pub(super) fn add(&mut self, revoked: &[Lease]) {
        self.counts
            .extend(revoked.iter().map(|lease| (lease.first_token, lease.count)));
    }

    pub(super) fn contains(&self, token: u64) -> bool {
        let last = self.counts.range(..=token).next_back();
        last.is_some_and(|(first, count)| token - first < u64::from(*count))
    }

    pub(super) fn forget(&mut self, revoked: &Lease) {
        self.counts.remove(&revoked.first_token);
    }
}
