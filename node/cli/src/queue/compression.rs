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

impl From<CompressionArg> for Compression {
    fn from(given: CompressionArg) -> Self {
        match given {
            CompressionArg::None => Self::None,
            CompressionArg::Lz4 => Self::Lz4,
            CompressionArg::Zstd => Self::Zstd,
        }
    }
}

/// Sets the compression if it was given. Returns whether it changed.
pub(crate) async fn apply(
    given: Option<CompressionArg>,
    client: &Client,
    queue: &str,
) -> Result<bool, Failure> {
    let Some(given) = given else { return Ok(false) };
    Ok(client.queues().set_compression(queue, given.into()).await?)
}

/// Sets the compression as the second step of `queue create`. It may replace the default, which an
/// interrupted create leaves behind, but not another explicit choice.
pub(super) async fn on_create(
    given: Option<CompressionArg>,
    client: &Client,
    queue: &str,
) -> Result<bool, Failure> {
    if let Some(given) = given {
        let existing = client.queues().details(queue).await?.compression;
        if ![Compression::default(), given.into()].contains(&existing) {
            let what = format!(
                "queue {queue:?} already exists with compression {}",
                name(existing)
            );
            return Err(Failure::new(
                what,
                "change it with `quorate queue update --compression`",
            ));
        }
    }
    apply(given, client, queue).await
}

pub(super) fn name(compression: Compression) -> &'static str {
    match compression {
        Compression::None => "none",
        Compression::Lz4 => "lz4",
        Compression::Zstd => "zstd",
        _ => "unknown",
    }
}
