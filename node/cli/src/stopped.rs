//! Opens the data directory of a stopped node for reading.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_machine::read::ReadError;
use quorate_node::offline::Stopped;
use quorate_node::{Components, Config};
use quorate_storage::{DataDir, Error, shard_dirs};

use super::Failure;

/// The production components, except that corruption is an ordinary error instead of a fatal one.
/// That is safe because an offline tool serves no clients, so it cannot break a guarantee to them.
pub(super) fn offline_components() -> Components {
    Components {
        on_fatal: Arc::new(|_| {}),
        ..Components::system()
    }
}

/// The directory of a shard's replica. `path` may be a node's data directory, or already the
/// replica's directory.
pub(super) fn replica_path(path: &Path, shard: u32) -> PathBuf {
    let prefix = format!("{shard}.aside-");
    let is_aside = path
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(&prefix));
    if is_aside || DataDir::data_shard_at(path) == Some(shard) {
        path.to_owned()
    } else {
        shard_dirs::path(path, shard)
    }
}

/// Opens a shard's replica for reading.
pub(super) async fn open(path: &Path, shard: u32) -> Result<Stopped, Failure> {
    if let Some(found) = DataDir::data_shard_at(path).filter(|found| *found != shard) {
        return Err(Failure::new(
            format!("{} is a replica of shard {found}", path.display()),
            "",
        ));
    }
    let replica = replica_path(path, shard);
    if replica != path && !shard_dirs::list(path).is_ok_and(|all| all.contains(&shard)) {
        return Err(Failure::new(
            format!("{} has no replica of shard {shard}", path.display()),
            "",
        ));
    }
    let dir = DataDir::open_to_read(&replica).map_err(|error| match error {
        Error::InUse { .. } => Failure::new(
            format!("{} is in use", path.display()),
            "stop its node first",
        ),
        error => Failure::new(error.to_string(), ""),
    })?;
    let opened =
        Stopped::open_shard(&dir, shard, &Config::new("", path), &offline_components()).await;
    opened.map_err(|error| Failure::new(error.to_string(), ""))
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::new(error.to_string(), "")
    }
}
