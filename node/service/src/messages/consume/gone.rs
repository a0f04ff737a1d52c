//! Tracks leases that a settle response reported as revoked, so that a late notification cannot
//! deliver them.

use std::collections::BTreeMap;

use quorate_machine::effect::Lease;

/// Leases that a settle response has reported as revoked. They are remembered so that a late
/// assignment notification does not deliver them after that response. Each is forgotten when its
/// revocation notification arrives.
#[derive(Default)]
pub(super) struct RevokedLeases {
    /// Each lease's message count, keyed by the lease's first token. Tokens are unique.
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
