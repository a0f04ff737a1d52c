//! `quorate cluster`: status, membership, leadership and maintenance subcommands.

mod load;
pub(super) mod quorum;
mod rebalance;
mod recover;
mod shrink;
pub(super) mod status;
mod upgrade;
mod upkeep;
pub(super) mod version;
mod voters;

use quorate_client::Role;
use serde_json::json;

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line};
use crate::failure::outage::Needs;
use crate::monitor::watch::Watch;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Show whether the cluster has a quorum, how many failures it tolerates, and each member's
    /// state.
    #[command(after_help = "\
Examples:
  Show the leader and each member's lag:
    quorate cluster status
  Refresh twice a second:
    quorate cluster status --watch 500ms
  Print one JSON object per member:
    quorate cluster status -o json

SHARD is the number of the Raft group. With data shards, the first line is that
of the shard that tolerates the fewest failures; see also `quorate shard list`.
LAST, COMMITTED and APPLIED are the member's last, committed and applied Raft
log indexes. LAG is the number of committed entries it has not applied yet.
FLUSHED is the log index up to which the member's state is written to disk;
later entries are replayed from the log after a restart.
DIGEST compares a checksum of the member's state with those of other members at
the same log index: `same`, `DIFFERS` (the replicas have diverged), or `-` (no
other member reported a checksum for that index).
RESERVE is the disk space kept free for acknowledgements, purges and deletes.
The exit code is 4 if a shard has no quorum.
")]
    Status {
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Transfer leadership to the named member, or to the best candidate.
    #[command(after_help = "\
Examples:
  Move leadership away from the current leader:
    quorate cluster transfer-leader
  Transfer it to a specific member:
    quorate cluster transfer-leader n2
")]
    TransferLeader {
        /// Name of the new leader [default: the member with the longest log among those with
        /// healthy disks].
        name: Option<String>,
        /// The shard whose leadership moves. A data shard stays with a named leader until `quorate
        /// shard unpin`.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        shard: u32,
        #[command(flatten)]
        options: Options,
    },
    /// Prepare a node for shutdown: it gives up leadership and reports not ready, until it is
    /// restarted or undrained.
    #[command(after_help = "\
Examples:
  Drain a node before maintenance:
    quorate cluster drain n2
  Undo it if the node was not restarted:
    quorate cluster undrain n2
")]
    Drain {
        /// Member name, as shown by `cluster status`.
        name: String,
        #[command(flatten)]
        options: Options,
    },
    /// Allow a drained node to become leader again.
    #[command(after_help = "\
Examples:
  Undrain a node after maintenance that needed no restart:
    quorate cluster undrain n2
  See which members are drained:
    quorate cluster status
")]
    Undrain {
        /// Member name, as shown by `cluster status`.
        name: String,
        #[command(flatten)]
        options: Options,
    },
    /// Remove members before scaling down their pods: all whose name ends in an ordinal of N or
    /// higher.
    #[command(after_help = "\
Examples:
  Shrink from five pods, quorate-0 to quorate-4, to three:
    quorate cluster shrink --to 3
  Allow more time for a leadership transfer:
    quorate cluster shrink --to 3 --timeout 2m
")]
    Shrink {
        /// Number of members to keep, 1 to 99. The ordinals at the end of member names start at 0.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=99))]
        to: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Permanently remove a member. To add one, start it with `quorate serve --join`.
    #[command(after_help = "\
Examples:
  Remove a node whose disk or machine is lost:
    quorate cluster remove n4
  Wait longer for the change to commit:
    quorate cluster remove n3 --timeout 2m

The node's replicas of data shards are moved first, however long that takes.
That goes on if this command is interrupted.
")]
    Remove {
        /// Member name, as shown by `cluster status`.
        name: String,
        /// Keep a node whose removal has begun; it gets replicas again.
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Show, pause or await the balancing of data shards over the nodes.
    Rebalance(rebalance::Args),
    /// Show or set the target number of voters in shard 0.
    Voters(voters::Args),
    /// Recover from the permanent loss of a majority, using one surviving member.
    #[command(
        subcommand,
        after_help = "\
Examples:
  List the reachable members and the length of their logs:
    quorate cluster recover plan
  Print one JSON object per member:
    quorate cluster recover plan -o json
"
    )]
    Recover(recover::Cmd),
    /// Back up all acknowledged data while the cluster is running.
    #[cfg(feature = "node")]
    Backup(crate::backup::make::Args),
    /// Create the first node of a new cluster from a backup.
    #[cfg(feature = "node")]
    Restore(crate::backup::restore::Args),
    /// Convert the data of a release that kept its log in LMDB.
    #[cfg(feature = "node")]
    Convert(crate::backup::convert::Args),
    /// Reclaim disk space by compacting the members' state files.
    Compact(upkeep::Compact),
    /// Check all data on the members' disks for corruption. A member that finds any exits.
    Scrub(upkeep::Scrub),
    /// Show the progress of a rolling upgrade, or finalize it.
    #[command(subcommand, after_help = upgrade::EXAMPLES)]
    Upgrade(upgrade::Cmd),
    /// Show the data format versions that each member supports, and the active version.
    #[command(after_help = "\
Examples:
  Check the versions before and after upgrading the nodes:
    quorate cluster version
  Activate the new version once all nodes run the new release:
    quorate cluster version --raise
")]
    Version {
        /// Raise the active version to the highest that every member can read and write. Nodes that
        /// run an older release can then no longer take part
        #[arg(long)]
        raise: bool,
        #[command(flatten)]
        options: Options,
    },
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Status { watch, options } => status::run(None, watch, &options).await,
        Cmd::TransferLeader {
            name,
            shard,
            options,
        } => {
            let client = options.connect_to(Needs::Shard(shard)).await?;
            let leader = client
                .cluster()
                .shard(shard)
                .transfer_leader(name.as_deref())
                .await?;
            if shard != 0 && name.is_some() {
                crate::shard::pin_leader(&client, shard, &leader).await;
            }
            match options.output {
                Format::Json => print_json(&json!({ "leader": leader })),
                Format::Table => print_line(&format!("{leader} is the leader")),
            }
        }
        Cmd::Drain { name, options } => {
            let cluster = options.client()?.cluster();
            cluster.drain(&name).await?;
            let leads = cluster
                .status()
                .await?
                .iter()
                .any(|one| one.role == Role::Leader && one.name == name);
            match options.output {
                Format::Json => print_json(&json!({ "drained": name, "leads": leads })),
                Format::Table if leads => print_line(&format!(
                    "{name} is drained, but stays leader until another member can take over"
                )),
                Format::Table => print_line(&format!("{name} is drained and can be shut down")),
            }
        }
        Cmd::Undrain { name, options } => {
            options.client()?.cluster().undrain(&name).await?;
            match options.output {
                Format::Json => print_json(&json!({ "undrained": name })),
                Format::Table => print_line(&format!(
                    "{name} is no longer drained and can become leader"
                )),
            }
        }
        Cmd::Recover(subcommand) => recover::run(subcommand).await,
        #[cfg(feature = "node")]
        Cmd::Backup(args) => Box::pin(crate::backup::make::run(args)).await,
        #[cfg(feature = "node")]
        Cmd::Restore(args) => Box::pin(crate::backup::restore::run(args)).await,
        #[cfg(feature = "node")]
        Cmd::Convert(args) => Box::pin(crate::backup::convert::run(args)).await,
        Cmd::Compact(args) => upkeep::compact(args).await,
        Cmd::Scrub(args) => upkeep::scrub(args).await,
        Cmd::Upgrade(subcommand) => upgrade::run(subcommand).await,
        Cmd::Shrink { to, options } => shrink::run(to, &options).await,
        Cmd::Remove {
            name,
            cancel,
            options,
        } => shrink::remove(&name, cancel, &options).await,
        Cmd::Rebalance(args) => rebalance::run(args).await,
        Cmd::Voters(args) => voters::run(args).await,
        Cmd::Version { raise, options } => {
            let cluster = options.client()?.cluster();
            let raised = if raise {
                cluster.raise_version(None).await?
            } else {
                0
            };
            let mut seen = cluster.version().await?;
            seen.active = seen.active.max(raised); // the answering node may lag slightly
            version::print(&seen, options.output)
        }
    }
}
