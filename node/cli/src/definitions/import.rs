//! `quorate import`: applies a definitions file to the cluster.

use std::fs::File;

use quorate_client::{Client, NewUser, QueueSpec, Quotas, Start};
use quorate_terms::limits::QUEUES_MAX;
use quorate_terms::text;
use serde_json::json;

use super::document::Document;
use super::plan::{Action, Spread, Step, plan, unlisted_subscriptions};
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};
use crate::partition::warn_on_first_data_shard;
use crate::units::pluralize;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Preview the changes, then apply them:
    quorate export > definitions.yaml
    quorate import definitions.yaml --dry-run
    quorate import definitions.yaml

Whatever is not in the file is left unchanged, and so are the options of a queue
without `options`, and partitions without `partitions`. Other omitted settings
are reset to their defaults.
")]
pub(crate) struct Args {
    /// YAML or JSON file in the format of `quorate export`; - reads standard input.
    file: String,
    /// Show the changes without applying them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(
    Args {
        file,
        dry_run,
        options,
    }: Args,
) -> Result<(), Failure> {
    let wanted = read(&file)?;
    let client = options.connect_to(Needs::Shard(0)).await?;
    if wanted == Document::default() {
        warn(&format!("{file} defines no namespaces and no users"));
    }
    let existing = Document::fetch(&client, Some(&wanted)).await?;
    let steps = plan(&existing, &wanted)?;
    for name in unlisted_subscriptions(&existing, &wanted) {
        warn(&format!(
            "the subscription {name} is not in the file; it keeps accumulating messages until you remove \
             it with `quorate sub delete`"
        ));
    }
    let count = pluralize(steps.len() as u64, "change");
    let mut quotas = Vec::new();
    let adds_partitions = steps.iter().any(|step| {
        use Action::{AddPartitions, CreateNamespace, CreatePartitionedQueue};
        matches!(
            step.action,
            CreateNamespace(_, true) | AddPartitions(_) | CreatePartitionedQueue(..)
        )
    });
    let applying = apply(&client, steps, &mut quotas, dry_run, options.output);
    let applied = if adds_partitions {
        warn_on_first_data_shard(&client, applying).await
    } else {
        applying.await
    };
    for (namespace, quotas) in quotas {
        let set = client.namespaces().update(&namespace, quotas, None).await;
        set.map_err(|error| Failure::from(error).about(&format!("set the quotas of {namespace}")))?;
    }
    applied?;
    match options.output {
        Format::Json => Ok(()),
        Format::Table => print_line(&format!(
            "{count} {}",
            if dry_run { "to make" } else { "made" }
        )),
    }
}

/// Applies the plan's steps. A namespace's quotas on the number of queues and subscriptions are
/// returned in `later`, for the caller to set last. Setting them earlier could block the import:
/// the namespace may already exceed them, and a new queue briefly has an extra `default`
/// subscription.
async fn apply(
    client: &Client,
    steps: Vec<Step>,
    later: &mut Vec<(String, Quotas)>,
    dry_run: bool,
    output: Format,
) -> Result<(), Failure> {
    for Step {
        path,
        mut action,
        changes,
    } in steps
    {
        let (subcommand, kind) = verb_and_kind(&action);
        let name = path.join("/");
        let title = format!("{subcommand} {kind} {name}");
        if !dry_run {
            let mut whole = None;
            if let Action::CreateNamespace(quotas, _) | Action::UpdateNamespace(quotas) =
                &mut action
            {
                let has_limits = quotas.queues != 0 || quotas.subscriptions != 0;
                whole = has_limits.then(|| (name.clone(), *quotas));
                quotas.queues = 0;
                quotas.subscriptions = 0;
            }
            apply_action(client, &path, action)
                .await
                .map_err(|failure| failure.about(&title))?;
            later.extend(whole);
        }
        match output {
            Format::Json => print_json(
                &json!({ "action": subcommand, "kind": kind, "name": name, "changes": changes, "done": !dry_run }),
            ),
            Format::Table => print_line(
                &changes
                    .iter()
                    .fold(title, |text, line| text + "\n  " + line),
            ),
        }?;
    }
    Ok(())
}

/// The size limit of a definitions file. It is far above the size of an export with the maximum
/// number of queues.
const FILE_BYTES_MAX: u64 = 1 << 30;

fn read(file: &str) -> Result<Document, Failure> {
    let text = match file {
        "-" => text::read(std::io::stdin(), FILE_BYTES_MAX),
        _ => File::open(file)
            .map_err(text::Error::Io)
            .and_then(|file| text::read(file, FILE_BYTES_MAX)),
    };
    let text = text.map_err(|why| {
        let action = if matches!(why, text::Error::Io(_)) {
            "check the path"
        } else {
            "correct the file"
        };
        Failure::usage(format!("failed to read {file}: {why}"), action)
    })?;
    serde_saphyr::from_str_with_options(&text, parser_limits(text.len())).map_err(|why| {
        let why = why.render_with_formatter(&serde_saphyr::UserMessageFormatter);
        Failure::usage(
            format!("{file}: {why}"),
            "correct it; `quorate export` shows the format",
        )
    })
}

