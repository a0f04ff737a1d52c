//! `quorate namespace create|list|show|update|delete`: manages namespaces and their quotas.

use std::collections::BTreeSet;

use quorate_client::{NamespaceDetails, Namespaces, Quotas};
use serde_json::{Value, json};

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line, print_table, warn};
use super::partition::{self, FIRST_DATA_SHARD, check_namespace};
use super::units::{human_size, size};
use crate::failure::outage::Needs;
use crate::output::table::table;
use crate::shard::split;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Create a namespace.
    #[command(mut_arg("shards", |arg| arg.requires("partitions")))]
    #[command(after_help = "\
Examples:
  Create a namespace for a team, and a queue in it:
    quorate namespace create shop
    quorate queue create invoices --namespace shop
  Create a namespace with quotas:
    quorate namespace create trial --max-queues 10 --max-bytes 1GiB
  Create a busy namespace in a data shard, which can move to other nodes:
    quorate namespace create tracking --partitions 1
")]
    Create {
        /// Store it in data shards instead of shard 0, with this many partitions for its
        /// partitioned queues, up to 1024. It cannot move to shard 0 later.
        #[arg(long, value_name = "N", value_parser = partition::count_parser())]
        partitions: Option<u32>,
        #[command(flatten)]
        args: Put,
    },
    /// List the namespaces in which you have permissions, with their usage.
    #[command(after_help = "\
Examples:
  Show usage and quotas:
    quorate namespace list
  Print JSON:
    quorate namespace list -o json
")]
    List {
        #[command(flatten)]
        options: Options,
    },
    /// Show a namespace's usage and quotas.
    #[command(after_help = "\
Examples:
  Show one namespace:
    quorate namespace show shop
  Show the built-in default namespace:
    quorate namespace show default
")]
    Show(Named),
    /// Change a namespace's quotas or add partitions; omitted options keep their values.
    #[command(after_help = "\
Examples:
  Raise the storage quota:
    quorate namespace update shop --max-bytes 10GiB
  Remove the quota on queues:
    quorate namespace update shop --max-queues 0
")]
    Update {
        /// Add partitions until it has this many, up to 1024. Queues keep their partition counts.
        #[arg(long, value_name = "N", value_parser = partition::count_parser())]
        partitions: Option<u32>,
        #[command(flatten)]
        args: Put,
    },
    /// Delete a namespace that has no queues and no keys.
    #[command(after_help = "\
Examples:
  Delete an empty namespace:
    quorate namespace delete trial
  List the remaining namespaces:
    quorate namespace list
")]
    Delete(Named),
}

#[derive(clap::Args)]
pub(super) struct Named {
    /// The namespace.
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
pub(super) struct Put {
    /// The namespace.
    name: String,
    /// Spread the partitions over this many shards, 1 to 64. Existing ones move if they are in
    /// fewer [default: a data shard for each new one].
    #[arg(long, value_name = "N", value_parser = partition::shard_count_parser())]
    shards: Option<u32>,
    /// Maximum number of queues. 0 means no quota.
    #[arg(long, value_name = "N")]
    max_queues: Option<u64>,
    /// Maximum number of subscriptions across all queues. 0 means no quota.
    #[arg(long, value_name = "N")]
    max_subscriptions: Option<u64>,
    /// Maximum number of consumers. 0 means no quota.
    #[arg(long, value_name = "N")]
    max_consumers: Option<u64>,
    /// Maximum stored bytes, including the key-value store. 0 means no quota.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<u64>,
    /// Publish rate limit in messages per second; producers are throttled to it. 0 means no quota.
    #[arg(long, value_name = "N")]
    max_messages_per_second: Option<u64>,
    /// Maximum number of connections: all AMQP ones, and others that produce, consume, follow or
    /// watch. 0 means no quota.
    #[arg(long, value_name = "N")]
    max_connections: Option<u64>,
    /// Maximum number of keys in the key-value store. 0 means 1,000,000.
    #[arg(long, value_name = "N")]
    max_keys: Option<u64>,
    /// Maximum number of remembered idempotency keys. 0 means 100,000,000.
    #[arg(long, value_name = "N")]
    max_idempotency_keys: Option<u64>,
    #[command(flatten)]
    options: Options,
}

impl Put {
    async fn set_key_quotas(&self, namespaces: &Namespaces) -> Result<(), Failure> {
        if self.max_keys.or(self.max_idempotency_keys).is_some() {
            namespaces
                .set_key_quotas(&self.name, self.max_keys, self.max_idempotency_keys)
                .await?;
        }
        Ok(())
    }

