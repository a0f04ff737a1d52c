//! Remembers recent failures, to tell those of a message from those of the endpoint.

use std::collections::HashMap;

const POSTPONED_MAX: usize = 100_000;
/// How many messages in a row may be blamed for a failure that the endpoint could also cause.
const BLAMED_MAX: usize = 5;

/// What is known of a message that the endpoint has not taken.
#[derive(Clone, Copy, Default)]
pub(super) struct Postponed {
    /// How often it was refused or unanswered.
    pub(super) times: u32,
    /// The successes of all messages before the last time.
    successes: u64,
    /// It was unanswered as the endpoint went down, and may have crashed it.
    pub(super) is_suspect: bool,
}

/// Messages are named by their `webhook-id`.
#[derive(Default)]
pub(super) struct History {
    successes: u64,
    postponed: HashMap<String, Postponed>,
    /// Since the last success.
    blamed: Vec<String>,
}

impl History {
    pub(super) fn succeeded(&mut self) {
        self.successes += 1;
        self.blamed.clear();
    }

    pub(super) fn take(&mut self, id: &str) -> Postponed {
        self.postponed.remove(id).unwrap_or_default()
    }

    pub(super) fn postpone(&mut self, id: String, times: u32, is_suspect: bool) {
        let successes = self.successes;
        self.put(
            id,
            Postponed {
                times,
                successes,
                is_suspect,
            },
        );
    }

    pub(super) fn put(&mut self, id: String, state: Postponed) {
        if self.postponed.len() >= POSTPONED_MAX {
            self.postponed.clear();
        }
        self.postponed.insert(id, state);
    }

    /// Whether the endpoint has accepted another message since it last refused this one.
    pub(super) fn is_singled_out(&self, state: Postponed) -> bool {
        state.times > 0 && state.successes < self.successes
    }

    /// Blames a message, unless so many have failed that the endpoint is the likely cause.
    pub(super) fn blame(&mut self, id: &str) -> bool {
        let is_known = self.blamed.iter().any(|other| other == id);
        if !is_known && self.blamed.len() < BLAMED_MAX {
            self.blamed.push(id.into());
            return true;
        }
        is_known
    }
}
