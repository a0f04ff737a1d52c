//! Backup locations: a local file, an S3 object, or standard input or output.

use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, io};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::WriteMultipart;
use quorate_node::backups::{BackupBytes, BackupStore};
use quorate_storage::backup::{Reader, Summary};
use tokio::io::{AsyncWriteExt as _, Stdout};

use super::bucket::Object;
use super::file::{self, NewFile};
use crate::Failure;

/// Maximum number of concurrent part uploads to S3.
const PARTS_IN_FLIGHT: usize = 2;

/// The location of a backup, or of a folder of backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    /// Standard input or output.
    Pipe,
    File(PathBuf),
    S3 {
        bucket: String,
        key: String,
    },
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            None if text == "-" => Ok(Self::Pipe),
            None if !text.is_empty() => Ok(Self::File(text.into())),
            Some(("s3", rest)) if rest.starts_with(char::is_alphanumeric) => {
                let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
                Ok(Self::S3 {
                    bucket: bucket.into(),
                    key: key.into(),
                })
            }
            _ => Err(format!("{text:?} is neither a path nor s3://BUCKET/KEY")),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pipe => f.write_str("the pipe"),
            Self::File(path) => path.display().fmt(f),
            Self::S3 { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}

impl Place {
    /// Validates the bucket name and AWS variables of an S3 location, without sending a request.
    pub(crate) fn checked(self) -> Result<Self, String> {
        if let Self::S3 { bucket, .. } = &self {
            super::bucket::check_settings(bucket)?;
        }
        Ok(self)
    }

    /// Streams the backup at this location.
    pub(crate) fn read(&self) -> BackupBytes {
        let place = self.clone();
        let name = self.to_string();
        let opened = async move {
            io::Result::Ok(match place {
                Self::Pipe => file::read(tokio::io::stdin()).boxed(),
                Self::File(path) => file::read(tokio::fs::File::open(path).await?).boxed(),
                Self::S3 { bucket, key } => Object::read(&bucket, &key).await?.boxed(),
            })
        };
        stream::once(opened)
            .try_flatten()
            .map_err(move |e| format!("failed to read {name}: {e}"))
            .boxed()
    }

    /// Writes a backup, verifying it as it streams. An existing backup is replaced only if the new
    /// one is complete and valid.
    pub(super) async fn write(
        &self,
        mut backup: BoxStream<'_, Result<Bytes, Failure>>,
    ) -> Result<Summary, Failure> {
        let unwritable = |e| self.io_failure("write", &e);
        let bad = |e: quorate_storage::Error| {
            Failure::new(
                e.to_string(),
                "transfer leadership to another node and run the backup again",
            )
        };
        let mut reader = Reader::default();
        let first = backup.try_next().await?.unwrap_or_default();
        reader.push(&first).map_err(bad)?;
        let bytes = reader.head().map_or(0, |head| head.state_bytes);
        let mut sink = Sink::begin(self, bytes).await.map_err(unwritable)?;
        let copied = async {
            sink.write(&first).await.map_err(unwritable)?;
            while let Some(bytes) = backup.try_next().await? {
                reader.push(&bytes).map_err(bad)?;
                sink.write(&bytes).await.map_err(unwritable)?;
            }
            reader.finish().map_err(bad)
        };
        let copied = copied.await;
        match &copied {
            Ok(_) => sink.finish().await.map_err(unwritable)?,
            Err(_) => sink.abort().await,
        }
        copied
    }

    /// The location of `name` in this folder.
    fn join(&self, name: &str) -> Self {
        match self {
            Self::Pipe => Self::Pipe,
            Self::File(dir) => Self::File(dir.join(name)),
            Self::S3 { bucket, key } => Self::S3 {
                bucket: bucket.clone(),
                key: format!("{}/{name}", key.trim_end_matches('/')),
            },
        }
    }

    /// Lists the names in this folder.
    async fn list_names(&self) -> Result<Vec<String>, Failure> {
        let listed = match self {
            Self::Pipe => Ok(Vec::new()),
            Self::File(dir) => file::list_file_names(dir).await,
            Self::S3 { bucket, key } => async { Object::at(bucket, key)?.list_names().await }.await,
        };
        listed.map_err(|e| self.io_failure("list", &e))
    }

    async fn delete(&self) -> Result<(), Failure> {
        let deleted = match self {
            Self::Pipe => Ok(()),
            Self::File(path) => tokio::fs::remove_file(path).await,
            Self::S3 { bucket, key } => async { Object::at(bucket, key)?.delete().await }.await,
        };
        deleted.map_err(|e| self.io_failure("delete", &e))
    }

    /// The hint to show if this location is inaccessible.
    pub(super) fn access_hint(&self) -> &'static str {
        match self {
            Self::Pipe => "check the program at the other end of the pipe",
            Self::File(_) => "check the path, its permissions and its disk",
            Self::S3 { .. } => {
                "check the bucket, the key, and the variables AWS_ENDPOINT, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            }
        }
    }

    fn io_failure(&self, what: &str, error: &io::Error) -> Failure {
        Failure::new(
            format!("failed to {what} {self}: {error}"),
            self.access_hint(),
        )
    }
}

impl BackupStore for Place {
    fn list(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        Box::pin(async { self.list_names().await.map_err(|failure| failure.what) })
    }

    fn store(&self, name: &str, backup: BackupBytes) -> BoxFuture<'_, Result<Summary, String>> {
        let place = self.join(name);
        let backup = backup.map_err(|error| Failure::new(error, "")).boxed();
        Box::pin(async move { place.write(backup).await.map_err(|failure| failure.what) })
    }

    fn remove(&self, name: &str) -> BoxFuture<'_, Result<(), String>> {
        let place = self.join(name);
        Box::pin(async move { place.delete().await.map_err(|failure| failure.what) })
    }
}

/// A backup destination that is open for writing.
enum Sink {
    Pipe(Stdout),
    File(NewFile),
    S3(WriteMultipart),
}

impl Sink {
    async fn begin(place: &Place, about_bytes: u64) -> io::Result<Self> {
        Ok(match place {
            Place::Pipe => Self::Pipe(tokio::io::stdout()),
            Place::File(path) => Self::File(NewFile::begin(path).await?),
            Place::S3 { key, .. } if key.is_empty() || key.ends_with('/') => {
                return Err(io::Error::other("the key names a folder, not an object"));
            }
            Place::S3 { bucket, key } => {
                Self::S3(Object::at(bucket, key)?.start_upload(about_bytes).await?)
            }
        })
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Pipe(pipe) => pipe.write_all(bytes).await,
            Self::File(file) => file.write(bytes).await,
            Self::S3(upload) => {
                upload.wait_for_capacity(PARTS_IN_FLIGHT).await?;
                upload.write(bytes);
                Ok(())
            }
        }
    }

    async fn finish(self) -> io::Result<()> {
        match self {
            Self::Pipe(mut pipe) => pipe.flush().await,
            Self::File(file) => file.finish().await,
            Self::S3(upload) => Ok(upload.finish().await.map(drop)?),
        }
    }

    async fn abort(self) {
        if let Self::S3(upload) = self {
            let _ = upload.abort().await; // the original error is the one to report
        }
    }
}
