//! Opens the snapshots of all shards as a consistent cut. Shards relay messages to each other, so
//! the cut has to ensure two things:
//!
//! * If the source's snapshot has already dropped a relayed message, the target's snapshot has it.
//! * If the target's snapshot has a relayed message, the source's snapshot has committed it.
//!
//! Every leader pauses incoming relays. Then the leaders open their snapshots, shard 0 last, and
//! resume the relays. The cut fails if a leader's term changes, or if a leader waits too long.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::TrimRelayed;
use quorate_machine::{read, split};
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::backup::Backup;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::backup::{Pieces, READ_TIMEOUT, abort_if_space_needed};
use crate::Service;
use crate::error::describe::Describe as _;
use crate::error::{Overload, QueryError, Unavailable};
use crate::served::Served;
use crate::shards::{FIRST, Shard, ShardId};

/// How long a backup waits for a shard to have a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_POLL: Duration = Duration::from_millis(250);
/// The longest that a backup may pause a shard's incoming relays from other partitions.
const PAUSE_MAX: Duration = Duration::from_secs(15);
const ATTEMPTS_MAX: u32 = 3;

/// One shard's part of a backup, as the node that writes the backup sees it.
pub(crate) struct Part {
    pub(crate) id: ShardId,
    /// Drives the shard's leader through the backup. `true` requests the next step, and `false` is
    /// a keepalive.
    pub(crate) steps: mpsc::Sender<bool>,
    pub(crate) pieces: BoxStream<'static, Result<Bytes, String>>,
}

impl Part {
    pub(crate) fn backup_error(id: ShardId, why: &str) -> QueryError {
        tracing::warn!("failed to back up shard {id}: {why}");
        Unavailable::ShardDown(id).into()
    }

    async fn await_confirmation(&mut self) -> Result<(), String> {
        self.pieces.next().await.ok_or("it ended early")?.map(drop)
    }

    async fn run_next_step(&mut self) -> Result<(), QueryError> {
        let _ = self.steps.send(true).await; // if the part has ended, its stream reports why
        self.await_confirmation()
            .await
            .map_err(|why| Self::backup_error(self.id, &why))
    }
}

impl Service {
    /// Opens a snapshot of every shard, and returns the backup's parts. Shard 0 comes last, so that
    /// its catalogue includes every user and namespace that the other snapshots refer to.
    pub(crate) async fn open_consistent_cut(&self, first: &Shard) -> Result<Vec<Part>, QueryError> {
        let shards = || {
            let catalogue = self.0.directory.catalogue_with(first);
            let served = catalogue
                .layout
                .shards
                .iter()
                .filter(|entry| entry.has_served());
            served
                .map(|entry| entry.id)
                .chain([FIRST])
                .collect::<Vec<_>>()
        };
        let mut attempts = 0;
        loop {
            let ids = shards();
            let mut parts = try_join_all(ids.iter().map(|id| self.start_paused_part(*id))).await?;
            let opened = async {
                let (data, last) = parts.split_at_mut(ids.len() - 1);
                try_join_all(data.iter_mut().map(Part::run_next_step)).await?;
                try_join_all(last.iter_mut().map(Part::run_next_step)).await?;
                try_join_all(parts.iter_mut().map(Part::run_next_step)).await?;
                let new = shards().into_iter().find(|id| !ids.contains(id));
                new.map_or(Ok(()), |id| {
                    Err(Part::backup_error(id, "it was created during the backup"))
                })
            };
            attempts += 1;
            match opened.await {
                Ok(()) => return Ok(parts),
                Err(e) if attempts == ATTEMPTS_MAX => return Err(e),
                Err(_) => sleep(LEADER_POLL).await,
            }
        }
    }

