//! Counts the deliveries that no client saw. The server numbers a subscription's deliveries from 1
//! with lease tokens, so each token that no client received stands for one such delivery.

use crate::check::history_index::QueueHistory;

/// The tokens of all deliveries, sorted and deduplicated.
pub(super) struct Tokens(Vec<u64>);

impl Tokens {
    pub(super) fn of(queue: &QueueHistory<'_>) -> Self {
        let mut tokens: Vec<u64> = queue
            .deliveries
            .iter()
            .map(|delivery| delivery.token)
            .collect();
        tokens.sort_unstable();
        tokens.dedup();
        Tokens(tokens)
    }

    /// Counts the unobserved leases strictly between two tokens.
    pub(super) fn count_unseen_between(&self, after: u64, before: u64) -> u64 {
        let from = self.0.partition_point(|token| *token <= after);
        let to = self.0.partition_point(|token| *token < before);
        before.saturating_sub(after + 1) - (to.saturating_sub(from)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::Tokens;

    #[test]
    fn counts_unobserved_lease_tokens() {
        let tokens = Tokens(vec![2, 3, 7]);
        assert_eq!(
            (
                tokens.count_unseen_between(0, 2),
                tokens.count_unseen_between(0, 8),
                tokens.count_unseen_between(2, 3),
                tokens.count_unseen_between(3, 7)
            ),
            (1, 4, 0, 3)
        );
    }
}
