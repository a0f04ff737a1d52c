//! The `--compression` option of `queue create`, `queue update` and `bench`.

use quorate_client::{Client, Compression};

use crate::Failure;

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum CompressionArg {
    /// Store batches as they are.
    None,
    /// Fast.
    Lz4,
    /// Smaller than lz4, for more CPU time.
    Zstd,
}

/// Sets it if it was given. Returns whether that was a change.
pub(crate) async fn apply(
    given: Option<CompressionArg>,
    client: &Client,
    queue: &str,
) -> Result<bool, Failure> {
    let compression = match given {
        None => return Ok(false),
        Some(CompressionArg::None) => Compression::None,
        Some(CompressionArg::Lz4) => Compression::Lz4,
        Some(CompressionArg::Zstd) => Compression::Zstd,
    };
    Ok(client.queues().set_compression(queue, compression).await?)
}

pub(super) fn name(compression: Compression) -> &'static str {
    match compression {
        Compression::None => "none",
        Compression::Lz4 => "lz4",
        Compression::Zstd => "zstd",
        _ => "unknown",
    }
}
