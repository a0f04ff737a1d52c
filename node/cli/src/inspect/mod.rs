//! `quorate inspect`: what the data directory of a stopped node holds.

mod contents;
mod overview;

use std::path::PathBuf;

use quorate_node::offline::Stopped;
use quorate_storage::DataDir;

use crate::output::{Format, warn};
use crate::{Failure, stopped};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Whose directory it is, how far its log reaches, and its queues:
    quorate inspect ./stopped
  The messages that are not done, as `publish --format jsonl` reads them:
    quorate inspect ./stopped --queue orders --sub default > left.jsonl

All of the log counts, also its last entries, which may not be committed. If a
part is damaged, the rest is shown and the exit code is 1.
")]
pub(super) struct Args {
    /// The data directory.
    dir: PathBuf,
    /// Print the messages that this queue stores, one JSON object a line.
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// Only those that this subscription is not done with.
    #[arg(long, value_name = "NAME", requires = "queue")]
    sub: Option<String>,
    /// Print the keys and values of the KV, one JSON object a line.
    #[arg(long, conflicts_with = "queue")]
    kv: bool,
    /// The namespace of the queue or the KV.
    #[arg(long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// For people, or one JSON object a line.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let node = stopped::open(&args.dir).await?;
    if let Some(what) = DataDir::damage(&args.dir) {
        warn(&format!("the node has met damage: {what}"));
    }
    let caught_up = node.catch_up();
    let shown = show(&node, &args);
    node.close().await;
    caught_up.map_err(|why| Failure::new(format!("the end of the log is left out: {why}"), "")).and(shown)
}

fn show(node: &Stopped, args: &Args) -> Result<(), Failure> {
    match &args.queue {
        Some(queue) => contents::messages(&node.state.read(), &args.namespace, queue, args.sub.as_deref()),
        None if args.kv => contents::kv(&node.state.read(), &args.namespace),
        None => overview::print(node, args.output),
    }
}