/// The YAML parser's limits for a file of this size. The parser's defaults are too low for ordinary
/// files. The raised limits still keep YAML aliases from expanding a small file without bound: they
/// allow only what a namespace with the maximum number of queues could need.
fn parser_limits(bytes: usize) -> serde_saphyr::Options {
    const EVENTS_PER_QUEUE: usize = 200;
    let events = 4 * bytes + EVENTS_PER_QUEUE * QUEUES_MAX as usize;
    serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_events: events,
            max_nodes: events,
            max_aliases: events,
            max_anchors: events,
            max_merge_keys: events,
            max_recorded_anchor_events: events,
            max_recorded_anchor_bytes: FILE_BYTES_MAX as usize,
            max_total_scalar_bytes: FILE_BYTES_MAX as usize,
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: events },
    }
}

fn verb_and_kind(action: &Action) -> (&'static str, &'static str) {
    match action {
        Action::CreateNamespace(..) => ("create", "namespace"),
        Action::UpdateNamespace(_) | Action::SetKeyQuotas(..) | Action::AddPartitions(_) => {
            ("update", "namespace")
        }
        Action::CreateQueue(_) | Action::CreatePartitionedQueue(..) => ("create", "queue"),
        Action::UpdateQueue(_) | Action::ReplaceOptions(_) => ("update", "queue"),
        Action::CreateExchange(_) => ("create", "exchange"),
        Action::UpdateExchange(_) => ("update", "exchange"),
        Action::Bind(_) => ("create", "binding"),
        Action::SetPolicies(_) => ("update", "policies"),
        Action::CreateSubscription(_) => ("create", "subscription"),
        Action::UpdateSubscription(_) | Action::SetLimits(_) => ("update", "subscription"),
        Action::DeleteSubscription => ("delete", "subscription"),
        Action::ImportSchema(..) => ("create", "schema"),
        Action::SetCompatibility(_) => ("update", "compatibility"),
        Action::CreateUser => ("create", "user"),
        Action::Grant(_) | Action::Revoke(_) => ("update", "user"),
    }
}

/// Applies one action. The file specifies all settings of each item, so updates skip the revision
/// check.
async fn apply_action(client: &Client, path: &[String], action: Action) -> Result<(), Failure> {
    let name = &path[path.len() - 1];
    let queues = || client.in_namespace(&path[0]).queues();
    let subscriptions = || client.in_namespace(&path[0]).subscriptions(&path[1]);
    let topology = || client.in_namespace(&path[0]).topology();
    let schemas = || client.in_namespace(&path[0]).schemas();
    let done = match action {
        Action::CreateNamespace(quotas, false) => client.namespaces().create(name, quotas).await,
        Action::CreateNamespace(quotas, true) => client
            .namespaces()
            .create_partitioned(name, quotas, 1)
            .await
            .map(drop),
        Action::AddPartitions(Spread { partitions, shards }) => {
            client
                .namespaces()
                .add_partitions(name, partitions, shards)
                .await
        }
        Action::CreatePartitionedQueue(spec) => queues().create_from(name, &spec).await.map(drop),
        Action::UpdateNamespace(quotas) => client
            .namespaces()
            .update(name, quotas, None)
            .await
            .map(drop),
        Action::SetKeyQuotas(keys, once) => {
            client
                .namespaces()
                .set_key_quotas(name, Some(keys), Some(once))
                .await
        }
        Action::CreateQueue(new) if new.1 == Default::default() => {
            queues().create_from(name, &new.0).await.map(drop)
        }
        Action::CreateQueue(new) => topology().declare_queue_from(name, &new.0, new.1).await,
        Action::ReplaceOptions(options) => topology().replace_options(name, options).await,
        Action::CreateExchange(exchange) => topology().declare_exchange(exchange).await,
        Action::UpdateExchange(exchange) => topology().replace_exchange(exchange).await,
        Action::Bind(binding) => topology().bind(binding).await,
        Action::SetPolicies(new) => {
            let changed =
                quorate_amqp::declare::change_policies(&client.in_namespace(name), &[], &new).await;
            return changed.map(drop).map_err(crate::amqp::problems_failure);
        }
        Action::UpdateQueue(spec) => {
            let replace = |current: QueueSpec| {
                let spec = spec.clone().partitions(current.partitions);
                Ok(spec.default_subscription(current.default_subscription))
            };
            queues().modify(name, replace).await.map(drop)
        }
        Action::CreateSubscription(settings) => subscriptions()
            .create(name, &settings, Start::Earliest)
            .await
            .map(drop),
        Action::UpdateSubscription(settings) => {
            subscriptions().update(name, &settings, 0).await.map(drop)
        }
        Action::SetLimits(options) => subscriptions().set_options(name, &options).await,
        Action::DeleteSubscription => subscriptions().delete(name).await,
        Action::ImportSchema(schema, version) => schemas().import(&path[1], &schema, version).await,
        Action::SetCompatibility(level) => {
            let subject = path.get(1).map(String::as_str);
            schemas().set_compatibility(subject, Some(level)).await
        }
        Action::CreateUser => client.users().create(name, NewUser::default()).await,
        Action::Grant(grant) => client.users().grant(name, grant).await,
        Action::Revoke(grant) => client.users().revoke(name, grant).await,
    };
    Ok(done?)
}