    async fn start_paused_part(&self, id: ShardId) -> Result<Part, QueryError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let begun = async {
                let (steps, taken) = mpsc::channel(2);
                let taken = ReceiverStream::new(taken);
                let text = |e: QueryError| e.describe().message;
                let pieces = match self.served(id).is_some_and(|served| served.shard.leads()) {
                    true => self
                        .backup_part(id, taken)
                        .map_err(text)?
                        .map(move |it| it.map_err(text))
                        .boxed(),
                    false => self.0.directory.backup_of(id, taken.boxed()).await?,
                };
                let mut part = Part { id, steps, pieces };
                part.await_confirmation().await.map(|()| part)
            };
            match begun.await {
                Ok(part) => return Ok(part),
                Err(why) if Instant::now() >= deadline => return Err(Part::backup_error(id, &why)),
                Err(_) => sleep(LEADER_POLL).await,
            }
        }
    }

    /// Streams one shard's part of a backup. Incoming relays are paused at once. The first `true`
    /// in `steps` opens the snapshot, the second resumes the relays, and the third starts the data.
    /// An empty chunk confirms the pause and each of the first two steps.
    ///
    /// # Errors
    /// As [`Self::backup`].
    pub fn backup_part<S: Stream<Item = bool> + Send + Unpin + 'static>(
        &self,
        id: ShardId,
        mut steps: S,
    ) -> Result<ReceiverStream<Result<Bytes, QueryError>>, QueryError> {
        let cluster_id = self.me()?.cluster_id;
        let served = self.served(id).ok_or(Unavailable::NoQuorum)?;
        if self.0.directory.lacks_recovery(&served.shard.replica) {
            return Err(Unavailable::ShardDown(id).into());
        }
        Ok(self.stream_backup(|pieces| async move {
            let opened = timeout(
                PAUSE_MAX,
                pause_relays_and_open_snapshot(&served, cluster_id, &mut steps, &pieces),
            )
            .await;
            let backup = opened.map_err(|_| Unavailable::ShardDown(id))??;
            abort_if_space_needed(&served.shard, async {
                confirm_and_wait(&pieces, &mut steps).await?;
                super::backup::send_snapshot(backup, &mut quorate_raft::Throttle::new(0), &pieces)
                    .await
            })
            .await
        }))
    }
}

async fn pause_relays_and_open_snapshot(
    served: &Served,
    cluster_id: [u8; 16],
    steps: &mut (impl Stream<Item = bool> + Unpin),
    pieces: &Pieces,
) -> Result<Backup, QueryError> {
    let shard = &served.shard;
    let term = shard.leadership.borrow().term;
    let _closed = if planted(Bug::BackupWithoutPause) {
        None
    } else {
        Some(served.relays.gate.write().await)
    };
    // Commit a no-op command as a barrier. Once the no-op is applied, every relay that was admitted
    // before the pause has been applied too, even under an earlier leader.
    let flushed = shard.proposer.propose(TrimRelayed::default().into()).await;
    drop(flushed.map_err(|e| shard.not_done(e))?);
    confirm_and_wait(pieces, steps).await?;
    if buggify("node/backup_cut/late") {
        sleep(LEADER_POLL).await;
    }
    let backup = Backup::of(shard.state(), cluster_id)
        .await
        .map_err(|e| QueryError::Internal(e.to_string()))?;
    // Fail while a split is handing namespaces over, because each namespace must be in exactly one
    // shard's snapshot.
    if shard.is_importing() || has_unpublished_release(shard)? {
        return Err(Unavailable::NoQuorum.into());
    }
    confirm_and_wait(pieces, steps).await?;
    // Fail if the term has changed. Another leader may have accepted relays during the pause.
    shard.read(|_| ()).await?;
    let now = shard.leadership.borrow().term;
    if now == term {
        Ok(backup)
    } else {
        Err(Unavailable::NoQuorum.into())
    }
}

/// Whether a split has moved namespaces out of this shard, while the shard's layout still shows
/// that split as under way.
fn has_unpublished_release(shard: &Shard) -> Result<bool, QueryError> {
    let state = shard.state().read();
    let outcome = split::outcome(&state)?;
    Ok(outcome.imports > 0 && read::layout(&state)?.is_split_target(outcome.target))
}

async fn confirm_and_wait(
    pieces: &Pieces,
    steps: &mut (impl Stream<Item = bool> + Unpin),
) -> Result<(), QueryError> {
    pieces
        .send(Ok(Bytes::new()))
        .await
        .map_err(|_| Overload::Untaken)?;
    loop {
        match timeout(READ_TIMEOUT, steps.next()).await {
            Ok(Some(true)) => return Ok(()),
            Ok(Some(false)) => {}
            Ok(None) | Err(_) => return Err(Overload::Untaken.into()),
        }
    }
}
