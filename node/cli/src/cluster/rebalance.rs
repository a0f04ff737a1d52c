//! `quorate cluster rebalance`: shows, pauses or awaits balancing, and splits shards to relieve
//! overloaded nodes.

use quorate_client::{ClusterLoad, Layout, PlannedMove, ShardInfo};
use serde_json::json;

use super::load;
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};
use crate::partition::LOOKUP_MAX;
use crate::shard::{blocked_move_lines, move_text, pin_lines, wait_for_layout};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the moves that are under way or planned:
    quorate cluster rebalance --dry-run
  Wait until a new node has its share:
    quorate cluster rebalance --wait
  Split the shards that are too busy or too large for their nodes:
    quorate cluster rebalance --split

The cluster balances itself unless it is paused. Lost and leaving nodes are
replaced even then. It never splits a shard unasked.
")]
pub(crate) struct Args {
    /// Only list the moves and the splits that would help, which is the default.
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// Wait until no move is under way or planned. While balancing is paused, only repairs count as
    /// planned.
    #[arg(long, group = "mode")]
    wait: bool,
    /// Run the splits that would help at the current load. They cannot be undone.
    #[arg(long, group = "mode")]
    split: bool,
    /// Also split off a namespace that a client without shard support has used within a day.
    #[arg(long, requires = "split")]
    force: bool,
    /// Start no further moves for balance. Those under way are completed.
    #[arg(long, group = "mode")]
    pause: bool,
    /// Resume balancing.
    #[arg(long, group = "mode")]
    resume: bool,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let is_change = args.pause || args.resume;
    let client = if is_change || args.split {
        args.options.connect_to(Needs::Shard(0)).await?
    } else {
        args.options.client()?
    };
    let cluster = client.cluster();
    let mut layout = cluster.layout().await?;
    if is_change {
        cluster.set_balancing_paused(args.pause).await?;
        layout.paused = args.pause;
    }
    let mut new_shards = None;
    if args.split {
        new_shards = Some(
            load::run_proposed_splits(&client, &layout, args.force, args.options.output).await?,
        );
        layout = cluster.layout().await?;
    }
    if args.wait {
        // No moves are planned for a shard during its election, so also wait until every shard has
        // a leader.
        let is_calm = |now: &Layout| {
            now.shards
                .iter()
                .all(|it| !it.is_moving() && it.leader.is_some())
        };
        layout = wait_for_layout(&cluster, |now| {
            !now.planned.iter().any(|it| will_run(now, it)) && is_calm(now)
        })
        .await?;
    }
    // The load figures are optional. Fetching them needs admin rights, a leader, and nodes that
    // report their load.
    let has_leader = layout.shards.first().is_some_and(|it| it.leader.is_some());
    let load = match has_leader {
        true => client.with_timeout(LOOKUP_MAX).cluster().load().await.ok(),
        false => None,
    };
    match args.options.output {
        Format::Json => print_as_json(&layout, load.as_ref(), new_shards),
        Format::Table => print_text(&layout, load.as_ref()),
    }
}

/// Whether a planned replica move will run. While balancing is paused, a move still runs if it
/// concerns shard 0, adds a missing replica, or takes a replica off a leaving node.
fn will_run(layout: &Layout, planned: &PlannedMove) -> bool {
    let is_leaving = |name: &String| {
        layout
            .nodes
            .iter()
            .any(|node| node.name == *name && node.leaving)
    };
    !layout.paused
        || planned.shard == 0
        || !planned.leadership && planned.from.as_ref().is_none_or(is_leaving)
}

fn print_as_json(
    layout: &Layout,
    load: Option<&ClusterLoad>,
    new_shards: Option<Vec<u32>>,
) -> Result<(), Failure> {
    let moving = layout.shards.iter().filter(|shard| shard.is_moving());
    let moving: Vec<_> = moving
        .map(|it| json!({ "shard": it.id, "from": it.from, "to": it.to }))
        .collect();
    let step = |it: &PlannedMove| json!({ "shard": it.shard, "from": it.from, "to": it.to, "leadership": it.leadership });
    let planned: Vec<_> = layout.planned.iter().map(step).collect();
    let mut object = json!({ "paused": layout.paused, "moving": moving, "planned": planned });
    let reason = |it: &ShardInfo| Some(json!({ "shard": it.id, "reason": it.blocked.as_ref()? }));
    let reasons: Vec<_> = layout.shards.iter().filter_map(reason).collect();
    if !reasons.is_empty() {
        object["blocked"] = reasons.into();
    }
    if let Some(load) = load {
        object["load"] = load::to_json(load);
    }
    if let Some(ids) = new_shards {
        object["new_shards"] = ids.into();
    }
    print_json(&object)
}

fn print_text(layout: &Layout, load: Option<&ClusterLoad>) -> Result<(), Failure> {
    let moving = layout.shards.iter().filter(|shard| shard.is_moving());
    for shard in moving.clone() {
        print_line(&format!(
            "shard {}: moving a replica, {}",
            shard.id,
            move_text(shard.from.as_deref(), shard.to.as_deref())
        ))?;
    }
    for PlannedMove {
        shard,
        from,
        to,
        leadership,
        ..
    } in &layout.planned
    {
        let what = if *leadership {
            "the leadership"
        } else {
            "a replica"
        };
        print_line(&format!(
            "shard {shard}: planned to move {what}, {}",
            move_text(from.as_deref(), to.as_deref())
        ))?;
    }
    let findings = load.map(load::overload_lines).unwrap_or_default();
    let is_even = findings.is_empty();
    if load.is_none() {
        warn(
            "the load could not be read, so only the numbers of replicas and leaders are compared",
        );
    }
    let mut lines = blocked_move_lines(layout)
        .chain(pin_lines(layout))
        .chain(findings);
    lines.try_for_each(|line| print_line(&line))?;
    print_line(
        match (layout.paused, layout.planned.len() + moving.count()) {
            (true, _) => "balancing is paused",
            (false, 0) if blocked_move_lines(layout).next().is_some() => "balancing is blocked",
            (false, 0) if is_even => "the cluster is balanced",
            (false, _) => "balancing is on",
        },
    )
}
