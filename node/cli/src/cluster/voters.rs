//! `quorate cluster voters`: shows or sets the number of voters in shard 0.

use serde_json::json;

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show the members of shard 0, and how many it keeps:
    quorate cluster voters
  Keep three, and replace a lost one with a data node:
    quorate cluster voters 3

Surplus members restart as data nodes, one at a time, once all nodes are ready.
`quorate cluster rebalance --wait` waits for the changes.
")]
pub(crate) struct Args {
    /// The target number of voters: 3 tolerate one failure, and 5 tolerate two.
    #[arg(value_parser = ["3", "5"])]
    count: Option<String>,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(Args { count, options }: Args) -> Result<(), Failure> {
    let count: Option<u32> = count.and_then(|text| text.parse().ok());
    if let Some(count) = count {
        let client = options.connect_to(Needs::Shard(0)).await?;
        client.cluster().set_voters(count).await?;
    }
    let layout = options.client()?.cluster().layout().await?;
    let members = layout.nodes.iter().filter(|node| !node.data_node);
    let members = Vec::from_iter(members.map(|node| node.name.as_str()));
    let voters = count.or(layout.voters);
    let names = members.join(", ");
    match (options.output, voters) {
        (Format::Json, _) => print_json(&json!({ "voters": voters, "members": members })),
        (Format::Table, Some(count)) => print_line(&format!(
            "shard 0 keeps {count} voters; its members are now {names}"
        )),
        (Format::Table, None) => print_line(&format!(
            "shard 0 keeps no fixed number of voters; its members are {names}"
        )),
    }
}
