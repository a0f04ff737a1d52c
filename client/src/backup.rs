//! Streams a backup from the cluster.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use tonic::Streaming;

use crate::error::Error;
use crate::status::{Verdict, classify};

/// A backup stream, in the format that `quorate cluster restore` reads. Dropping it cancels the
/// backup.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use std::io::Write;
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut file = std::fs::File::create("monday.backup")?;
/// let mut backup = client.cluster().backup(Some(50 << 20)).await?;
/// while let Some(bytes) = backup.next().await? {
///     file.write_all(&bytes)?;
/// }
/// file.sync_all()?;
/// # Ok(())
/// # }
/// ```
pub struct Backup {
    /// The response stream, or its first error. Without the stored error, a later read would see
    /// the end of the stream, and the backup would look complete.
    answers: Result<Streaming<v1::BackupResponse>, Error>,
    timeout: Duration,
}

impl Backup {
    pub(crate) fn new(answers: Streaming<v1::BackupResponse>, timeout: Duration) -> Self {
        Self {
            answers: Ok(answers),
            timeout,
        }
    }

    /// Returns the next chunk, or `None` when the backup is complete. The node waits at most a
    /// minute for the client to read.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the node aborted the backup, became unreachable, or sent nothing
    /// within the client's timeout. Discard the partial backup in that case.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let answers = self.answers.as_mut().map_err(|error| error.clone())?;
        let error = match tokio::time::timeout(self.timeout, answers.message()).await {
            Ok(Ok(answer)) => return Ok(answer.map(|answer| answer.data)),
            Ok(Err(status)) => match classify(&status) {
                Verdict::Final(error) => error,
                Verdict::Redirect { answer, .. } | Verdict::Retry { answer, .. } => {
                    Error::Interrupted(answer)
                }
            },
            Err(_) => Error::Interrupted("timed out".into()),
        };
        self.answers = Err(error.clone());
        Err(error)
    }
}
