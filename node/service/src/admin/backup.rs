//! Streams an online backup of the cluster's state.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::Act;
use quorate_raft::Throttle;
use quorate_storage::backup::Backup;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::backup_cut::Part;
use crate::access::Need;
use crate::error::{Overload, QueryError, Unavailable};
use crate::shards::Shard;
use crate::{Context, Service};

/// The maximum size of one response chunk.
const PIECE_BYTES: usize = 64 << 10;
/// How many chunks are buffered for the client.
const PIECES_AHEAD: usize = 8;
/// A backup is aborted if the client reads nothing for this long.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to check whether a backup must be aborted.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) type Pieces = mpsc::Sender<Result<Bytes, QueryError>>;

impl Service {
    /// Streams a backup of everything acknowledged before the call, at up to `bytes_per_second` (0
    /// means unlimited). It continues across a leader change.
    ///
    /// # Errors
    /// See [`QueryError`], both here and in the stream. Only the leader can start a backup.
    pub async fn backup(
        &self,
        context: &Context,
        bytes_per_second: u64,
    ) -> Result<impl Stream<Item = Result<Bytes, QueryError>> + use<>, QueryError> {
        self.query(context, [Need::Admin], |_| Ok(())).await?;
        let turn = self
            .0
            .backups
            .clone()
            .try_acquire_owned()
            .map_err(|_| Overload::Backups)?;
        let service = self.clone();
        let context = context.clone();
        Ok(self.stream_backup(|pieces| async move {
            let _turn = turn;
            service
                .send_cluster_backup(&context, Throttle::new(bytes_per_second), &pieces)
                .await
        }))
    }

    pub(crate) fn stream_backup<F: Future<Output = Result<(), QueryError>> + Send + 'static>(
        &self,
        send: impl FnOnce(Pieces) -> F,
    ) -> ReceiverStream<Result<Bytes, QueryError>> {
        let (pieces, taken) = mpsc::channel(PIECES_AHEAD + 1);
        let stopping = self.0.stopping.clone();
        let sending = Box::pin(send(pieces.clone()));
        self.0.streams.spawn(async move {
            // Reserve a channel slot, so that an error can always be sent. If the stream ended
            // without the error, the client would assume that the backup is complete.
            let Ok(error_slot) = pieces.try_reserve() else {
                return;
            };
            let sent = tokio::select! {
                biased;
                () = stopping.cancelled() => Err(Unavailable::ShuttingDown.into()),
                () = pieces.closed() => Ok(()),
                sent = sending => sent,
            };
            if let Err(why) = sent {
                error_slot.send(Err(why));
            }
        });
        ReceiverStream::new(taken)
    }

    async fn send_cluster_backup(
        &self,
        context: &Context,
        mut throttle: Throttle,
        pieces: &Pieces,
    ) -> Result<(), QueryError> {
        let first = self.shard(context)?;
        self.record_audit(context, Act::BackUpCluster, self.me()?.name.clone(), true)
            .await;
        if self
            .0
            .directory
            .catalogue_with(first)
            .layout
            .shards
            .is_empty()
        {
            let sending = async {
                let backup = Backup::of(first.state(), self.me()?.cluster_id)
                    .await
                    .map_err(to_query_error)?;
                send_snapshot(backup, &mut throttle, pieces).await
            };
            return abort_if_space_needed(first, sending).await;
        }
        let parts = self.open_consistent_cut(first).await?;
        let all: Vec<_> = parts.iter().map(|part| part.steps.clone()).collect();
        let keep_alive = async {
            loop {
                tokio::time::sleep(READ_TIMEOUT / 4).await;
                all.iter().for_each(|steps| _ = steps.try_send(false));
            }
        };
        let sending = async {
            for mut part in parts {
                // Ask the shard to start sending. If the shard has already failed, `part.pieces`
                // reports why.
                let _ = part.steps.send(true).await;
                while let Some(bytes) = part.pieces.next().await {
                    send_in_pieces(
                        bytes.map_err(|why| Part::backup_error(part.id, &why))?,
                        &mut throttle,
                        pieces,
                    )
                    .await?;
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            sent = sending => sent,
            never = keep_alive => never,
        }
    }
}

fn to_query_error(e: quorate_storage::Error) -> QueryError {
    QueryError::Internal(e.to_string())
}

pub(crate) async fn send_snapshot(
    mut backup: Backup,
    throttle: &mut Throttle,
    pieces: &Pieces,
) -> Result<(), QueryError> {
    while let Some(bytes) = backup.next().await.map_err(to_query_error)? {
        send_in_pieces(bytes, throttle, pieces).await?;
    }
    Ok(())
}

pub(crate) async fn abort_if_space_needed(
    shard: &Shard,
    sending: impl Future<Output = Result<(), QueryError>>,
) -> Result<(), QueryError> {
    tokio::select! {
        biased;
        sent = sending => sent,
        () = await_space_needed(shard) => Err(Overload::BackupInTheWay.into()),
    }
}

async fn send_in_pieces(
    mut bytes: Bytes,
    throttle: &mut Throttle,
    pieces: &Pieces,
) -> Result<(), QueryError> {
    while !bytes.is_empty() {
        let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
        throttle.pass(piece.len() as u64).await;
        pieces
            .send_timeout(Ok(piece), READ_TIMEOUT)
            .await
            .map_err(|_| Overload::Untaken)?;
    }
    Ok(())
}

/// Returns when the node needs the disk space that a running backup pins. If space was already
/// short when the backup started, this returns only once a write blocks, because the operator may
/// need the backup to recover from the shortage.
async fn await_space_needed(shard: &Shard) {
    let log = shard.replica.log();
    let state = shard.state();
    let is_short = || log.room().is_short() || state.room().is_short();
    let was_short = is_short();
    while !(state.is_held_up() || log.room().waiting || is_short() && !was_short) {
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
    }
}
