//! Lets a namespace's requests of one kind run one at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// One lock per namespace.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    pub(crate) fn of(&self, namespace: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut all = self.0.lock();
        all.retain(|_, turn| turn.strong_count() > 0);
        let turn = all
            .get(namespace)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        all.insert(namespace.into(), Arc::downgrade(&turn));
        turn
    }
}
