//! The flags for a queue's own settings.

use std::time::Duration;

use quorate_client::{Client, QueueSpec};
use serde_json::{Map, Value};

use super::retain::{self, Rule, parse_rule};
use crate::{Failure, choices, units};

#[derive(clap::Args)]
pub(super) struct CreateFlags {
    // generated: create-flags queue ..on_full
    /// The time to live of new messages that have none of their own, counted from when they
    /// become due. 0 means no expiry [default: no expiry].
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    ttl: Option<Duration>,
    /// Whether messages may have priorities. Requires `--order` none in every subscription.
    #[arg(long)]
    priorities: bool,
    /// The maximum backlog of any one subscription, in messages; at least 1 [default: no
    /// limit].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_length: Option<u64>,
    /// The maximum backlog of any one subscription, in bytes; for example 64MiB [default:
    /// no limit].
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    max_bytes: Option<u64>,
    /// The overflow policy of a queue that has `--max-length` or `--max-bytes` [default:
    /// reject].
    #[arg(long, value_enum)]
    on_full: Option<choices::OnFullArg>,
    // end generated
    /// Retention rule: until-done, for:7d, size:10GiB, count:1000000 or latest-per-key; may be
    /// repeated. until-done keeps a message until every subscription has finished with it. Without
    /// until-done, the other rules (such as for:7d alone) also drop unread messages. To keep
    /// acknowledged messages for a week and never drop unread ones, use
    /// `--retain until-done --retain for:7d` [default: until-done].
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    retain: Vec<Rule>,
    /// Route messages whose subject matches this pattern into the queue, such as orders.*.created
    /// or orders.>; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    route: Vec<String>,
    // generated: create-flags queue trace_bytes..
    /// The size of the message history kept for `quorate trace`, 64 KiB to 1 GiB; for
    /// example 64MiB [default: no tracing].
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    trace: Option<u64>,
    /// How new batches of 4 KiB or more are stored and replicated. Limits count
    /// uncompressed bytes [default: lz4].
    #[arg(long, value_enum)]
    compression: Option<choices::CompressionArg>,
    /// Whether each message starts a run of a workflow. Fixed when the queue is created.
    #[arg(long)]
    workflow: bool,
    /// How long a `--workflow` keeps a finished run. Its id cannot be reused during that
    /// time. 0 means 7 days [default: 7 days].
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    keep_runs: Option<Duration>,
    /// A run of a `--workflow` parks once its journal has this many entries; at least 1
    /// [default: 25,000].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    journal_entries: Option<u64>,
    /// A run of a `--workflow` parks once its journal has this size; for example 64MiB
    /// [default: 64 MiB].
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    journal_bytes: Option<u64>,
    /// The id of a registered schema that every published body must match; at least 1
    /// [default: no schema].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    schema_id: Option<u64>,
    /// Whether each body must start with a schema id of the subject QUEUE-value, as Kafka's
    /// serializers write it, and match that schema.
    #[arg(long)]
    schema_prefix: bool,
    // end generated
}

impl CreateFlags {
    pub(super) fn spec(&self) -> Result<QueueSpec, Failure> {
        let mut spec = QueueSpec::new().retain(retain::combine_rules(&self.retain)?);
        spec.routes.clone_from(&self.route);
        // generated: create-spec queue
        spec.ttl = self.ttl.filter(is_set);
        spec.priorities = self.priorities.then_some(true);
        spec.max_length = self.max_length;
        spec.max_bytes = self.max_bytes;
        spec.on_full = self.on_full.map(Into::into);
        spec.trace_bytes = self.trace;
        spec.compression = self.compression.map(Into::into);
        spec.workflow = self.workflow.then_some(true);
        spec.keep_runs = self.keep_runs.filter(is_set);
        spec.journal_entries = self.journal_entries;
        spec.journal_bytes = self.journal_bytes;
        spec.schema_id = self.schema_id;
        spec.schema_prefix = self.schema_prefix.then_some(true);
        // end generated
        Ok(spec)
    }
}

