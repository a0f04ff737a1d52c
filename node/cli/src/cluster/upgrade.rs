//! `quorate cluster upgrade`: how far a rolling upgrade is, and its last step.

use quorate_client::Versions;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

pub(super) const EXAMPLES: &str = "\
Examples:
  While nodes are restarted with the new program:
    quorate cluster upgrade status
  When all run it, and there is no reason to go back:
    quorate cluster upgrade finalize
";

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Which members still run the former program, and whether the upgrade can be finalized.
    #[command(after_help = EXAMPLES)]
    Status {
        #[command(flatten)]
        options: Options,
    },
    /// Let the new program write its version of the data. The former program can take part no more.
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
        // By its number, so that a member with the former program is an error.
        upgrade.active = cluster.raise_version(Some(upgrade.target)).await?;
    }
    let (state, line) = upgrade.state();
    let Upgrade { active, target, behind } = upgrade;
    match options.output {
        Format::Json => {
            print_json(&json!({ "state": state, "active": active, "target": target, "behind": behind }))
        }
        Format::Table => print_line(&line),
    }
}

struct Upgrade {
    active: u32,
    /// The highest version that a member writes.
    target: u32,
    /// Members that do not read it.
    behind: Vec<String>,
}

impl Upgrade {
    fn of(seen: &Versions) -> Self {
        let target = seen.members.iter().map(|one| one.writes).fold(seen.active, u32::max);
        let behind = seen.members.iter().filter(|one| one.reads_to < target);
        Self { active: seen.active, target, behind: behind.map(|one| one.name.clone()).collect() }
    }

    /// In a word, and in a sentence.
    fn state(&self) -> (&'static str, String) {
        let Self { active, target, behind } = self;
        let (state, rest) = if active >= target {
            ("done", "no member writes a later one".to_owned())
        } else if behind.is_empty() {
            (
                "ready",
                format!(
                    "all members read version {target}: `quorate cluster upgrade finalize` ends the upgrade"
                ),
            )
        } else {
            ("rolling", format!("version {target} waits for the new program on {}", behind.join(", ")))
        };
        (state, format!("version {active} is active, and {rest}"))
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::MemberVersions;

    use super::*;

    #[test]
    fn an_upgrade_rolls_is_ready_and_is_done() {
        let state = |active, programs: [u32; 2]| {
            let member = |(id, to)| MemberVersions {
                id,
                name: format!("n{id}"),
                reads_from: 1,
                reads_to: to,
                writes: to,
            };
            let upgrade =
                Upgrade::of(&Versions { active, members: (1..).zip(programs).map(member).collect() });
            (upgrade.state().0, upgrade.target, upgrade.behind.concat())
        };
        assert_eq!(state(1, [1, 1]), ("done", 1, String::new()));
        assert_eq!(state(1, [2, 1]), ("rolling", 2, "n2".into()));
        assert_eq!(state(1, [2, 2]), ("ready", 2, String::new()));
        assert_eq!(state(2, [2, 2]), ("done", 2, String::new()));
    }
}
