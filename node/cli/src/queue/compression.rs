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

/// Sets it if it was given. Returns whether that was a change.
pub(crate) async fn apply(
    given: Option<CompressionArg>,
    client: &Client,
    queue: &str,
) -> Result<bool, Failure> {
    let Some(given) = given else { return Ok(false) };
    Ok(client.queues().set_compression(queue, given.into()).await?)
}

/// The same as the second step of a create. The default may be left from an interrupted one; any other
/// setting is somebody's choice.
pub(super) async fn on_create(
    given: Option<CompressionArg>,
    client: &Client,
    queue: &str,
) -> Result<bool, Failure> {
    if let Some(given) = given {
        let there = client.queues().details(queue).await?.compression;
        if ![Compression::default(), given.into()].contains(&there) {
            let what = format!(
                "queue {queue:?} already exists with compression {}",
                name(there)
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
