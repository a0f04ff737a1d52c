//! The parsed schemas that a shard's leader validates with.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_schema::Schema;
use tokio::time::Instant;

use super::turns::Turns;

/// The limit on the estimated memory of all cached schemas.
const BYTES_MAX: usize = 128 << 20;
const LOOKUP_BYTES: usize = 512;
/// How long a cached schema lookup is trusted, in case the notice of the schema's deletion is lost.
const LOOKUP_TTL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Validators {
    cache: Mutex<Cache>,
    /// Per-namespace locks, so that a namespace occupies at most one thread with parsing or
    /// validation.
    pub(crate) turns: Turns,
}

#[derive(Default)]
struct Cache {
    namespaces: BTreeMap<String, Cached>,
    /// Incremented to invalidate the cache: lookups from earlier generations are repeated.
    generation: u64,
}

#[derive(Default)]
struct Cached {
    lookups: BTreeMap<Key, Lookup>,
    /// The parsed schemas, by the hash of their texts, so that queues share them.
    schemas: BTreeMap<String, Arc<Schema>>,
    bytes: usize,
}

/// A schema id, and optionally the queue whose subject must contain that schema.
pub(crate) type Key = (u32, Option<String>);

struct Lookup {
    schema: Arc<Schema>,
    at: Instant,
    generation: u64,
}

impl Validators {
    /// Marks all cached lookups as stale, because schemas may have been deleted.
    pub(crate) fn mark_stale(&self) {
        self.cache.lock().generation += 1;
    }

    pub(crate) fn generation(&self) -> u64 {
        self.cache.lock().generation
    }

    /// The result of an earlier lookup, and whether it is still trusted.
    pub(crate) fn cached_lookup(&self, namespace: &str, key: &Key) -> Option<(Arc<Schema>, bool)> {
        let cache = self.cache.lock();
        let found = cache.namespaces.get(namespace)?.lookups.get(key)?;
        let is_fresh = found.generation == cache.generation && found.at.elapsed() < LOOKUP_TTL;
        Some((found.schema.clone(), is_fresh))
    }

    /// Records the result of a lookup that began in `generation`.
    pub(crate) fn remember(
        &self,
        namespace: &str,
        key: Key,
        schema: Option<Arc<Schema>>,
        generation: u64,
    ) {
        let mut cache = self.cache.lock();
        if let Some(cached) = cache.namespaces.get_mut(namespace)
            && cached.lookups.remove(&key).is_some()
        {
            cached.bytes -= LOOKUP_BYTES;
        }
        if let Some(schema) = schema {
            let at = Instant::now();
            let lookup = Lookup {
                schema,
                at,
                generation,
            };
            let cached = cache.reserve(namespace, LOOKUP_BYTES);
            cached.lookups.insert(key, lookup);
        }
    }

    pub(crate) fn add_parsed(&self, namespace: &str, hash: String, schema: Arc<Schema>) {
        let mut cache = self.cache.lock();
        let cached = cache.reserve(namespace, schema.memory_bytes());
        cached.schemas.insert(hash, schema);
    }

    pub(crate) fn parsed(&self, namespace: &str, hash: &str) -> Option<Arc<Schema>> {
        let cache = self.cache.lock();
        cache.namespaces.get(namespace)?.schemas.get(hash).cloned()
    }
}

impl Cache {
    /// Reserves `bytes` in the cache for a namespace, and returns its entries. Evicts the largest
    /// namespaces until the bytes fit.
    fn reserve(&mut self, namespace: &str, bytes: usize) -> &mut Cached {
        let all = &mut self.namespaces;
        while all.values().map(|it| it.bytes).sum::<usize>() + bytes > BYTES_MAX
            && let Some((largest, _)) = all.iter().max_by_key(|(_, it)| it.bytes)
        {
            all.remove(&largest.clone());
        }
        let cached = all.entry(namespace.into()).or_default();
        cached.bytes += bytes;
        cached
    }
}

#[test]
fn full_cache_evicts_only_the_largest_namespace() {
    let mut cache = Cache::default();
    cache.reserve("small", 1);
    for _ in 0..10 {
        cache.reserve("large", BYTES_MAX / 3);
        assert_eq!(cache.namespaces["small"].bytes, 1);
        assert!(cache.namespaces["large"].bytes < BYTES_MAX);
    }
}
