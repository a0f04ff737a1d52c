//! `quorate cluster rebalance`: shows, pauses or awaits the balancing of replicas and leaders.

use quorate_client::{Layout, PlannedMove, ShardInfo};
use serde_json::json;

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::shard::{blocked, move_text, wait};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the moves that are under way or planned:
    quorate cluster rebalance --dry-run
  Wait until a new node has its share:
    quorate cluster rebalance --wait

The cluster balances itself unless it is paused. Lost and leaving nodes are
replaced even then.
")]
pub(crate) struct Args {
    /// Only list the moves, which is the default.
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// Wait until no move is under way or planned. While balancing is paused, only repairs count as
    /// planned.
    #[arg(long, group = "mode")]
    wait: bool,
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
    let client = if is_change {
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
    if args.wait {
        // An election hides a shard from the plan for a moment.
        let is_calm = |now: &Layout| {
            now.shards
                .iter()
                .all(|it| !it.is_moving() && it.leader.is_some())
        };
        layout = wait(&cluster, |now| {
            !now.planned.iter().any(|it| will_run(now, it)) && is_calm(now)
        })
        .await?;
    }
    print(&layout, args.options.output)
}

/// Whether a planned move will run. Even while balancing is paused, shard 0 keeps its voters,
/// missing replicas are added and leaving nodes are vacated.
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

fn print(layout: &Layout, format: Format) -> Result<(), Failure> {
    let moving = layout.shards.iter().filter(|shard| shard.is_moving());
    if format == Format::Json {
        let moving: Vec<_> = moving
            .map(|it| json!({ "shard": it.id, "from": it.from, "to": it.to }))
            .collect();
        let step = |it: &PlannedMove| json!({ "shard": it.shard, "from": it.from, "to": it.to, "leadership": it.leadership });
        let planned: Vec<_> = layout.planned.iter().map(step).collect();
        let mut object = json!({ "paused": layout.paused, "moving": moving, "planned": planned });
        let reason =
            |it: &ShardInfo| Some(json!({ "shard": it.id, "reason": it.blocked.as_ref()? }));
        let reasons: Vec<_> = layout.shards.iter().filter_map(reason).collect();
        if !reasons.is_empty() {
            object["blocked"] = reasons.into();
        }
        return print_json(&object);
    }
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
    blocked(layout).try_for_each(|line| print_line(&line))?;
    print_line(
        match (layout.paused, layout.planned.len() + moving.count()) {
            (true, _) => "balancing is paused",
            (false, 0) if blocked(layout).next().is_some() => "balancing is blocked",
            (false, 0) => "the cluster is balanced",
            (false, _) => "balancing is on",
        },
    )
}
