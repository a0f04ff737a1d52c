//! The parsed schemas that a shard's leader validates with.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_machine::command::PREFIX_RULE;
use quorate_machine::read::QueueRule;
use quorate_schema::Schema;
use quorate_terms::partitions::split;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};

use super::registry::{Bundle, Registry, await_turn};
use super::{Deleted, SchemaError};
use crate::access::Principal;
use crate::error::CommandError;
use crate::partitions::relay::probe;
use crate::served::Served;
use crate::served::turns::Turns;
use crate::{Context, Service};

/// The estimated memory of all cached schemas.
const BYTES_MAX: usize = 128 << 20;
const LOOKUP_BYTES: usize = 512;
/// How long a lookup is trusted, in case the report of a deletion is lost.
const LOOKUP_TTL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Validators {
    cache: Mutex<Cache>,
    /// A namespace occupies at most one thread.
    turns: Turns,
}

#[derive(Default)]
struct Cache {
    namespaces: BTreeMap<String, Cached>,
    /// Lookups from earlier generations are repeated.
    generation: u64,
}

#[derive(Default)]
struct Cached {
    lookups: BTreeMap<Key, Lookup>,
    /// By [`Bundle::hash`], so that queues share them.
    schemas: BTreeMap<String, Arc<Schema>>,
    bytes: usize,
}

/// An id, and the queue whose subject must have it.
type Key = (u32, Option<String>);

#[derive(Clone)]
struct Lookup {
    schema: Arc<Schema>,
    at: Instant,
    generation: u64,
}

impl Validators {
    /// Called when schemas may have been deleted.
    pub(crate) fn outdate(&self) {
        self.cache.lock().generation += 1;
    }

    pub(super) async fn turn(&self, namespace: &str) -> Result<OwnedMutexGuard<()>, CommandError> {
        Ok(await_turn(&self.turns, namespace).await?)
    }

    fn parsed(&self, namespace: &str, hash: &str) -> Option<Arc<Schema>> {
        let cache = self.cache.lock();
        cache.namespaces.get(namespace)?.schemas.get(hash).cloned()
    }
}

impl Cache {
    /// Returns a namespace's entries, once `bytes` more fit. The largest namespace gives way.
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

    fn remember(&mut self, namespace: &str, key: Key, lookup: Option<Lookup>) {
        if let Some(cached) = self.namespaces.get_mut(namespace)
            && cached.lookups.remove(&key).is_some()
        {
            cached.bytes -= LOOKUP_BYTES;
        }
        if let Some(lookup) = lookup {
            let cached = self.reserve(namespace, LOOKUP_BYTES);
            cached.lookups.insert(key, lookup);
        }
    }
}

impl Service {
    /// The schema with an id, unless the rule does not allow it or the registry lacks it.
    pub(crate) async fn validator(
        &self,
        served: &Served,
        namespace: &str,
        rule: &QueueRule,
        id: u32,
    ) -> Result<Option<Arc<Schema>>, CommandError> {
        let namespace = split(namespace).0;
        let key = (id, (rule.rule == PREFIX_RULE).then(|| rule.queue.clone()));
        let (known, generation) = {
            let cache = served.validators.cache.lock();
            let cached = cache.namespaces.get(namespace);
            let known = cached.and_then(|it| it.lookups.get(&key));
            (known.cloned(), cache.generation)
        };
        let look_up = || self.look_up_schema(served, namespace, &key);
        let schema = match known {
            Some(known) if known.generation == generation && known.at.elapsed() < LOOKUP_TTL => {
                return Ok(Some(known.schema));
            }
            // Publishing goes on while partition 0 is down.
            Some(known) => match timeout(probe::TIMEOUT, look_up()).await {
                Ok(Ok(found)) => found,
                _ => Some(known.schema),
            },
            None => look_up().await?,
        };
        let lookup = schema.clone().map(|schema| Lookup {
            schema,
            at: Instant::now(),
            generation,
        });
        let mut cache = served.validators.cache.lock();
        cache.remember(namespace, key, lookup);
        Ok(schema)
    }

    /// Has a named type, because serving a relay can fetch a schema, which sends a relay.
    fn look_up_schema<'a>(
        &'a self,
        served: &'a Served,
        namespace: &'a str,
        (id, of_queue): &'a Key,
    ) -> BoxFuture<'a, Result<Option<Arc<Schema>>, CommandError>> {
        Box::pin(async move {
            let fetched = self.fetch_schema(namespace, *id, of_queue.as_deref());
            let Some(bundle) = fetched.await? else {
                return Ok(None);
            };
            let validators = &served.validators;
            let hash = bundle.hash();
            if let Some(schema) = validators.parsed(namespace, &hash) {
                return Ok(Some(schema));
            }
            let turn = validators.turn(namespace).await?;
            // The previous holder of the turn may have parsed it.
            if let Some(schema) = validators.parsed(namespace, &hash) {
                return Ok(Some(schema));
            }
            let failed = |why| CommandError::Internal(format!("cannot parse schema {id}: {why}"));
            let parsed = self.run_blocking(move || (bundle.parse(), turn)).await;
            let (parsed, _turn) = parsed.ok_or_else(|| failed("its thread failed".into()))?;
            let schema = Arc::new(parsed.map_err(|why| failed(why.to_string()))?);
            let mut cache = validators.cache.lock();
            let cached = cache.reserve(namespace, schema.memory_bytes());
            cached.schemas.insert(hash, schema.clone());
            Ok(Some(schema))
        })
    }

    /// Reads a schema on the leader of partition 0. With `of_queue`, it must be a version of that
    /// queue's subject.
    pub(crate) async fn load_schema(
        &self,
        served: Arc<Served>,
        namespace: &str,
        id: u32,
        of_queue: Option<&str>,
    ) -> Result<Option<Bundle>, CommandError> {
        let context = Context::new(Principal::Node, split(namespace).0.into(), Some(served));
        let load = async {
            let mut registry = Registry::open(self, &context).await?;
            if let Some(queue) = of_queue {
                let subject = registry.subject(&subject_of(queue))?;
                if !subject.visible(Deleted::Hidden).any(|it| it.id == id) {
                    return Err(SchemaError::UnknownId(id));
                }
            }
            registry.stored_bundle(id)
        };
        match load.await {
            Ok(bundle) => Ok(Some(bundle)),
            Err(SchemaError::Command(error)) => Err(error),
            Err(_) => Ok(None),
        }
    }
}

/// The subject under which Kafka's serializers register a topic's values.
pub(super) fn subject_of(queue: &str) -> String {
    format!("{queue}-value")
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
