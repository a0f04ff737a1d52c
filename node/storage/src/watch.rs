//! Monitors the data directory, even while idle: checks that it still exists and how full its
//! volumes are.

use std::sync::Arc;

use quorate_simpoint::{Bug, planted};
use tokio::sync::{mpsc, oneshot};

use crate::data_dir::{DataDir, FileId};
use crate::disk::{DiskRunner, Running, Volume};
use crate::error::Error;
use crate::log::Log;
use crate::state::State;

type Answer = oneshot::Sender<Result<(), Error>>;

/// A disk actor that checks the directory on request. It has no timer: the node calls it a few
/// times a second.
pub struct Watch {
    looks: mpsc::Sender<Answer>,
    actor: Running,
}

struct Watched {
    dir: DataDir,
    replica: Option<ReplicaFiles>,
}

struct ReplicaFiles {
    /// The device and inode of the log's owner file.
    number: FileId,
    log: Log,
    state: State,
}

impl Watch {
    /// Starts monitoring `dir`, its log and a shard's state.
    ///
    /// # Errors
    /// [`Error::Disk`] if the log's owner file cannot be inspected.
    pub fn start(
        dir: &DataDir,
        log: &Log,
        state: &State,
        runner: &Arc<dyn DiskRunner>,
    ) -> Result<Watch, Error> {
        let replica = ReplicaFiles {
            number: dir.log_file_id()?,
            log: log.clone(),
            state: state.clone(),
        };
        Ok(Self::spawn(dir, Some(replica), runner))
    }

    /// Starts monitoring a directory that has no log or state: the root of a data node.
    pub fn start_without_replica(dir: &DataDir, runner: &Arc<dyn DiskRunner>) -> Watch {
        Self::spawn(dir, None, runner)
    }

    fn spawn(dir: &DataDir, replica: Option<ReplicaFiles>, runner: &Arc<dyn DiskRunner>) -> Watch {
        let watched = Watched {
            dir: dir.clone(),
            replica,
        };
        let (looks, mut asked) = mpsc::channel::<Answer>(1);
        let actor = async move {
            while let Some(answer) = asked.recv().await {
                // The caller may no longer be waiting.
                let _ = answer.send(watched.check_and_refresh());
            }
        };
        Watch {
            looks,
            actor: runner.run("quorate-watch", Box::pin(actor)),
        }
    }

    /// Checks the directory and refreshes [`Log::room`] and [`State::room`]. Takes as long as
    /// the disk takes to respond.
    ///
    /// # Errors
    /// [`Error::Gone`] if the directory was removed or replaced, or became read-only. The node must
    /// then acknowledge no more writes.
    pub async fn look(&self) -> Result<(), Error> {
        let (answer, looked) = oneshot::channel();
        if self.looks.send(answer).await.is_err() {
            return Err(Error::Closed);
        }
        looked.await.unwrap_or(Err(Error::Closed))
    }

    /// Stops the actor after any pending check.
    pub async fn close(self) {
        drop(self.looks);
        self.actor.join().await;
    }
}

impl Watched {
    fn check_and_refresh(&self) -> Result<(), Error> {
        if planted(Bug::GoneIgnored) {
            return Ok(());
        }
        let Some(ReplicaFiles { number, log, state }) = &self.replica else {
            return self.dir.check_exists();
        };
        self.dir.check_still_in_place(Some(*number))?;
        let volumes: [Volume; 2] = [log.look(), state.look()];
        match volumes.iter().any(|volume| volume.is_read_only) {
            true => {
                let what = "its file system became read-only".into();
                Err(Error::Gone {
                    path: self.dir.path().to_owned(),
                    what,
                })
            }
            false => Ok(()),
        }
    }
}
