//! Reads and writes backups as local files. A new file gets its final name only when it is
//! complete.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use futures::{Stream, stream};
use quorate_node::backups::PARTIAL;
use tempfile::TempPath;
use tokio::fs::{self, File};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

const PIECE_BYTES: usize = 256 << 10;
/// Bytes written between syncs. One long sync would stall a Raft log on the same disk.
const SYNC_BYTES: usize = 16 << 20;

/// A temporary file that is renamed when finished, and deleted if dropped earlier. Only its owner
/// can read it.
pub(super) struct NewFile {
    file: File,
    partial: TempPath,
    path: PathBuf,
    unsynced_bytes: usize,
}

impl NewFile {
    pub(super) async fn begin(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path)
            .await
            .is_ok_and(|there| !there.is_file())
        {
            return Err(io::Error::other(
                "the path exists and is not a regular file",
            ));
        }
        let name = format!("{}.", path.file_name().unwrap_or_default().display());
        let made = tempfile::Builder::new()
            .prefix(&name)
            .suffix(PARTIAL)
            .tempfile_in(parent_dir(path))?;
        let (file, partial) = made.into_parts();
        Ok(Self {
            file: file.into(),
            partial,
            path: path.to_owned(),
            unsynced_bytes: 0,
        })
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes).await?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes < SYNC_BYTES {
            Ok(())
        } else {
            self.sync().await
        }
    }

    /// Completes the backup file. Its contents and its final name are on disk when this returns.
    pub(super) async fn finish(mut self) -> io::Result<()> {
        self.sync().await?;
        self.partial.persist(&self.path)?;
        File::open(parent_dir(&self.path)).await?.sync_all().await
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.file.flush().await?; // only `flush` reports a failure of the last write
        self.file.sync_all().await
    }
}

fn parent_dir(path: &Path) -> &Path {
    path.parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."))
}

pub(super) fn read(from: impl AsyncRead + Unpin) -> impl Stream<Item = io::Result<Bytes>> {
    stream::try_unfold(from, |mut from| async move {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        Ok((from.read_buf(&mut piece).await? > 0).then(|| (piece.freeze(), from)))
    })
}

pub(super) async fn list_file_names(dir: &Path) -> io::Result<Vec<String>> {
    let mut entries = fs::read_dir(dir).await?;
    let mut names = Vec::new();
    while let Some(entry) = entries.next_entry().await? {
        names.extend(entry.file_name().into_string());
    }
    Ok(names)
}
