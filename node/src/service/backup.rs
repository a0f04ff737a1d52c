//! Streams an online backup of the cluster's state.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::Act;
use quorate_raft::Throttle;
use quorate_storage::backup::Backup;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::access::Need;
use super::error::{Overload, QueryError, Unavailable};
use super::{Context, Service};
use crate::shards::{FIRST, Shard, ShardId};

/// Most bytes of one answer.
const PIECE_BYTES: usize = 64 << 10;
/// Answers that wait to be taken.
const PIECES_AHEAD: usize = 8;
/// A backup is given up when nothing of it is taken for so long.
const TAKEN_WITHIN: Duration = Duration::from_secs(60);
/// How often it is looked whether a backup stands in the way.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a backup waits for a data shard to have a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(5);

type Pieces = mpsc::Sender<Result<Bytes, QueryError>>;

impl Service {
    /// A backup of everything that was acknowledged before the call, at most so many bytes a second; 0: no
    /// limit. It goes on if another node begins to lead.
    ///
    /// # Errors
    /// See [`QueryError`], here and in the stream. It is the leader's to begin.
    pub async fn backup(
        &self,
        context: &Context,
        bytes_per_second: u64,
    ) -> Result<impl Stream<Item = Result<Bytes, QueryError>> + use<>, QueryError> {
        self.query(context, [Need::Admin], |_| Ok(())).await?;
        let (service, context) = (self.clone(), context.clone());
        self.stream_backup(|pieces| async move {
            service.send_all(&context, Throttle::new(bytes_per_second), &pieces).await
        })
    }

    /// One data shard's section of a backup, for the leader of shard 0.
    ///
    /// # Errors
    /// As [`Self::backup`].
    pub fn backup_part(
        &self,
        id: ShardId,
    ) -> Result<impl Stream<Item = Result<Bytes, QueryError>> + use<>, QueryError> {
        let (service, served) = (self.clone(), self.served(id).ok_or(Unavailable::NoQuorum)?);
        self.stream_backup(|pieces| async move {
            served.shard.read(|_| ()).await?;
            service.send_shard(&served.shard, &mut Throttle::new(0), &pieces).await
        })
    }

    fn stream_backup<F: Future<Output = Result<(), QueryError>> + Send + 'static>(
        &self,
        send: impl FnOnce(Pieces) -> F,
    ) -> Result<ReceiverStream<Result<Bytes, QueryError>>, QueryError> {
        let turn = self.0.backups.clone().try_acquire_owned().map_err(|_| Overload::Backups)?;
        let (pieces, taken) = mpsc::channel(PIECES_AHEAD + 1);
        let (stopping, sending) = (self.0.stopping.clone(), Box::pin(send(pieces.clone())));
        self.0.streams.spawn(async move {
            // A place is kept for the error: a stream that just ends says that the backup is complete.
            let Ok(last_word) = pieces.try_reserve() else { return };
            let sent = tokio::select! {
                biased;
                () = stopping.cancelled() => Err(Unavailable::ShuttingDown.into()),
                () = pieces.closed() => Ok(()),
                sent = sending => sent,
            };
            drop(turn);
            if let Err(why) = sent {
                last_word.send(Err(why));
            }
        });
        Ok(ReceiverStream::new(taken))
    }

    /// Shard 0 comes last, so that its catalogue knows every user and namespace of the others.
    async fn send_all(
        &self,
        context: &Context,
        mut throttle: Throttle,
        pieces: &Pieces,
    ) -> Result<(), QueryError> {
        let (first, mut last) = (self.shard(context)?, FIRST);
        self.note(context, Act::BackUpCluster, self.me()?.name.clone(), true).await;
        let next = |last| {
            let catalogue = self.0.directory.catalogue_with(first);
            catalogue
                .layout
                .shards
                .iter()
                .find(|entry| entry.id > last && entry.has_served())
                .map(|entry| entry.id)
        };
        while let Some(id) = next(last) {
            self.send_data_shard(id, &mut throttle, pieces).await?;
            last = id;
        }
        self.send_shard(first, &mut throttle, pieces).await
    }

    async fn send_data_shard(
        &self,
        id: ShardId,
        throttle: &mut Throttle,
        pieces: &Pieces,
    ) -> Result<(), QueryError> {
        let failed = |why: String| {
            tracing::warn!("failed to back up shard {id}: {why}");
            QueryError::from(Unavailable::ShardDown(id))
        };
        let deadline = Instant::now() + LEADER_WITHIN;
        loop {
            if let Some(served) = self.served(id)
                && served.shard.read(|_| ()).await.is_ok()
            {
                return self.send_shard(&served.shard, throttle, pieces).await;
            }
            // Before the first bytes, another leader can still be asked.
            let begun = async {
                let mut part = self.0.directory.backup_of(id).await?;
                Ok((part.next().await.transpose()?.ok_or("it sent nothing")?, part))
            };
            match begun.await {
                Ok((first, mut part)) => {
                    send(first, throttle, pieces).await?;
                    while let Some(bytes) = part.next().await {
                        send(bytes.map_err(failed)?, throttle, pieces).await?;
                    }
                    return Ok(());
                }
                Err(why) if Instant::now() >= deadline => return Err(failed(why)),
                Err(_) => tokio::time::sleep(LOOK_INTERVAL).await,
            }
        }
    }

    async fn send_shard(
        &self,
        shard: &Shard,
        throttle: &mut Throttle,
        pieces: &Pieces,
    ) -> Result<(), QueryError> {
        let failed = |e: quorate_storage::Error| QueryError::Internal(e.to_string());
        let sending = async {
            let mut backup = Backup::of(shard.state(), self.me()?.cluster_id).await.map_err(failed)?;
            while let Some(bytes) = backup.next().await.map_err(failed)? {
                send(bytes, throttle, pieces).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            sent = sending => sent,
            () = in_the_way(shard) => Err(Overload::BackupInTheWay.into()),
        }
    }
}

async fn send(mut bytes: Bytes, throttle: &mut Throttle, pieces: &Pieces) -> Result<(), QueryError> {
    while !bytes.is_empty() {
        let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
        throttle.pass(piece.len() as u64).await;
        pieces.send_timeout(Ok(piece), TAKEN_WITHIN).await.map_err(|_| Overload::Untaken)?;
    }
    Ok(())
}

/// Returns when the node needs the room that a backup holds. One that began with little room goes on until a
/// write waits: it may be the operator's way out.
async fn in_the_way(shard: &Shard) {
    let (log, state) = (shard.replica.log(), shard.state());
    let is_short = || log.room().is_short() || state.room().is_short();
    let was_short = is_short();
    while !(state.is_held_up() || log.room().waiting || is_short() && !was_short) {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
