//! `quorate health`: runs one health check and reports the result in the exit code, for scripts and
//! probes.

use quorate_client::{Client, DiskState, ReplicaStatus, Role};
use serde_json::json;

use crate::Failure;
use crate::cluster::quorum::Quorum;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

/// Maximum tolerated clock skew. Message deadlines follow the leader's clock.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 1000;
/// Maximum tolerated lag. A replica further behind would be slow to take over as leader.
const LAG_ENTRIES_MAX: u64 = 10_000;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Check that the cluster accepts requests:
    quorate health
  Check that a node can be shut down without losing quorum:
    quorate health --check quorum-critical
")]
pub(crate) struct Args {
    /// Check to run. The exit code is 0 if it passes, 1 if it fails, and 3 or 4 if the cluster is
    /// unreachable.
    #[arg(long, value_name = "WHAT", value_enum, default_value_t = Check::Ready)]
    check: Check,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// The cluster has a leader and a quorum.
    Ready,
    /// A majority of the voters is reachable.
    Quorum,
    /// The cluster keeps its quorum if one more voting node fails.
    QuorumCritical,
    /// No disk is low on space or stalled.
    Disk,
    /// The nodes' clocks are within one second of each other.
    Clock,
    /// The namespace has no parked messages.
    Parked,
    /// No replica lags by more than 10,000 entries.
    Lag,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = match args.check {
        Check::Parked => args.options.connect().await?,
        _ => args.options.client()?,
    };
    let (problems, action) = match args.check {
        Check::Parked => (
            parked_problems(&client).await?,
            "see `quorate parked list`, then redrive or discard the messages",
        ),
        check => (
            replica_problems(check, &client.cluster().status().await?),
            "see `quorate cluster status`",
        ),
    };
    let ok = problems.is_empty();
    match args.options.output {
        Format::Json => print_json(&json!({ "ok": ok, "problems": problems }))?,
        Format::Table if ok => print_line("ok")?,
        Format::Table => {}
    }
    if ok {
        Ok(())
    } else {
        Err(Failure::new(problems.join("; "), action))
    }
}

/// Returns a short description of each problem that the check finds in the replicas.
fn replica_problems(check: Check, replicas: &[ReplicaStatus]) -> Vec<String> {
    let quorum = Quorum::of(replicas);
    let unless = |holds: bool| {
        if holds {
            Vec::new()
        } else {
            vec![quorum.to_string()]
        }
    };
    let reachable = replicas
        .iter()
        .filter(|replica| replica.role != Role::Unreachable);
    match check {
        Check::Ready => unless(quorum.is_available()),
        Check::Quorum => unless(quorum.failure_tolerance().is_some()),
        Check::QuorumCritical => unless(quorum.failure_tolerance().is_some_and(|more| more > 0)),
        Check::Disk => {
            let unhealthy = reachable.filter(|replica| replica.disk != DiskState::Ok);
            unhealthy
                .map(|replica| format!("the disk of {} is {:?}", replica.name, replica.disk))
                .collect()
        }
        Check::Clock => {
            let of = |one: &ReplicaStatus| (one.clock_ahead_ms, one.name.clone());
            match (reachable.clone().map(of).min(), reachable.map(of).max()) {
                (Some((least, behind)), Some((most, ahead)))
                    if most.abs_diff(least) > CLOCK_DIFFERENCE_MS_MAX =>
                {
                    vec![format!(
                        "the clock of {ahead} is {} ms ahead of that of {behind}",
                        most.abs_diff(least)
                    )]
                }
                _ => Vec::new(),
            }
        }
        Check::Lag => {
            let committed = |shard| {
                replicas
                    .iter()
                    .filter(|it| it.shard == shard)
                    .map(|it| it.committed)
                    .max()
            };
            let behind = |one: &ReplicaStatus| {
                committed(one.shard)
                    .unwrap_or(0)
                    .saturating_sub(one.applied)
            };
            let lagging = reachable.filter(|one| behind(one) > LAG_ENTRIES_MAX);
            lagging
                .map(|one| format!("{} lags by {} entries", one.name, behind(one)))
                .collect()
        }
        Check::Parked => Vec::new(),
    }
}

/// The subscriptions that have parked messages.
async fn parked_problems(client: &Client) -> Result<Vec<String>, Failure> {
    let mut problems = Vec::new();
    for queue in client.queues().list().await? {
        for subscription in client.subscriptions(&queue.name).list().await? {
            let parked = subscription.stat.parked;
            if parked > 0 {
                problems.push(format!(
                    "{parked} parked in {}/{}",
                    queue.name, subscription.name
                ));
            }
        }
    }
    Ok(problems)
}
