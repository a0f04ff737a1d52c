//! Filters out redeliveries of messages that are already acknowledged. When a session resumes, the
//! server redelivers its leased messages. A transaction on another stream may acknowledge one of
//! them while the redelivery is in flight or buffered. The application must not see that
//! redelivery.

use std::collections::BTreeSet;

/// Tracks redelivered leases that a transaction has already committed. Only leases from earlier
/// streams are remembered, so the credit bounds their number.
#[derive(Debug, Default)]
pub(super) struct Resent {
    highest_token: u64,
    /// Tokens up to this one are from earlier streams, and may be redelivered.
    inherited: u64,
    committed: BTreeSet<u64>,
}

impl Resent {
    pub(super) fn record_received(&mut self, token: u64) {
        self.highest_token = self.highest_token.max(token);
    }

    /// Forgets the committed leases. The next attach happens after their commits, so the server
    /// will not redeliver them.
    pub(super) fn on_stream_lost(&mut self) {
        self.inherited = self.highest_token;
        self.committed.clear();
    }

    pub(super) fn commit(&mut self, token: u64) {
        if token <= self.inherited {
            self.committed.insert(token);
        }
    }

    pub(super) fn is_committed(&self, token: u64) -> bool {
        self.committed.contains(&token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_acked_in_a_transaction_is_remembered_only_while_it_could_be_redelivered() {
        let mut resent = Resent::default();
        resent.record_received(1);
        resent.on_stream_lost();
        for token in 1..1000 {
            resent.record_received(token);
            resent.commit(token);
        }
        assert_eq!(resent.committed, BTreeSet::from([1]));
        resent.on_stream_lost();
        assert!(resent.committed.is_empty());
    }
}
