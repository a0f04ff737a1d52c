//! Backups: making one, checking it, and making a cluster of it.

mod bucket;
mod file;
pub(super) mod make;
pub(super) mod place;
mod report;
pub(super) mod restore;
mod verify;

pub(super) use verify::EXAMPLES;

use crate::Failure;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Read a whole backup, check it, and say what it is of.
    Verify(verify::Args),
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Verify(args) => verify::run(args).await,
    }
}
