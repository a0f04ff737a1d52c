//! The topics that are not created automatically for a while.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// For each namespace.
const TOPICS_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Why {
    /// Clients that still use it ask for it at once.
    Deleted,
    /// Its creator would go on with a topic that has other settings, and may delete its records.
    Refused,
}

impl Why {
    fn until(self) -> Instant {
        Instant::now() + Duration::from_secs(if self == Self::Deleted { 3 } else { 600 })
    }
}

/// By the hash of the name.
type Topics = BTreeMap<u64, (Instant, Why)>;

/// By namespace.
#[derive(Default)]
pub(crate) struct Withheld(Mutex<BTreeMap<String, Topics>>);

impl Withheld {
    pub(super) fn add(&self, namespace: &str, topic: &str, why: Why) {
        let mut all = self.0.lock();
        let own = all.entry(namespace.into()).or_default();
        if own.len() >= TOPICS_MAX {
            let mut ends = Vec::from_iter(own.values().map(|it| it.0));
            let (_, median, _) = ends.select_nth_unstable(TOPICS_MAX / 2);
            own.retain(|_, (until, _)| until > median);
        }
        own.insert(super::hash(topic), (why.until(), why));
    }

    /// A refused topic stays withheld for as long as clients keep asking for it.
    pub(super) fn contains(&self, namespace: &str, topic: &str) -> bool {
        let mut all = self.0.lock();
        let found = all.get_mut(namespace).and_then(|own| own.get_mut(&super::hash(topic)));
        let Some((until, why)) = found.filter(|it| it.0 > Instant::now()) else { return false };
        if *why == Why::Refused {
            *until = why.until();
        }
        true
    }
}
