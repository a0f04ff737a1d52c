//! `quorate kv get|list|put|delete|wait`: access to a namespace's key-value store.

use std::time::Duration;

use quorate_client::{KvEntry, Transaction};
use serde_json::{Map, Value, json};

use crate::Failure;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::json::{printable, put_bytes};
use crate::output::table::{Table, table};
use crate::output::{Format, print_bytes_line, print_json, print_line};
use crate::partition::{OfNamespace, Part, with_partition};
use crate::units::{duration, parse_lifetime, rfc3339};

/// Longest value that a table shows, in characters.
const VALUE_CHARS: usize = 60;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Print the value of a key; exits with 1 if the key does not exist.
    Get(Get),
    /// List keys, optionally by prefix, in byte order.
    List(List),
    /// Set the value of a key.
    Put(Put),
    /// Delete a key, or all keys with a prefix.
    Delete(Delete),
    /// Wait for a key's version to change, then print its value if it exists; exits with 3 on
    /// timeout.
    Wait(Wait),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Print only the value:
    quorate kv get order/1
  Include the version, for use with `--if-version`:
    quorate kv get order/1 -o json
  Watch the value:
    quorate kv get order/1 --watch
")]
pub(crate) struct Get {
    /// The key.
    key: String,
    #[command(flatten)]
    part: OfNamespace,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List all keys:
    quorate kv list
  List the keys with a prefix, as JSON:
    quorate kv list order/ -o json
")]
pub(crate) struct List {
    /// Only keys with this prefix.
    #[arg(default_value = "")]
    prefix: String,
    #[command(flatten)]
    part: OfNamespace,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Set a key unconditionally:
    quorate kv put order/1 paid
  Take a lock: set the key only if it does not exist, with an expiry:
    quorate kv put lock/7 'worker a' --if-version 0 --ttl 30s
")]
pub(crate) struct Put {
    /// The key, 1 to 200 bytes.
    key: String,
    /// The value, at most 64 KiB.
    value: String,
    /// Write only if the key has this version. 0 means it must not exist [default: any version].
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    /// Delete the key automatically after this time [default: never].
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    ttl: Option<Duration>,
    #[command(flatten)]
    part: OfNamespace,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Delete a key unconditionally:
    quorate kv delete order/1
  Delete it only if it still has this version:
    quorate kv delete order/2 --if-version 2
  Delete all keys that begin with `order/`:
    quorate kv delete --prefix order/
")]
pub(crate) struct Delete {
    /// The key.
    key: String,
    /// Delete all keys that begin with KEY, in batches. Schedules and gateway keys are kept.
    #[arg(long, conflicts_with = "if_version")]
    prefix: bool,
    /// Delete only if the key has this version [default: any version].
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    #[command(flatten)]
    part: OfNamespace,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Wait until the key exists:
    quorate kv wait order/1
  Wait up to ten seconds for the version to change from 1:
    quorate kv wait order/1 --since 1 --for 10s
")]
pub(crate) struct Wait {
    /// The key.
    key: String,
    /// Wait until the key's version differs from this one. 0 waits until the key exists.
    #[arg(long, value_name = "VERSION", default_value_t = 0)]
    since: u64,
    /// Maximum time to wait.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, default_value = "30s")]
    at_most: Duration,
    #[command(flatten)]
    part: OfNamespace,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Get(args) => get(args).await,
        Cmd::List(args) => {
            let client = args.watch.connect(&args.options).await?;
            let render = async |frame: &mut Frame| {
                let parts = args.part.select_partitions(&client).await?;
                let mut out = table(&["KEY", "VERSION", "EXPIRES", "VALUE"]).partitioned(&parts);
                for part in &parts {
                    list_partition_keys(part, &args.prefix, &mut out, frame).await?;
                }
                if frame.format == Format::Json {
                    Ok(())
                } else {
                    frame.table(&out)
                }
            };
            args.watch.show(&args.options, render).await
        }
        Cmd::Put(args) => {
            let transaction = args
                .part
                .bind(args.options.connect().await?)
                .await
                .transaction();
            let transaction = transaction.put_for(&args.key, args.value, args.ttl);
            commit_and_print(
                transaction,
                &args.key,
                args.if_version,
                "written",
                args.options.output,
            )
            .await
        }
        Cmd::Delete(Delete {
            key,
            prefix: true,
            part,
            options,
            ..
        }) => {
            // Reject an empty prefix. It may come from an unset shell variable, and would delete
            // every key.
            if key.is_empty() {
                return Err(Failure::usage(
                    "the prefix must not be empty",
                    "see `quorate kv list` for the keys",
                ));
            }
            let mut deleted = 0;
            for part in part.select_partitions(&options.connect().await?).await? {
                deleted += part
                    .client
                    .kv()
                    .delete_prefix(&key)
                    .await
                    .map_err(|why| part.to_failure(why))?;
            }
            match options.output {
                Format::Json => print_json(&json!({ "prefix": key, "deleted": deleted })),
                Format::Table => print_line(&format!(
                    "deleted {}",
                    crate::units::pluralize(deleted, "key")
                )),
            }
        }
        Cmd::Delete(args) => {
            let transaction = args
                .part
                .bind(args.options.connect().await?)
                .await
                .transaction()
                .delete(&args.key);
            commit_and_print(
                transaction,
                &args.key,
                args.if_version,
                "deleted",
                args.options.output,
            )
            .await
        }
        Cmd::Wait(args) => {
            let kv = args.part.bind(args.options.connect().await?).await.kv();
            let found = kv.wait(&args.key, args.since, args.at_most).await?;
            if found.as_ref().map_or(0, |found| found.version) == args.since {
                let what = format!("timed out waiting for the key {:?} to change", args.key);
                return Err(Failure::timeout(what, "allow more time with --for"));
            }
            match (found, args.options.output) {
                (Some(found), format) => print(&found, format),
                (None, Format::Json) => print_json(&json!({ "key": args.key, "version": 0 })),
                (None, Format::Table) => Ok(()), // the key was deleted or has expired
            }
        }
    }
}

async fn commit_and_print(
    transaction: Transaction,
    key: &str,
    if_version: Option<u64>,
    done: &str,
    format: Format,
) -> Result<(), Failure> {
    let transaction = match if_version {
        Some(version) => transaction.require_version(key, version),
        None => transaction,
    };
    let committed = transaction.commit().await?;
    let version = committed.versions.last().copied().unwrap_or_default();
    match format {
        Format::Json => print_json(&json!({ "key": key, "version": version })),
        Format::Table => print_line(&format!("{done} {key}, version {version}")),
    }
}

async fn get(args: Get) -> Result<(), Failure> {
    let kv = args
        .part
        .bind(args.watch.connect(&args.options).await?)
        .await
        .kv();
    let render = async |frame: &mut Frame| match (kv.get(&args.key).await?, frame.format) {
        (Some(found), Format::Json) => frame.json(&to_json(&found)),
        (Some(found), Format::Table) => frame.bytes(&found.value),
        // A watch keeps waiting for a missing key.
        (None, Format::Json) if args.watch.is_on() => {
            frame.json(&json!({ "key": args.key, "version": 0 }))
        }
        (None, Format::Table) if args.watch.is_on() => frame.line("absent"),
        (None, _) => {
            let action = format!(
                "create it with `quorate kv put {} VALUE`, or see `quorate kv list`",
                crate::output::terminal::quoted(&args.key)
            );
            Err(Failure::new(
                format!("the key {:?} does not exist", args.key),
                action,
            ))
        }
    };
    args.watch.show(&args.options, render).await
}

async fn list_partition_keys(
    part: &Part,
    prefix: &str,
    out: &mut Table,
    frame: &mut Frame,
) -> Result<(), Failure> {
    let kv = part.client.kv();
    let mut after = String::new();
    loop {
        let (entries, more) = kv
            .list(prefix, &after)
            .await
            .map_err(|why| part.to_failure(why))?;
        for entry in &entries {
            after.clone_from(&entry.key);
            if frame.format == Format::Json {
                frame.json(&with_partition(part.number, to_json(entry)))?;
                continue;
            }
            // The table hides the internal keys of schedules, unless the prefix asks for them.
            if entry.key.starts_with("$schedule/") && !prefix.starts_with('$') {
                continue;
            }
            let expires = if entry.expires_ms == 0 {
                String::new()
            } else {
                rfc3339(entry.expires_ms)
            };
            let value = printable(&entry.value, VALUE_CHARS);
            out.add_row_in(
                part,
                [entry.key.clone(), entry.version.to_string(), expires, value],
            );
        }
        if !more {
            return Ok(());
        }
    }
}

fn print(entry: &KvEntry, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => print_json(&to_json(entry)),
        Format::Table => print_bytes_line(&entry.value),
    }
}

fn to_json(entry: &KvEntry) -> Value {
    let mut object = Map::new();
    object.insert("key".into(), entry.key.clone().into());
    object.insert("version".into(), entry.version.into());
    put_bytes(&mut object, "value", &entry.value);
    if entry.expires_ms != 0 {
        object.insert("expires_at".into(), rfc3339(entry.expires_ms).into());
    }
    Value::Object(object)
}