    /// Overrides the quotas in `now` with the options that were given.
    fn override_quotas(&self, now: Quotas) -> Quotas {
        Quotas {
            queues: self.max_queues.unwrap_or(now.queues),
            subscriptions: self.max_subscriptions.unwrap_or(now.subscriptions),
            consumers: self.max_consumers.unwrap_or(now.consumers),
            bytes: self.max_bytes.unwrap_or(now.bytes),
            messages_per_second: self
                .max_messages_per_second
                .unwrap_or(now.messages_per_second),
            connections: self.max_connections.unwrap_or(now.connections),
        }
    }
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match &subcommand {
        Cmd::Create { args, .. } | Cmd::Update { args, .. } => check_namespace(&args.name)?,
        Cmd::Show(named) | Cmd::Delete(named) => check_namespace(&named.name)?,
        Cmd::List { .. } => {}
    }
    match subcommand {
        Cmd::Create {
            partitions: Some(partitions),
            args,
        } => {
            let namespaces = args.options.connect_to(Needs::Shard(0)).await?.namespaces();
            let shard = namespaces
                .create_partitioned(&args.name, args.override_quotas(Quotas::default()), 1)
                .await?;
            args.set_key_quotas(&namespaces).await?;
            if shard == 1 {
                warn(FIRST_DATA_SHARD);
            }
            if partitions > 1 {
                let added = namespaces
                    .add_partitions(&args.name, partitions, args.shards.unwrap_or(0))
                    .await;
                let what =
                    "the namespace exists, but needs `quorate namespace update --partitions`";
                added.map_err(|error| Failure::from(error).about(what))?;
            }
            match args.options.output {
                Format::Table if partitions > 1 => print_line(&format!(
                    "created {} with {partitions} partitions",
                    args.name
                )),
                Format::Json => print_json(&json!({ "name": args.name, "shard": shard })),
                Format::Table => print_line(&format!("created {} in shard {shard}", args.name)),
            }
        }
        Cmd::Create {
            partitions: None,
            args,
        } => {
            let namespaces = args.options.connect_to(Needs::Shard(0)).await?.namespaces();
            namespaces
                .create(&args.name, args.override_quotas(Quotas::default()))
                .await?;
            args.set_key_quotas(&namespaces).await?;
            print_result(&args.name, "created", args.options.output)
        }
        Cmd::List { options } => show(
            &options
                .connect_to(Needs::Shard(0))
                .await?
                .namespaces()
                .list_details()
                .await?,
            options.output,
        ),
        Cmd::Show(named) => {
            let namespaces = named.options.connect_to(Needs::All).await?.namespaces();
            show(
                &[namespaces.details(&named.name).await?],
                named.options.output,
            )
        }
        Cmd::Update { partitions, args } => update(&args, partitions).await,
        Cmd::Delete(named) => {
            named
                .options
                .connect_to(Needs::Shard(0))
                .await?
                .namespaces()
                .delete(&named.name)
                .await?;
            print_result(&named.name, "deleted", named.options.output)
        }
    }
}

async fn update(args: &Put, partitions: Option<u32>) -> Result<(), Failure> {
    let client = args.options.connect_to(Needs::Shard(0)).await?;
    let namespaces = client.namespaces();
    let NamespaceDetails {
        namespace: now,
        partition_shards,
        ..
    } = namespaces.details(&args.name).await?;
    let has = partition_shards.len();
    if partitions.is_some_and(|wanted| (wanted as usize) < has) {
        let what = format!(
            "namespace {:?} has {has} partitions, and their number cannot be lowered",
            args.name
        );
        return Err(Failure::new(what, "omit --partitions"));
    }
    if let Some(shards) = args.shards
        && partitions.is_none()
        && shards as usize > has.max(1)
    {
        let what = format!(
            "namespace {:?} has too few partitions for {shards} shards",
            args.name
        );
        return Err(Failure::new(what, format!("add --partitions {shards}")));
    }
    namespaces
        .update(
            &args.name,
            args.override_quotas(now.quotas),
            Some(now.revision),
        )
        .await?;
    args.set_key_quotas(&namespaces).await?;
    if let Some(shards) = args.shards {
        let spread = split::spread_partitions(&client, &args.name, partition_shards, shards);
        partition::warn_on_first_data_shard(&client, spread).await?;
    }
    if let Some(partitions) = partitions {
        let add = namespaces.add_partitions(&args.name, partitions, args.shards.unwrap_or(0));
        partition::warn_on_first_data_shard(&client, add).await?;
    }
    print_result(&args.name, "updated", args.options.output)
}

fn show(namespaces: &[NamespaceDetails], format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return namespaces
            .iter()
            .try_for_each(|one| print_json(&to_json(one)));
    }
    let mut columns = vec![
        "NAME",
        "QUEUES",
        "SUBSCRIPTIONS",
        "CONSUMERS",
        "KEYS",
        "BYTES",
        "MSGS/S",
        "CONNECTIONS",
    ];
    let has_partitions = namespaces.iter().any(|one| one.partition_shards.len() > 1);
    columns
        .extend((has_partitions || namespaces.iter().any(|one| one.shard != 0)).then_some("SHARD"));
    columns.extend(has_partitions.then_some("PARTITIONS"));
    let mut out = table(&columns);
    let of = |has: u64, limit: u64| {
        if limit == 0 {
            has.to_string()
        } else {
            format!("{has} of {limit}")
        }
    };
    let at_most = |limit: u64| {
        if limit == 0 {
            String::new()
        } else {
            format!("at most {limit}")
        }
    };
    for NamespaceDetails {
        namespace: one,
        keys,
        shard,
        available,
        partition_shards,
        ..
    } in namespaces
    {
        let shards: BTreeSet<&u32> = partition_shards.iter().chain([shard]).collect();
        let shard = shards
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        // The usage shown is the total of all partitions, but each quota applies per partition.
        let each = if partition_shards.len() > 1 {
            " per partition"
        } else {
            ""
        };
        let Quotas {
            queues,
            subscriptions,
            consumers,
            bytes,
            messages_per_second,
            connections,
        } = one.quotas;
        let mut row = vec![
            one.name.clone(),
            of(one.queues, queues),
            of(one.subscriptions, subscriptions),
            of(one.consumers, consumers) + if consumers == 0 { "" } else { each },
            of(one.keys, keys.keys_max) + if keys.keys_max == 0 { "" } else { each },
            match bytes {
                0 => human_size(one.bytes),
                limit => format!("{} of {}{each}", human_size(one.bytes), human_size(limit)),
            },
            at_most(messages_per_second),
            at_most(connections),
            if *available {
                shard
            } else {
                format!("{shard}, unavailable")
            },
            partition_shards.len().max(1).to_string(),
        ];
        if !available {
            row[1..6].fill("?".into());
        }
        row.truncate(columns.len());
        out.add_row(row);
    }
    print_table(&out)
}

fn to_json(details: &NamespaceDetails) -> Value {
    let NamespaceDetails {
        namespace: one,
        keys,
        shard,
        available,
        partition_shards,
        ..
    } = details;
    let known = |count: u64| available.then_some(count);
    let Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
    } = one.quotas;
    let mut object = json!({
        "name": one.name,
        "shard": shard,
        "queues": known(one.queues),
        "subscriptions": known(one.subscriptions),
        "consumers": known(one.consumers),
        "producers": known(one.producers),
        "keys": known(one.keys),
        "idempotency_keys": known(keys.idempotency_keys),
        "bytes": known(one.bytes),
        "quotas": {
            "queues": queues,
            "subscriptions": subscriptions,
            "consumers": consumers,
            "bytes": bytes,
            "messages_per_second": messages_per_second,
            "connections": connections,
            "keys": keys.keys_max,
            "idempotency_keys": keys.idempotency_keys_max,
        },
    });
    if partition_shards.len() > 1 {
        object["partition_shards"] = json!(partition_shards);
    }
    object
}

fn print_result(name: &str, what: &str, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => print_json(&json!({ "name": name })),
        Format::Table => print_line(&format!("{what} {name}")),
    }
}
