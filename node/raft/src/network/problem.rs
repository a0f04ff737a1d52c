//! Deduplicates log messages about a failing peer, which is retried many times a second.

/// The last error that was logged about a peer, kept so that it is not logged again.
#[derive(Default)]
pub(super) struct Problem(Option<String>);

impl Problem {
    /// Records `problem` and returns whether it differs from the previous one.
    pub fn record_if_changed(&mut self, problem: &str) -> bool {
        self.0
            .replace(problem.to_owned())
            .is_none_or(|before| before != problem)
    }

    /// Forgets the last problem. Call this after a successful request.
    pub fn clear(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_peer_error_is_logged_only_once_until_it_clears() {
        let mut problem = Problem::default();
        let said = ["empty", "empty", "empty", "back", "empty"]
            .map(|what| problem.record_if_changed(what));
        assert_eq!(said, [true, false, false, true, true]);
        problem.clear();
        assert!(problem.record_if_changed("empty"), "it was well in between");
    }
}
