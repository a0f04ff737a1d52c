//! `quorate cluster`: the members and who leads.

pub(super) mod quorum;
mod recover;
mod shrink;
pub(super) mod status;
mod upgrade;
mod upkeep;
pub(super) mod version;

use serde_json::json;

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line};
use super::watch::Watch;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Whether there is a majority, and how many members may fail; then each member.
    #[command(after_help = "\
Examples:
  Who leads, and who lags:
    quorate cluster status
  The same, twice a second:
    quorate cluster status --watch 500ms
  For a program, a line a member:
    quorate cluster status -o json
")]
    Status {
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Let another member lead: the one that is named, or the one that suits best.
    #[command(after_help = "\
Examples:
  Away from the node that leads:
    quorate cluster transfer-leader
  To a certain one:
    quorate cluster transfer-leader n2
")]
    TransferLeader {
        /// Its name; without it, of those whose disks are well the one whose log is longest.
        name: Option<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Before a node is taken down: it lets others lead, and is not ready. A restart ends that.
    #[command(after_help = "\
Examples:
  Before work on a machine:
    quorate cluster drain n2
  It stayed up after all:
    quorate cluster undrain n2
")]
    Drain {
        /// Its name, as `cluster status` shows it.
        name: String,
        #[command(flatten)]
        options: Options,
    },
    /// A node that was drained may lead again.
    #[command(after_help = "\
Examples:
  After work on a machine that stayed up:
    quorate cluster undrain n2
  Whom that concerns:
    quorate cluster status
")]
    Undrain {
        /// Its name, as `cluster status` shows it.
        name: String,
        #[command(flatten)]
        options: Options,
    },
    /// Remove the members beyond a number, before their pods are: those whose names end in `-N` or more.
    #[command(after_help = "\
Examples:
  From five pods, quorate-0 to quorate-4, to three:
    quorate cluster shrink --to 3
  The same, with time for a leader to hand over:
    quorate cluster shrink --to 3 --timeout 2m
")]
    Shrink {
        /// How many are left, 1 to 99: members are numbered from 0 at the end of their names.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=99))]
        to: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Remove a member for good. A new one joins by itself: `quorate serve --join`.
    #[command(after_help = "\
Examples:
  A node whose disk or machine is lost:
    quorate cluster remove n4
  Wait longer for the others to agree:
    quorate cluster remove n3 --timeout 2m
")]
    Remove {
        /// Its name, as `cluster status` shows it.
        name: String,
        #[command(flatten)]
        options: Options,
    },
    /// When most of the members are lost for good: let one that is left go on.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Whom of the members this machine reaches, and how much each of them has:
    quorate cluster recover plan
  For a program, a line a member:
    quorate cluster recover plan -o json
"
    )]
    Recover(recover::Cmd),
    /// Write a backup of everything that is acknowledged, while the cluster runs.
    #[cfg(feature = "node")]
    Backup(crate::backup::make::Args),
    /// Make the first node of a new cluster from a backup.
    #[cfg(feature = "node")]
    Restore(crate::backup::restore::Args),
    /// Return free pages of the state to the file system.
    Compact(upkeep::Compact),
    /// Read and check everything on the disks. A member that finds damage ends.
    Scrub(upkeep::Scrub),
    /// How far a rolling upgrade is, and its last step.
    #[command(subcommand, after_help = upgrade::EXAMPLES)]
    Upgrade(upgrade::Cmd),
    /// Which versions of the replicated data the members' programs read, and which one is active.
    #[command(after_help = "\
Examples:
  Before and after an upgrade of the nodes:
    quorate cluster version
  When all of them run the new program, let it write what is new:
    quorate cluster version --raise
")]
    Version {
        /// Raise the active version to the highest that every member reads and writes. Older programs can
        /// take part no more
        #[arg(long)]
        raise: bool,
        #[command(flatten)]
        options: Options,
    },
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Status { watch, options } => status::run(watch, &options).await,
        Cmd::TransferLeader { name, options } => {
            let leader = options.client()?.cluster().transfer_leader(name.as_deref()).await?;
            match options.output {
                Format::Json => print_json(&json!({ "leader": leader })),
                Format::Table => print_line(&format!("{leader} leads")),
            }
        }
        Cmd::Drain { name, options } => {
            let cluster = options.client()?.cluster();
            cluster.drain(&name).await?;
            let seen = cluster.members().await?;
            let leads = seen.members.iter().any(|one| Some(one.id) == seen.leader_id && one.name == name);
            match options.output {
                Format::Json => print_json(&json!({ "drained": name, "leads": leads })),
                Format::Table if leads => {
                    print_line(&format!("{name} is drained, and leads until another member can"))
                }
                Format::Table => print_line(&format!("{name} lets others lead and can be taken down")),
            }
        }
        Cmd::Undrain { name, options } => {
            options.client()?.cluster().undrain(&name).await?;
            match options.output {
                Format::Json => print_json(&json!({ "undrained": name })),
                Format::Table => print_line(&format!("{name} may lead again")),
            }
        }
        Cmd::Recover(subcommand) => recover::run(subcommand).await,
        #[cfg(feature = "node")]
        Cmd::Backup(args) => Box::pin(crate::backup::make::run(args)).await,
        #[cfg(feature = "node")]
        Cmd::Restore(args) => Box::pin(crate::backup::restore::run(args)).await,
        Cmd::Compact(args) => upkeep::compact(args).await,
        Cmd::Scrub(args) => upkeep::scrub(args).await,
        Cmd::Upgrade(subcommand) => upgrade::run(subcommand).await,
        Cmd::Shrink { to, options } => shrink::run(to, &options).await,
        Cmd::Remove { name, options } => {
            options.client()?.cluster().remove(&name).await?;
            match options.output {
                Format::Json => print_json(&json!({ "removed": name })),
                Format::Table => print_line(&format!("{name} is no member any more")),
            }
        }
        Cmd::Version { raise, options } => {
            let cluster = options.client()?.cluster();
            let raised = if raise { cluster.raise_version(None).await? } else { 0 };
            let mut seen = cluster.version().await?;
            seen.active = seen.active.max(raised); // another node may answer, which is a little behind
            version::print(&seen, options.output)
        }
    }
}
