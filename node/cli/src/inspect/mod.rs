//! `quorate inspect`: reads the data directory of a stopped node.

mod contents;
mod overview;

use std::path::PathBuf;

use quorate_node::offline::Stopped;
use quorate_storage::{DataDir, shard_dirs};

use crate::output::{Format, warn};
use crate::{Failure, stopped};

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
    /// The shard whose replica is read. Those of data shards are in the folder `shards`.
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
    /// Namespace of the queue or key-value store.
    #[arg(long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let node = stopped::open(&args.dir, args.shard).await?;
    if let Some(what) = DataDir::damage(&shard_dirs::path(&args.dir, args.shard)) {
        warn(&format!("the node detected corruption: {what}"));
    }
    let caught_up = node.catch_up();
    let shown = show(&node, &args);
    node.close().await;
    caught_up.map_err(|why| Failure::new(format!("the end of the log was skipped: {why}"), "")).and(shown)
}

fn show(node: &Stopped, args: &Args) -> Result<(), Failure> {
    match &args.queue {
        Some(queue) => contents::messages(&node.state.read(), &args.namespace, queue, args.sub.as_deref()),
        None if args.kv => contents::kv(&node.state.read(), &args.namespace),
        None => overview::print(node, args.output),
    }
}
