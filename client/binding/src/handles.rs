//! Objects that the host language refers to by number.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_client::Error;

/// Open objects by handle number. The host language chooses the numbers. It can therefore close an
/// object even after abandoning the call that opens the object.
pub(crate) struct Handles<T> {
    kind: &'static str,
    open: Mutex<BTreeMap<u64, Arc<T>>>,
}

impl<T> Handles<T> {
    pub(crate) fn new(kind: &'static str) -> Self {
        Self {
            kind,
            open: Mutex::default(),
        }
    }

    pub(crate) fn insert(&self, id: u64, object: impl Into<Arc<T>>) {
        self.open.lock().insert(id, object.into());
    }

    pub(crate) fn get(&self, id: u64) -> Result<Arc<T>, Error> {
        self.open
            .lock()
            .get(&id)
            .cloned()
            .ok_or(Error::Closed(self.kind))
    }

    pub(crate) fn remove(&self, id: u64) -> Option<Arc<T>> {
        self.open.lock().remove(&id)
    }

    pub(crate) fn clear(&self) {
        self.open.lock().clear();
    }
}
