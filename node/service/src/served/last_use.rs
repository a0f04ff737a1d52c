//! Remembers on a leader when each queue was last used in a certain way.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_terms::partitions::split;
use tokio::time::Instant;

/// The maximum number of tracked namespaces, and of tracked queues in each.
const REMEMBERED_MAX: usize = 1024;

/// The time of the last use, by namespace and queue. Only uses in partition 0 count.
#[derive(Default)]
pub(crate) struct LastUse(Mutex<BTreeMap<String, BTreeMap<String, Instant>>>);

impl LastUse {
    pub(crate) fn record(&self, namespace: &str, queue: &str) {
        let (namespace, None | Some(0)) = split(namespace) else {
            return;
        };
        let mut all = self.0.lock();
        let queues = get_or_insert(&mut all, namespace, BTreeMap::new);
        let now = Instant::now();
        *get_or_insert(queues, queue, || now) = now;
    }

    /// The namespace's queues that were used within `period`.
    pub(super) fn used_within(&self, namespace: &str, period: Duration) -> Vec<String> {
        let all = self.0.lock();
        let queues = all.get(split(namespace).0).into_iter().flatten();
        let recent = queues.filter(|(_, at)| at.elapsed() < period);
        recent.map(|(queue, _)| queue.clone()).collect()
    }
}

/// Returns the map's value for `name`, inserting one if needed; a full map evicts its first entry.
/// Allocates a key only for a new name.
fn get_or_insert<'a, V>(
    map: &'a mut BTreeMap<String, V>,
    name: &str,
    new: impl FnOnce() -> V,
) -> &'a mut V {
    if !map.contains_key(name) {
        if map.len() == REMEMBERED_MAX {
            map.pop_first();
        }
        map.insert(name.into(), new());
    }
    map.get_mut(name).expect("it was just inserted")
}
