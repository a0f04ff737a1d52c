//! Validates bodies against one queue's rule, with the schemas that a shard's leader has cached.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_machine::command::PREFIX_RULE;
use quorate_machine::read::QueueRule;
use quorate_machine::reply::Refusal;
use quorate_schema::{Prefixed, Schema, Violation};
use quorate_terms::partitions::split;

use super::registry::{Bundle, Registry};
use super::{Deleted, SchemaError};
use crate::access::Principal;
use crate::error::CommandError;
use crate::served::Served;
use crate::served::turns::Turns;
use crate::{Context, Service};

/// The size of the cached schemas' texts. Each schema counts as at least [`SCHEMA_BYTES_MIN`].
const CACHED_BYTES_MAX: usize = 16 << 20;
const SCHEMA_BYTES_MIN: usize = 2048;
/// Up to this many bodies with this total size need no thread. Their limits on steps add up to a
/// few milliseconds.
const INLINE_BODIES_MAX: usize = 4;
const INLINE_BYTES_MAX: usize = 4096;

/// A body, with its message's index in the request.
pub(super) type Body = (u32, Bytes);

/// The parsed schemas of a shard's queues.
#[derive(Default)]
pub(crate) struct Validators {
    cache: Mutex<Cache>,
    /// A namespace occupies at most one thread.
    turns: Turns,
}

/// An id never gets another schema, so entries do not expire.
#[derive(Default)]
struct Cache {
    /// By namespace, rule and id.
    schemas: BTreeMap<(String, QueueRule, u32), Arc<Schema>>,
    bytes: usize,
}

/// Which violations a validation returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Report {
    First,
    All,
}

/// A body that breaks a rule.
pub(super) struct Invalid {
    pub index: u32,
    violation: Violation,
}

impl Invalid {
    pub(super) fn into_refusal(self, queue: &str) -> Refusal {
        Refusal::SchemaViolation {
            queue: queue.into(),
            index: self.index,
            pointer: self.violation.field.into(),
            problem: self.violation.problem.into(),
        }
    }
}

impl Service {
    /// Returns the bodies that break the rule.
    pub(super) async fn validate_bodies(
        &self,
        served: &Arc<Served>,
        namespace: &str,
        rule: &QueueRule,
        bodies: Vec<Body>,
        report: Report,
    ) -> Result<Vec<Invalid>, CommandError> {
        let namespace = split(namespace).0;
        let is_prefixed = rule.rule == PREFIX_RULE;
        let mut schemas = BTreeMap::new();
        let mut work = Vec::with_capacity(bodies.len());
        for (index, body) in bodies {
            let id = match is_prefixed {
                true => Prefixed::of(&body).map(|it| it.id),
                false => Ok(rule.rule),
            };
            if let Ok(id) = id
                && !schemas.contains_key(&id)
            {
                schemas.insert(id, self.validator(served, namespace, rule, id).await?);
            }
            let schema = id.and_then(|id| schemas[&id].clone().ok_or_else(|| unknown(rule, id)));
            let is_last = schema.is_err() && report == Report::First;
            work.push((index, schema, body));
            if is_last {
                break;
            }
        }
        let bytes: usize = work.iter().map(|(.., body)| body.len()).sum();
        let is_small = work.len() <= INLINE_BODIES_MAX && bytes <= INLINE_BYTES_MAX;
        let validate = move || {
            let invalid = work.into_iter().filter_map(|(index, schema, body)| {
                let checked = schema.and_then(|schema| match is_prefixed {
                    true => schema.validate_prefixed(Prefixed::of(&body)?),
                    false => schema.validate(&body),
                });
                checked.err().map(|violation| Invalid { index, violation })
            });
            match report {
                Report::First => invalid.take(1).collect(),
                Report::All => invalid.collect(),
            }
        };
        match is_small {
            true => Ok(validate()),
            false => self.compute_in_turn(served, namespace, validate).await,
        }
    }

    /// The schema with an id, unless the rule does not allow it or the registry lacks it.
    async fn validator(
        &self,
        served: &Arc<Served>,
        namespace: &str,
        rule: &QueueRule,
        id: u32,
    ) -> Result<Option<Arc<Schema>>, CommandError> {
        let key = (namespace.to_owned(), rule.clone(), id);
        if let Some(schema) = served.validators.cache.lock().schemas.get(&key) {
            return Ok(Some(schema.clone()));
        }
        let of_queue = (rule.rule == PREFIX_RULE).then_some(rule.queue.as_str());
        let Some(bundle) = self.fetch_schema_boxed(namespace, id, of_queue).await? else {
            return Ok(None);
        };
        let bytes = bundle.bytes().max(SCHEMA_BYTES_MIN);
        let parsed = self.compute_in_turn(served, namespace, move || bundle.parse());
        let unreadable = |why| CommandError::Internal(format!("cannot parse schema {id}: {why}"));
        let schema = Arc::new(parsed.await?.map_err(unreadable)?);
        let mut cache = served.validators.cache.lock();
        if cache.bytes + bytes > CACHED_BYTES_MAX {
            *cache = Cache::default();
        }
        if cache.schemas.insert(key, schema.clone()).is_none() {
            cache.bytes += bytes;
        }
        Ok(Some(schema))
    }

    /// Has a named type, because serving a relay can fetch a schema, which sends a relay.
    fn fetch_schema_boxed<'a>(
        &'a self,
        namespace: &'a str,
        id: u32,
        of_queue: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<Bundle>, CommandError>> {
        Box::pin(self.fetch_schema(namespace, id, of_queue))
    }

    /// Runs `work` on a thread, which keeps the namespace's turn even if the caller goes away.
    async fn compute_in_turn<T: Send + 'static>(
        &self,
        served: &Served,
        namespace: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        let turn = served.validators.turns.of(namespace).lock_owned().await;
        let done = self.run_blocking(move || (work(), turn).0).await;
        done.ok_or_else(|| CommandError::Internal("failed to validate a body".into()))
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
fn subject_of(queue: &str) -> String {
    format!("{queue}-value")
}

fn unknown(rule: &QueueRule, id: u32) -> Violation {
    let problem = match rule.rule {
        PREFIX_RULE => format!(
            "no version of {:?} has the id {id}",
            subject_of(&rule.queue)
        ),
        _ => format!("the queue's schema, with the id {id}, is not registered"),
    };
    Violation {
        field: String::new(),
        problem,
    }
}