#[derive(clap::Args, Default, PartialEq)]
pub(super) struct UpdateFlags {
    // generated: update-flags queue ..on_full
    /// The time to live of new messages that have none of their own, counted from when they
    /// become due. 0 means no expiry.
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    ttl: Option<Duration>,
    /// Whether messages may have priorities. Requires `--order` none in every subscription.
    #[arg(long, value_name = "BOOL")]
    priorities: Option<bool>,
    /// The maximum backlog of any one subscription, in messages. 0 means no limit.
    #[arg(long, value_name = "N")]
    max_length: Option<u64>,
    /// The maximum backlog of any one subscription, in bytes. 0 means no limit.
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    max_bytes: Option<u64>,
    /// The overflow policy of a queue that has `--max-length` or `--max-bytes`.
    #[arg(long, value_enum)]
    on_full: Option<choices::OnFullArg>,
    // end generated
    /// Retention rule: until-done, for:7d, size:10GiB, count:1000000 or latest-per-key; may be
    /// repeated. Replaces the current rules, except that latest-per-key is fixed at creation.
    /// Without until-done, the other rules (such as for:7d alone) also drop unread messages. To
    /// keep acknowledged messages for a week and never drop unread ones, use
    /// `--retain until-done --retain for:7d`.
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    retain: Vec<Rule>,
    /// Route messages whose subject matches this pattern into the queue; may be repeated. Replaces
    /// all current routes.
    #[arg(long, value_name = "PATTERN")]
    route: Vec<String>,
    /// Remove all routes.
    #[arg(long, conflicts_with = "route")]
    no_routes: bool,
    // generated: update-flags queue trace_bytes..
    /// The size of the message history kept for `quorate trace`, 64 KiB to 1 GiB. 0 means
    /// no tracing.
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    trace: Option<u64>,
    /// How new batches of 4 KiB or more are stored and replicated. Limits count
    /// uncompressed bytes.
    #[arg(long, value_enum)]
    compression: Option<choices::CompressionArg>,
    /// Whether each message starts a run of a workflow. Fixed when the queue is created.
    #[arg(long, value_name = "BOOL")]
    workflow: Option<bool>,
    /// How long a `--workflow` keeps a finished run. Its id cannot be reused during that
    /// time. 0 means 7 days.
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    keep_runs: Option<Duration>,
    /// A run of a `--workflow` parks once its journal has this many entries. 0 means
    /// 25,000.
    #[arg(long, value_name = "N")]
    journal_entries: Option<u64>,
    /// A run of a `--workflow` parks once its journal has this size. 0 means 64 MiB.
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    journal_bytes: Option<u64>,
    /// The id of a registered schema that every published body must match. 0 means no
    /// schema.
    #[arg(long, value_name = "N")]
    schema_id: Option<u64>,
    /// Whether each body must start with a schema id of the subject QUEUE-value, as Kafka's
    /// serializers write it, and match that schema.
    #[arg(long, value_name = "BOOL")]
    schema_prefix: Option<bool>,
    // end generated
}

impl UpdateFlags {
    /// Changes the given settings, and keeps the others. Zero removes a setting.
    pub(super) async fn apply(&self, client: &Client, queue: &str) -> Result<(), Failure> {
        if *self == Self::default() {
            return Ok(());
        }
        let mut retain = retain::combine_rules(&self.retain)?;
        let change = |mut spec: QueueSpec| {
            // generated: update-spec queue
            spec.ttl = self.ttl.or(spec.ttl).filter(is_set);
            spec.priorities = self.priorities.or(spec.priorities).filter(is_set);
            spec.max_length = self.max_length.or(spec.max_length).filter(is_set);
            spec.max_bytes = self.max_bytes.or(spec.max_bytes).filter(is_set);
            spec.on_full = self.on_full.map(Into::into).or(spec.on_full);
            spec.trace_bytes = self.trace.or(spec.trace_bytes).filter(is_set);
            spec.compression = self.compression.map(Into::into).or(spec.compression);
            spec.workflow = self.workflow.or(spec.workflow).filter(is_set);
            spec.keep_runs = self.keep_runs.or(spec.keep_runs).filter(is_set);
            spec.journal_entries = self.journal_entries.or(spec.journal_entries).filter(is_set);
            spec.journal_bytes = self.journal_bytes.or(spec.journal_bytes).filter(is_set);
            spec.schema_id = self.schema_id.or(spec.schema_id).filter(is_set);
            spec.schema_prefix = self.schema_prefix.or(spec.schema_prefix).filter(is_set);
            // end generated
            if spec.max_length.or(spec.max_bytes).is_none() && self.on_full.is_none() {
                spec.on_full = None;
            }
            if !self.retain.is_empty() {
                retain.latest_per_key |= spec.retain.latest_per_key; // fixed at creation
                spec.retain = retain;
            }
            if self.no_routes || !self.route.is_empty() {
                spec.routes.clone_from(&self.route);
            }
            Ok(spec)
        };
        client.queues().modify(queue, change).await?;
        Ok(())
    }
}

fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

/// The queue settings that only `queue show` prints.
pub(super) fn extra_settings_json(spec: &QueueSpec) -> Map<String, Value> {
    let all = [
        // generated: shown queue compression..
        (
            "compression",
            choices::CompressionArg::name(spec.compression.unwrap_or_default()).into(),
        ),
        ("workflow", spec.workflow.unwrap_or_default().into()),
        (
            "keep_runs_ms",
            units::ms(spec.keep_runs.unwrap_or_default()).into(),
        ),
        (
            "journal_entries",
            spec.journal_entries.unwrap_or_default().into(),
        ),
        (
            "journal_bytes",
            spec.journal_bytes.unwrap_or_default().into(),
        ),
        ("schema_id", spec.schema_id.unwrap_or_default().into()),
        (
            "schema_prefix",
            spec.schema_prefix.unwrap_or_default().into(),
        ),
        // end generated
    ];
    Map::from_iter(all.map(|(name, value)| (name.to_owned(), value)))
}
