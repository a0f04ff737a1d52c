//! Creates, verifies and restores backups.

mod bucket;
pub(super) mod convert;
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
    /// Read a whole backup, verify it, and print its cluster, log index and time.
    Verify(verify::Args),
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Verify(args) => verify::run(args).await,
    }
}

/// Chooses the TLS implementation of the HTTP client.
pub(crate) fn install_crypto() {
    // Ignore the error, which only means that a provider is already installed.
    #[expect(
        deprecated,
        reason = "said of ring for its lack of post-quantum key exchange"
    )]
    let _ = rustls::crypto::ring::default_provider().install_default();
}
