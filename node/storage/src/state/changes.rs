//! Collects the keys that applied entries change, so that a copy of the live state can be brought
//! up to date.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::State;
use super::overlay::Overlay;

/// The keys that were written or deleted since the last call to `take`. Dropping this value stops
/// collecting keys.
pub struct Changes(Arc<Collected>);

/// The changed keys collected so far; `None` if the set is incomplete, as after an overflow.
pub(crate) struct Collected(Mutex<Option<Keys>>);

struct Keys {
    all: BTreeSet<Bytes>,
    bytes_left: usize,
    bytes_max: usize,
}

impl State {
    /// Starts collecting changed keys, up to a total key size of `bytes_max`. Only one collection
    /// can be active, so an earlier one is invalidated.
    pub fn collect_changes(&self, bytes_max: usize) -> Changes {
        let collected = Arc::new(Collected(Mutex::new(Some(Keys::new(bytes_max)))));
        let earlier = std::mem::replace(&mut *self.core.changes.lock(), Arc::downgrade(&collected));
        earlier.upgrade().inspect(|it| it.invalidate());
        Changes(collected)
    }
}

impl Changes {
    /// Takes the keys changed since the last call. While the caller holds a `StateReader`, the keys
    /// match that reader's view exactly. Returns `None` if too many keys changed, or if a snapshot
    /// has replaced the state.
    pub fn take(&self) -> Option<BTreeSet<Bytes>> {
        let mut keys = self.0.0.lock();
        let keys = keys.as_mut()?;
        Some(std::mem::replace(keys, Keys::new(keys.bytes_max)).all)
    }
}

impl Collected {
    pub(super) fn add(&self, changes: &Overlay) {
        let mut collected = self.0.lock();
        let Some(keys) = collected.as_mut() else {
            return;
        };
        if changes
            .iter()
            .try_for_each(|(key, _)| keys.add(key))
            .is_none()
        {
            *collected = None;
        }
    }

    pub(super) fn invalidate(&self) {
        *self.0.lock() = None;
    }
}

impl Keys {
    fn new(bytes_max: usize) -> Self {
        Self {
            all: BTreeSet::new(),
            bytes_left: bytes_max,
            bytes_max,
        }
    }

    fn add(&mut self, key: &[u8]) -> Option<()> {
        if !self.all.contains(key) {
            self.bytes_left = self.bytes_left.checked_sub(key.len())?;
            self.all.insert(Bytes::copy_from_slice(key));
        }
        Some(())
    }
}
