//! `quorate cluster upgrade`: shows the progress of a rolling upgrade and finalizes it.

use quorate_client::Versions;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

pub(super) const EXAMPLES: &str = "\
Examples:
  Check progress while the nodes restart with the new release:
    quorate cluster upgrade status
  Finalize once all nodes run it and you will not roll back:
    quorate cluster upgrade finalize
";

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Show which members still run the old release, and whether the upgrade can be finalized.
    #[command(after_help = EXAMPLES)]
    Status {
        #[command(flatten)]
        options: Options,
    },
    /// Activate the new data format version. Nodes that run the old release can then no longer take
    /// part.
    #[command(after_help = EXAMPLES)]
    Finalize {
        #[command(flatten)]
        options: Options,
    },
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    let (Cmd::Status { options } | Cmd::Finalize { options }) = &subcommand;
    let cluster = options.client()?.cluster();
    let mut upgrade = Upgrade::of(&cluster.version().await?);
    if matches!(subcommand, Cmd::Finalize { .. }) {
        // Name the target version explicitly, so that a member on the old release causes an error.
        // If no higher version is known, let the cluster choose: a member that has just restarted
        // may not have recorded its supported versions yet.
        let target = (upgrade.target > upgrade.active).then_some(upgrade.target);
        upgrade.active = cluster.raise_version(target).await?;
        upgrade.target = upgrade.target.max(upgrade.active);
    }
    let (state, line) = upgrade.state();
    let Upgrade {
        active,
        target,
        behind,
    } = upgrade;
    match options.output {
        Format::Json => print_json(
            &json!({ "state": state, "active": active, "target": target, "behind": behind }),
        ),
        Format::Table => print_line(&line),
    }
}

struct Upgrade {
    active: u32,
    /// The highest format version that any member can write.
    target: u32,
    /// Members that cannot read the target version.
    behind: Vec<String>,
}

impl Upgrade {
    fn of(seen: &Versions) -> Self {
        let target = seen
            .members
            .iter()
            .map(|one| one.writes)
            .fold(seen.active, u32::max);
        let behind = seen.members.iter().filter(|one| one.reads_to < target);
        Self {
            active: seen.active,
            target,
            behind: behind.map(|one| one.name.clone()).collect(),
        }
    }

    /// Returns the state's name and a description.
    fn state(&self) -> (&'static str, String) {
        let Self {
            active,
            target,
            behind,
        } = self;
        let (state, rest) = if active >= target {
            ("done", "no member supports a newer one".to_owned())
        } else if behind.is_empty() {
            (
                "ready",
                format!(
                    "all members support version {target}: run `quorate cluster upgrade finalize` to \
                     finish the upgrade"
                ),
            )
        } else {
            (
                "rolling",
                format!("version {target} requires upgrading {}", behind.join(", ")),
            )
        };
        (state, format!("version {active} is active, and {rest}"))
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::MemberVersions;

    use super::*;

    #[test]
    fn upgrade_status_reflects_member_versions_and_the_active_version() {
        let state = |active, programs: [u32; 2]| {
            let member = |(id, to)| MemberVersions {
                id,
                name: format!("n{id}"),
                reads_from: 1,
                reads_to: to,
                writes: to,
            };
            let upgrade = Upgrade::of(&Versions {
                active,
                members: (1..).zip(programs).map(member).collect(),
            });
            (upgrade.state().0, upgrade.target, upgrade.behind.concat())
        };
        assert_eq!(state(1, [1, 1]), ("done", 1, String::new()));
        assert_eq!(state(1, [2, 1]), ("rolling", 2, "n2".into()));
        assert_eq!(state(1, [2, 2]), ("ready", 2, String::new()));
        assert_eq!(state(2, [2, 2]), ("done", 2, String::new()));
    }
}
