//! Wakes clients that wait for a change to a key of the key-value store, or to a queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_budget::{Budget, Permit};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The limit on watches per shard. One namespace may use three quarters of it, which is 65,536
/// watches, if no other namespace has any.
const WATCHES_MAX: usize = 87_382;

/// The waiters, by a key's hash or a queue's id. A collision only causes a spurious wake-up.
pub struct Watches {
    by_key: Mutex<BTreeMap<u64, (Arc<Notify>, usize)>>,
    budget: Budget,
}

impl Default for Watches {
    fn default() -> Self {
        Self {
            by_key: Mutex::default(),
            budget: Budget::new(WATCHES_MAX),
        }
    }
}

impl Watches {
    /// Watches a key from now on, unless the owner has used up its share.
    pub fn add(self: &Arc<Self>, owner: &str, key: u64) -> Option<Watch> {
        let permit = self.budget.share(owner).try_acquire(1)?;
        let mut waiting = self.by_key.lock();
        let (changed, watches) = waiting.entry(key).or_default();
        *watches += 1;
        Some(Watch {
            changed: Arc::clone(changed),
            key,
            all: Arc::clone(self),
            _permit: permit,
        })
    }

    /// Wakes the watches of a key that has changed.
    pub fn notify(&self, key: u64) {
        if let Some((changed, _)) = self.by_key.lock().get(&key) {
            changed.notify_waiters();
        }
    }
}

/// A watch on one key, unregistered on drop.
pub struct Watch {
    changed: Arc<Notify>,
    key: u64,
    all: Arc<Watches>,
    _permit: Permit,
}

impl Watch {
    /// Completes when the key changes. Any change after this call counts, even one before the
    /// future is first polled.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut waiting = self.all.by_key.lock();
        if let Some((_, watches)) = waiting.get_mut(&self.key) {
            *watches -= 1;
            if *watches == 0 {
                waiting.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_cannot_take_the_watches_of_another() {
        let watches = Arc::new(Watches::default());
        let taken = Vec::from_iter(std::iter::from_fn(|| watches.add("shop", 1)));
        assert_eq!(taken.len(), 65_536);
        assert!(watches.add("bank", 1).is_some());
    }

    #[tokio::test]
    async fn watch_is_notified_of_changes_and_unregistered_on_drop() {
        let watches = Arc::new(Watches::default());
        let first = watches.add("shop", 1).unwrap();
        let second = watches.add("shop", 1).unwrap();
        let changed = first.changed();
        watches.notify(2);
        watches.notify(1);
        changed.await;
        drop(first);
        let figures = || {
            let waiting = watches.by_key.lock();
            (watches.budget.used(), waiting.len())
        };
        assert_eq!(figures(), (1, 1));
        drop(second);
        assert_eq!(figures(), (0, 0));
    }
}
