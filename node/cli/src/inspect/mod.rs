//! `quorate inspect`: reads the data directory of a stopped node.

mod contents;
mod overview;
mod transit;

use std::path::PathBuf;

use quorate_machine::read;
use quorate_machine::store::Read;
use quorate_node::offline::Stopped;
use quorate_storage::DataDir;
use quorate_terms::partitions::{bind, split};

use crate::output::{Format, warn};
use crate::partition::list_text;
use crate::{Failure, partition, stopped};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show the node's identity, log range and queues:
    quorate inspect ./stopped
  Export unacknowledged messages for `publish --format jsonl`:
    quorate inspect ./stopped --queue orders --sub default > left.jsonl

The whole log is included, even its last entries, which may be uncommitted. If
some data is corrupt, the rest is shown and the exit code is 1.
")]
pub(super) struct Args {
    /// The data directory.
    dir: PathBuf,
    /// The shard whose replica to read. Data shards are in the folder `shards`.
    #[arg(long, value_name = "ID", default_value_t = 0)]
    shard: u32,
    /// Print the messages stored in this queue, one JSON object per line.
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// Only messages that this subscription has not finished.
    #[arg(long, value_name = "NAME", requires = "queue")]
    sub: Option<String>,
    /// Print the contents of the key-value store, one JSON object per line.
    #[arg(long, conflicts_with = "queue")]
    kv: bool,
    /// Print what has yet to be relayed to other partitions, one JSON object per line. With
    /// --queue, only the messages for that queue.
    #[arg(long, conflicts_with_all = ["kv", "sub", "partition"])]
    in_transit: bool,
    /// Namespace of the queue or key-value store.
    #[arg(long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Partition of the queue or key-value store; `quorate shard list` shows its shard. Required
    /// for a partitioned queue [default: 0].
    #[arg(long, value_name = "K", value_parser = partition::number_parser())]
    partition: Option<u32>,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    partition::check_namespace(&args.namespace)?;
    let shard = DataDir::data_shard_at(&args.dir)
        .filter(|_| args.shard == 0)
        .unwrap_or(args.shard);
    let node = stopped::open(&args.dir, shard).await?;
    if let Some(what) = DataDir::damage(&stopped::replica_path(&args.dir, shard)) {
        warn(&format!("the node detected corruption: {what}"));
    }
    let caught_up = node.catch_up();
    let shown = show(&node, &args);
    node.close().await;
    caught_up
        .map_err(|why| Failure::new(format!("the end of the log was skipped: {why}"), ""))
        .and(shown)
}

fn show(node: &Stopped, args: &Args) -> Result<(), Failure> {
    let namespace = args.partition.map_or_else(
        || args.namespace.clone(),
        |number| bind(&args.namespace, number),
    );
    let rows = node.state.read();
    if args.in_transit {
        return transit::print(&rows, &args.namespace, args.queue.as_deref());
    }
    if args.partition.is_none() && args.queue.is_some() {
        check_first_partition(&rows, &args.namespace)?;
    }
    match &args.queue {
        Some(queue) => {
            let count = read::partitions(&rows, &namespace, queue)?;
            if count > 0 && args.partition.is_none() {
                let action = format!("give --partition, from 0 to {}", count - 1);
                return Err(Failure::new(
                    format!("queue {queue:?} has {count} partitions"),
                    action,
                ));
            }
            contents::print_messages(&rows, &namespace, queue, args.sub.as_deref())
        }
        None if args.kv => contents::print_kv(&rows, &namespace),
        None => overview::print(node, args.output),
    }
}

/// Fails if this shard holds partitions of the namespace, but not partition 0. Without
/// `--partition` the command reads partition 0, so the namespace's queues would seem not to exist.
fn check_first_partition(rows: &impl Read, namespace: &str) -> Result<(), Failure> {
    let all = overview::list_namespaces(rows)?;
    let own = all
        .iter()
        .map(|name| split(name))
        .filter(|(name, _)| *name == namespace);
    let mut held = Vec::from_iter(own.map(|(_, number)| number.unwrap_or(0)));
    held.sort_unstable();
    // Every shard has a namespace called `default`, so the name alone does not show that partition
    // 0 is here. Require the namespace to have queues too.
    let has_first = held.first() == Some(&0) && !read::queues(rows, namespace, "", 1)?.0.is_empty();
    held.retain(|number| *number > 0);
    if has_first || held.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        format!("this shard holds {} of {namespace}", list_text(&held)),
        "give --partition",
    ))
}
