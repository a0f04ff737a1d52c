//! Finds and parses the schemas that a shard's leader validates with.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_machine::command::PREFIX_RULE;
use quorate_machine::read::QueueRule;
use quorate_schema::Schema;
use quorate_terms::partitions::split;
use tokio::time::timeout;

use super::registry::{Bundle, Registry, await_turn};
use super::{Deleted, SchemaError};
use crate::access::Principal;
use crate::error::CommandError;
use crate::partitions::relay::probe;
use crate::served::Served;
use crate::served::validators::Key;
use crate::{Context, Service};

impl Service {
    /// Returns the parsed schema with this id. `None` if the queue's schema rule does not allow the
    /// id, or the registry lacks it.
    pub(crate) async fn validator(
        &self,
        served: &Served,
        namespace: &str,
        rule: &QueueRule,
        id: u32,
    ) -> Result<Option<Arc<Schema>>, CommandError> {
        let namespace = split(namespace).0;
        let key = (id, (rule.rule == PREFIX_RULE).then(|| rule.queue.clone()));
        let validators = &served.validators;
        let generation = validators.generation();
        let look_up = || self.look_up_schema(served, namespace, &key);
        let schema = match validators.cached_lookup(namespace, &key) {
            Some((schema, true)) => return Ok(Some(schema)),
            // Refresh the stale schema, but fall back to it so that publishing continues while
            // partition 0 is down.
            Some((stale, false)) => match timeout(probe::TIMEOUT, look_up()).await {
                Ok(Ok(found)) => found,
                _ => Some(stale),
            },
            None => look_up().await?,
        };
        validators.remember(namespace, key, schema.clone(), generation);
        Ok(schema)
    }

    /// Fetches and parses a schema. The future is boxed to break a type cycle: serving a relay can
    /// fetch a schema, which sends a relay.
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
            let turn = await_turn(&validators.turns, namespace).await?;
            // Check the cache again: the previous holder of the lock may have parsed this schema.
            if let Some(schema) = validators.parsed(namespace, &hash) {
                return Ok(Some(schema));
            }
            let failed = |why| CommandError::Internal(format!("cannot parse schema {id}: {why}"));
            let parsed = self.run_blocking(move || (bundle.parse(), turn)).await;
            let (parsed, _turn) = parsed.ok_or_else(|| failed("its thread failed".into()))?;
            let schema = Arc::new(parsed.map_err(|why| failed(why.to_string()))?);
            validators.add_parsed(namespace, hash, schema.clone());
            Ok(Some(schema))
        })
    }

    /// Reads a schema on the leader of partition 0. If `of_queue` is set, the schema must be a
    /// version of that queue's schema subject.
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
