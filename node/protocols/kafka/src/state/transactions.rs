//! The timers of transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How often the coordinator looks for due deadlines.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A namespace and a transactional id.
type Key = (String, String);

/// When the coordinator must next check each transactional id. A check may come early, but never
/// late.
#[derive(Default)]
pub(crate) struct Deadlines(Mutex<BTreeMap<Key, Instant>>);

impl Deadlines {
    pub(crate) fn add(&self, key: Key, in_ms: u64) {
        // Wait at least `CHECK_INTERVAL`. By then, the request that commits or aborts the
        // transaction has usually completed it, and the check has nothing to do.
        let at = Instant::now() + Duration::from_millis(in_ms).max(CHECK_INTERVAL);
        self.0
            .lock()
            .entry(key)
            .and_modify(|known| *known = at.min(*known))
            .or_insert(at);
    }

    pub(crate) fn take_due(&self) -> Vec<Key> {
        let now = Instant::now();
        let mut all = self.0.lock();
        all.extract_if(.., |_, at| *at <= now)
            .map(|(key, _)| key)
            .collect()
    }
}

/// The deadline of each producer that has announced transaction offsets but not sent them yet. The
/// offsets may come on another connection.
#[derive(Clone, Default)]
pub(crate) struct Announced(Arc<Mutex<BTreeMap<Key, Instant>>>);

/// A connection's handle to an entry in [`Announced`]. Each connection keeps only its latest
/// handle, so the map has at most one entry per connection.
pub(crate) struct Announcement {
    all: Announced,
    key: Key,
    pub(crate) deadline: Instant,
}

impl Announced {
    pub(crate) fn add(&self, key: Key, deadline: Instant) -> Announcement {
        self.0.lock().insert(key.clone(), deadline);
        Announcement {
            all: self.clone(),
            key,
            deadline,
        }
    }

    pub(crate) fn cancel(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}

impl Announcement {
    /// Removes the entry. Returns false if it was cancelled or replaced by a later one.
    pub(crate) fn remove(&self) -> bool {
        let mut all = self.all.0.lock();
        all.get(&self.key) == Some(&self.deadline) && all.remove(&self.key).is_some()
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.remove();
    }
}
