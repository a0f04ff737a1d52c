//! `quorate audit`: prints the audit log of administrative operations.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use quorate_client::Act;
use quorate_terms::partitions::split;
use serde_json::json;

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::table::table;
use crate::output::{Format, print_json, print_table};
use crate::partition::{namespace_text, with_partition};
use crate::units::{ms, parse_past_time, rfc3339};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show events from the last hour:
    quorate audit --since 1h
  Show events of one user:
    quorate audit --by ada
")]
pub(crate) struct Args {
    /// Only events since this time: a duration ago such as 1h, or a time such as
    /// 2026-12-24T18:00:00Z [default: all retained events]
    #[arg(long, value_name = "TIME|1h", value_parser = parse_past_time)]
    since: Option<SystemTime>,
    /// Only events of this user.
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let since = args
        .since
        .and_then(|since| since.duration_since(UNIX_EPOCH).ok())
        .map_or(0, ms);
    let cluster = args.options.connect_to(Needs::Shard(0)).await?.cluster();
    let mut shards: BTreeSet<u32> = cluster
        .status()
        .await?
        .iter()
        .map(|replica| replica.shard)
        .collect();
    shards.insert(0);
    let read = async |id: u32| (id, cluster.shard(id).audit(since, args.by.as_deref()).await);
    let mut acts = Vec::new();
    let mut missing = Vec::new();
    for (id, found) in join_all(shards.iter().copied().map(read)).await {
        match found {
            Ok(found) => acts.extend(found.into_iter().map(|act| (id, act))),
            Err(error) if shards.len() == 1 || error.reason().is_some() => return Err(error.into()),
            Err(_) => missing.push(id.to_string()),
        }
    }
    acts.sort_by_key(|(_, act)| act.time_ms);
    print(acts, args.options.output)?;
    if missing.is_empty() {
        return Ok(());
    }
    let what = format!(
        "the events of these shards are missing, because they have no leader: {}",
        missing.join(", ")
    );
    Err(Failure::new(what, "see `quorate shard list`"))
}

fn print(acts: Vec<(u32, Act)>, format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return acts.iter().try_for_each(|(shard, act)| {
            let Act {
                number,
                time_ms,
                user,
                token,
                act,
                namespace,
                subject,
                done,
            } = act;
            let (namespace, partition) = split(namespace);
            print_json(&with_partition(
                partition,
                json!({
                    "shard": shard,
                    "number": number,
                    "at": rfc3339(*time_ms),
                    "user": user,
                    "token": token,
                    "act": act,
                    "namespace": namespace,
                    "subject": subject,
                    "done": done,
                }),
            ))
        });
    }
    let mut out = table(&["AT", "USER", "TOKEN", "ACT", "NAMESPACE", "SUBJECT", ""]);
    for (_, act) in acts {
        let refused = if act.done { "" } else { "refused" };
        let at = rfc3339(act.time_ms);
        out.add_row([
            at,
            act.user,
            act.token,
            act.act,
            namespace_text(&act.namespace),
            act.subject,
            refused.to_owned(),
        ]);
    }
    print_table(&out)
}
