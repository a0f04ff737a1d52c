//! A queue's entry in a definitions file, and its conversion to and from client settings.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{DeliveryOrder, QueueOptions, QueueSpec};

use super::subscription::Subscription;
use super::topology::Options;
use super::values::{self, Size, Span, non_default, section};
use crate::Failure;

section! {
    Queue {
        kafka_topic: bool,
        partitions: Option<u32>,
        // generated: definition-fields queue ..on_full
        ttl: Option<Span>,
        priorities: bool,
        max_length: u64,
        max_bytes: Size,
        on_full: values::OnFull,
        // end generated
        retain: Retain,
        routes: BTreeSet<String>,
        // generated: definition-fields queue trace_bytes..
        trace: Size,
        compression: Option<values::Compression>,
        workflow: bool,
        keep_runs: Option<Span>,
        journal_entries: u64,
        journal_bytes: Size,
        schema_id: u64,
        schema_prefix: bool,
        // end generated
        options: Option<Options>,
        subscriptions: BTreeMap<String, Subscription>,
    }
}

section! {
    Retain {
        until_done: bool,
        r#for: Option<Span>,
        size: Size,
        count: u64,
        latest_per_key: bool,
    }
}

impl Queue {
    /// Converts settings, omitting defaults so that equivalent queues compare equal. Leaves
    /// partitions, options and subscriptions unset.
    pub(super) fn of(spec: QueueSpec) -> Result<Self, Failure> {
        let retain = spec.retain;
        Ok(Self {
            kafka_topic: false,
            partitions: None,
            // generated: definition-from-spec queue
            ttl: spec.ttl.map(Span),
            priorities: spec.priorities.unwrap_or_default(),
            max_length: spec.max_length.unwrap_or_default(),
            max_bytes: Size(spec.max_bytes.unwrap_or_default()),
            on_full: spec.on_full.unwrap_or_default().try_into()?,
            trace: Size(spec.trace_bytes.unwrap_or_default()),
            compression: non_default(spec.compression.unwrap_or_default().try_into()?),
            workflow: spec.workflow.unwrap_or_default(),
            keep_runs: spec.keep_runs.map(Span),
            journal_entries: spec.journal_entries.unwrap_or_default(),
            journal_bytes: Size(spec.journal_bytes.unwrap_or_default()),
            schema_id: spec.schema_id.unwrap_or_default(),
            schema_prefix: spec.schema_prefix.unwrap_or_default(),
            // end generated
            retain: Retain {
                until_done: retain.until_done && retain != quorate_client::Retain::until_done(),
                r#for: retain.age.map(Span),
                size: Size(retain.bytes.unwrap_or(0)),
                count: retain.count.unwrap_or(0),
                latest_per_key: retain.latest_per_key,
            },
            routes: spec.routes.into_iter().collect(),
            options: None,
            subscriptions: BTreeMap::new(),
        })
    }

    /// Rejects a Kafka topic that does not exist yet. An import could only create an ordinary
    /// queue, which would lack the topic's settings and reject Kafka transactions.
    pub(super) fn check_kafka_topic_exists(&self, existing: Option<&Self>) -> Result<(), Failure> {
        if !self.kafka_topic || existing.is_some_and(|existing| existing.kafka_topic) {
            return Ok(());
        }
        Err(Failure::new(
            "it is a Kafka topic in the file, and the cluster has no such topic",
            "create the topic with a Kafka client first, or remove it from the file",
        ))
    }

    /// Rejects settings that a partitioned queue cannot have. The cluster would reject them too,
    /// but by then the import may have created data shards, which are permanent.
    pub(super) fn check_partitioned(&self) -> Result<(), Failure> {
        let unsupported = |what: String| {
            Err(Failure::new(
                format!("a partitioned queue cannot have {what}"),
                "remove that, or use a queue without partitions",
            ))
        };
        for (name, sub) in &self.subscriptions {
            if sub.settings()?.order == DeliveryOrder::Total {
                return unsupported(format!("total order, as in the subscription {name}"));
            }
            if sub.limits.rate != 0 || sub.limits.max_concurrency != 0 {
                return unsupported(format!(
                    "rate or max-concurrency limits, as in the subscription {name}"
                ));
            }
        }
        let options = QueueOptions::from(self.options.clone().unwrap_or_default());
        let refused = [
            ("auto-delete", options.auto_delete),
            ("expires", options.expires.is_some()),
            ("single-active", options.single_active),
            ("ready-limit", options.ready_limit.is_some()),
            ("dead-letter-exchange", options.dead_letter.is_some()),
        ];
        match refused.into_iter().find(|(_, is_set)| *is_set) {
            Some((name, _)) => unsupported(format!("the option {name}")),
            None => Ok(()),
        }
    }

    /// The queue's own settings.
    pub(super) fn settings(&self) -> QueueSpec {
        let mut spec = QueueSpec::new();
        // generated: definition-to-spec queue
        spec.ttl = self.ttl.and_then(|span| non_default(span.0));
        spec.priorities = non_default(self.priorities);
        spec.max_length = non_default(self.max_length);
        spec.max_bytes = non_default(self.max_bytes.0);
        spec.on_full = non_default(self.on_full).map(Into::into);
        spec.trace_bytes = non_default(self.trace.0);
        spec.compression = self.compression.and_then(non_default).map(Into::into);
        spec.workflow = non_default(self.workflow);
        spec.keep_runs = self.keep_runs.and_then(|span| non_default(span.0));
        spec.journal_entries = non_default(self.journal_entries);
        spec.journal_bytes = non_default(self.journal_bytes.0);
        spec.schema_id = non_default(self.schema_id);
        spec.schema_prefix = non_default(self.schema_prefix);
        // end generated
        spec.routes = self.routes.iter().cloned().collect();
        spec.retain(quorate_client::Retain {
            until_done: self.retain.until_done,
            age: self.retain.r#for.map(|span| span.0),
            bytes: non_default(self.retain.size.0),
            count: non_default(self.retain.count),
            latest_per_key: self.retain.latest_per_key,
        })
    }
}
