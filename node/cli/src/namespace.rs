//! `quorate namespace create|list|show|update|delete`: manages namespaces and their quotas.

use quorate_client::{NamespaceDetails, Namespaces, Quotas};
use serde_json::{Value, json};

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line, print_table, warn};
use super::table::table;
use super::units::{bytes_for_people, size};

const FIRST_DATA_SHARD: &str = "the cluster now has a data shard. From now on there is no point-in-time recovery, \
    backups need this release's `quorate` command, and revoking credentials waits for every shard. Older clients \
    can use only the namespaces in shard 0";

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Create a namespace.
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
        /// Store it in a data shard instead of shard 0. This cannot be changed later.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1))]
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
    /// Change a namespace's quotas; omitted options keep their values.
    #[command(after_help = "\
Examples:
  Raise the storage quota:
    quorate namespace update shop --max-bytes 10GiB
  Remove the quota on queues:
    quorate namespace update shop --max-queues 0
")]
    Update(Put),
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
    /// Maximum number of queues; 0: no quota.
    #[arg(long, value_name = "N")]
    max_queues: Option<u64>,
    /// Maximum number of subscriptions across all queues; 0: no quota.
    #[arg(long, value_name = "N")]
    max_subscriptions: Option<u64>,
    /// Maximum number of consumers; 0: no quota.
    #[arg(long, value_name = "N")]
    max_consumers: Option<u64>,
    /// Maximum stored bytes, including the key-value store; 0: no quota.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<u64>,
    /// Publish rate limit in messages per second; producers are throttled to it. 0: no quota.
    #[arg(long, value_name = "N")]
    max_messages_per_second: Option<u64>,
    /// Maximum number of AMQP connections, and of others that produce, consume, follow or watch; 0: no quota.
    #[arg(long, value_name = "N")]
    max_connections: Option<u64>,
    /// Maximum number of keys in the key-value store; 0: 1,000,000.
    #[arg(long, value_name = "N")]
    max_keys: Option<u64>,
    /// Maximum number of remembered idempotency keys; 0: 100,000,000.
    #[arg(long, value_name = "N")]
    max_idempotency_keys: Option<u64>,
    #[command(flatten)]
    options: Options,
}

impl Put {
    async fn set_key_quotas(&self, namespaces: &Namespaces) -> Result<(), Failure> {
        if self.max_keys.or(self.max_idempotency_keys).is_some() {
            namespaces.set_key_quotas(&self.name, self.max_keys, self.max_idempotency_keys).await?;
        }
        Ok(())
    }

    /// The quotas, those that were not given as they are.
    fn over(&self, now: Quotas) -> Quotas {
        Quotas {
            queues: self.max_queues.unwrap_or(now.queues),
            subscriptions: self.max_subscriptions.unwrap_or(now.subscriptions),
            consumers: self.max_consumers.unwrap_or(now.consumers),
            bytes: self.max_bytes.unwrap_or(now.bytes),
            messages_per_second: self.max_messages_per_second.unwrap_or(now.messages_per_second),
            connections: self.max_connections.unwrap_or(now.connections),
        }
    }
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create { partitions: Some(partitions), args } => {
            let namespaces = args.options.client()?.namespaces();
            let shard =
                namespaces.create_partitioned(&args.name, args.over(Quotas::default()), partitions).await?;
            args.set_key_quotas(&namespaces).await?;
            if shard == 1 {
                warn(FIRST_DATA_SHARD);
            }
            match args.options.output {
                Format::Json => print_json(&json!({ "name": args.name, "shard": shard })),
                Format::Table => print_line(&format!("created {} in shard {shard}", args.name)),
            }
        }
        Cmd::Create { partitions: None, args } => {
            let namespaces = args.options.client()?.namespaces();
            namespaces.create(&args.name, args.over(Quotas::default())).await?;
            args.set_key_quotas(&namespaces).await?;
            done(&args.name, "created", args.options.output)
        }
        Cmd::List { options } => show(&options.client()?.namespaces().list_details().await?, options.output),
        Cmd::Show(named) => {
            let namespaces = named.options.client()?.namespaces();
            show(&[namespaces.details(&named.name).await?], named.options.output)
        }
        Cmd::Update(args) => {
            let namespaces = args.options.client()?.namespaces();
            let now = namespaces.show(&args.name).await?;
            namespaces.update(&args.name, args.over(now.quotas), Some(now.revision)).await?;
            args.set_key_quotas(&namespaces).await?;
            done(&args.name, "updated", args.options.output)
        }
        Cmd::Delete(named) => {
            named.options.client()?.namespaces().delete(&named.name).await?;
            done(&named.name, "deleted", named.options.output)
        }
    }
}

fn show(namespaces: &[NamespaceDetails], format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return namespaces.iter().try_for_each(|one| print_json(&to_json(one)));
    }
    let columns =
        ["NAME", "QUEUES", "SUBSCRIPTIONS", "CONSUMERS", "KEYS", "BYTES", "MSGS/S", "CONNECTIONS", "SHARD"];
    let shown = columns.len() - usize::from(namespaces.iter().all(|one| one.shard == 0));
    let mut out = table(&columns[..shown]);
    let of = |has: u64, most: u64| if most == 0 { has.to_string() } else { format!("{has} of {most}") };
    let at_most = |most: u64| if most == 0 { String::new() } else { format!("at most {most}") };
    for NamespaceDetails { namespace: one, keys, shard, available, .. } in namespaces {
        let Quotas { queues, subscriptions, consumers, bytes, messages_per_second, connections } = one.quotas;
        let mut row = vec![
            one.name.clone(),
            of(one.queues, queues),
            of(one.subscriptions, subscriptions),
            of(one.consumers, consumers),
            of(one.keys, keys.keys_max),
            match bytes {
                0 => bytes_for_people(one.bytes),
                most => format!("{} of {}", bytes_for_people(one.bytes), bytes_for_people(most)),
            },
            at_most(messages_per_second),
            at_most(connections),
            if *available { shard.to_string() } else { format!("{shard}, unavailable") },
        ];
        if !available {
            row[1..6].fill("?".into());
        }
        row.truncate(shown);
        out.add_row(row);
    }
    print_table(&out)
}

fn to_json(NamespaceDetails { namespace: one, keys, shard, available, .. }: &NamespaceDetails) -> Value {
    let known = |count: u64| available.then_some(count);
    let Quotas { queues, subscriptions, consumers, bytes, messages_per_second, connections } = one.quotas;
    json!({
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
    })
}

fn done(name: &str, what: &str, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => print_json(&json!({ "name": name })),
        Format::Table => print_line(&format!("{what} {name}")),
    }
}
