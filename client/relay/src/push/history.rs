//! Remembers recent failures, to tell those of a message from those of the endpoint.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

const POSTPONED_MAX: usize = 100_000;
/// How many messages in a row may be blamed for a failure that the endpoint could also cause.
const BLAMED_MAX: usize = 5;
/// One more is blamed after this time, or an ordered subscription would stop for good.
const BLAME_INTERVAL: Duration = Duration::from_secs(60);

/// What is known of a message that the endpoint has not taken.
#[derive(Clone, Copy, Default)]
pub(super) struct Postponed {
    /// How often it was refused or unanswered.
    pub(super) times: u32,
    last: Option<Instant>,
    /// It was unanswered as the endpoint went down, and may have crashed it.
    pub(super) is_suspect: bool,
}

/// Messages are named by their `webhook-id`.
#[derive(Default)]
pub(super) struct History {
    /// When the latest successful request was sent.
    success: Option<Instant>,
    postponed: HashMap<String, Postponed>,
    /// Since the last success.
    blamed: VecDeque<(String, Instant)>,
}

impl History {
    pub(super) fn succeeded(&mut self, sent: Instant) {
        self.success = self.success.max(Some(sent));
        self.blamed.clear();
    }

    pub(super) fn take(&mut self, id: &str) -> Postponed {
        self.postponed.remove(id).unwrap_or_default()
    }

    /// Returns how many messages are postponed.
    pub(super) fn postpone(&mut self, id: String, times: u32, is_suspect: bool) -> usize {
        if self.postponed.len() >= POSTPONED_MAX {
            self.postponed.clear();
        }
        let last = Some(Instant::now());
        self.postponed.insert(
            id,
            Postponed {
                times,
                last,
                is_suspect,
            },
        );
        self.postponed.len()
    }

    /// Whether the endpoint has accepted a request that began after its last refusal of a message.
    pub(super) fn is_singled_out(&self, state: Postponed) -> bool {
        state.last.is_some() && state.last < self.success
    }

    /// Blames a message, unless so many have failed that the endpoint is the likely cause.
    pub(super) fn blame(&mut self, id: &str) -> bool {
        if self.blamed.iter().any(|(other, _)| other == id) {
            return true;
        }
        if self
            .blamed
            .back()
            .is_some_and(|(_, at)| at.elapsed() >= BLAME_INTERVAL)
        {
            self.blamed.pop_front();
        }
        let has_space = self.blamed.len() < BLAMED_MAX;
        self.blamed
            .extend(has_space.then(|| (id.into(), Instant::now())));
        has_space
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn five_messages_in_a_row_are_blamed_and_then_one_a_minute() {
        let mut history = History::default();
        let mut blamed = |ids: &str| {
            ids.matches(|id: char| history.blame(&id.to_string()))
                .count()
        };
        assert_eq!(blamed("abcdefga"), 6);
        tokio::time::advance(BLAME_INTERVAL).await;
        assert_eq!(blamed("fgh"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_request_that_began_after_a_refusal_singles_its_message_out() {
        let mut history = History::default();
        let early = Instant::now();
        tokio::time::advance(Duration::from_secs(1)).await;
        history.postpone("a".into(), 1, false);
        let state = history.take("a");
        tokio::time::advance(Duration::from_secs(1)).await;
        history.succeeded(early);
        assert!(!history.is_singled_out(state));
        history.succeeded(Instant::now());
        assert!(history.is_singled_out(state));
    }
}
