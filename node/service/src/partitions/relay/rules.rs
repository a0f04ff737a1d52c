//! Distributes schemas, and the rules that say which schema a queue enforces, from partition 0 to
//! the leaders of the other partitions.

use std::sync::Arc;
use std::time::Duration;

use quorate_machine::command::{
    Condition, PREFIX_RULE, Relay, Require, RequireVersion, SCHEMA_STATE_KEY, Transact, Validated,
};
use quorate_machine::read::{self, QueueRule};
use quorate_terms::partitions::bind;
use tokio::time::timeout;

use super::Purpose;
use super::probe::decode_all;
use crate::access::Principal;
use crate::error::{CommandError, Unavailable};
use crate::schemas::{Bundle, has_rules};
use crate::served::Served;
use crate::shards::Shard;
use crate::{Context, Service};

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Service {
    /// Fetches a schema from partition 0. If `of_queue` is set, the schema must be a version of
    /// that queue's schema subject.
    pub(crate) async fn fetch_schema(
        &self,
        namespace: &str,
        id: u32,
        of_queue: Option<&str>,
    ) -> Result<Option<Bundle>, CommandError> {
        let namespace = bind(namespace, 0);
        let first = self.0.directory.catalogue().shard_of(&namespace);
        let command = Relay {
            namespace,
            queue: of_queue.unwrap_or_default().into(),
            ..Relay::default()
        };
        let answer = self.deliver(command, Purpose::Schema(id)).await;
        let schema = answer.map_err(|_| Unavailable::ShardDown(first))?.schema;
        Ok(decode_all(Some(schema).filter(|it| !it.is_empty()))?.pop())
    }

    /// Sends a queue's new schema rule to the other partitions, as a [`Purpose::NewRule`]. An
    /// unreachable partition learns the rule when it next probes partition 0.
    pub(crate) async fn report_rule(&self, shard: &Shard, namespace: &str, rule: QueueRule) {
        let all = read::partition_shards(&shard.state().read(), namespace).unwrap_or_default();
        let report = |partition| {
            let command = Relay {
                namespace: bind(namespace, partition),
                ..Relay::default()
            };
            let purpose = Purpose::NewRule(rule.clone());
            timeout(REPORT_TIMEOUT, self.deliver(command, purpose))
        };
        futures::future::join_all(all.into_keys().map(report)).await;
    }

    /// Caches the schema rule from a [`Purpose::NewRule`], so that it applies even if partition 0
    /// then fails.
    pub(super) async fn learn_rule(
        &self,
        served: &Arc<Served>,
        namespace: &str,
        rule: QueueRule,
    ) -> Result<(), CommandError> {
        if rule.queue.is_empty() {
            served.validators.mark_stale();
            return Ok(());
        }
        {
            let mut probed = served.relays.probed.lock();
            probed.clear_if_full();
            probed.reports += 1;
            let key = (bind(namespace, 0), rule.queue.clone());
            probed
                .rules
                .insert(key, Some(rule.clone()).filter(|it| it.rule != 0));
        }
        if rule.rule != 0 && !has_rules(served, namespace)? {
            // Record in the Raft log that the namespace has schema rules. This partition's next
            // leader then refuses publishes until it has learned the rule from partition 0.
            let context = Context::new(Principal::Node, namespace.into(), Some(served.clone()));
            // A transaction must not be empty, so require that the schema registry's key is absent.
            // That always holds here, because only partition 0 has the key.
            let absent = Condition::Version(RequireVersion {
                key: SCHEMA_STATE_KEY.into(),
                version: 0,
            });
            let record = Transact {
                require: vec![Require {
                    condition: Some(absent),
                }],
                namespace: namespace.into(),
                validated: vec![Validated::default()],
                ..Transact::default()
            };
            self.propose(&context.preauthorized(false), record).await?;
        }
        if ![0, PREFIX_RULE].contains(&rule.rule) {
            self.validator(served, namespace, &rule, rule.rule).await?;
        }
        Ok(())
    }
}
