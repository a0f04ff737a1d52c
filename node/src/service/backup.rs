//! Streams an online backup of the cluster's state.

use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use quorate_machine::command::Act;
use quorate_raft::Throttle;
use quorate_storage::backup::Backup;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::access::Need;
use super::error::{Overload, QueryError, Unavailable};
use super::{Context, Service};
use crate::shards::Shard;

/// Most bytes of one answer.
const PIECE_BYTES: usize = 64 << 10;
/// Answers that wait to be taken.
const PIECES_AHEAD: usize = 8;
/// A backup is given up when nothing of it is taken for so long.
const TAKEN_WITHIN: Duration = Duration::from_secs(60);
/// How often it is looked whether a backup stands in the way.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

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
        let turn = self.0.backups.clone().try_acquire_owned().map_err(|_| Overload::Backups)?;
        let (service, context, shard) = (self.clone(), context.clone(), self.shard(context)?.clone());
        let (pieces, taken) = mpsc::channel(PIECES_AHEAD + 1);
        self.0.streams.spawn(async move {
            // A place is kept for the error: a stream that just ends says that the backup is complete.
            let Ok(last_word) = pieces.try_reserve() else { return };
            let sent = tokio::select! {
                biased;
                () = service.0.stopping.cancelled() => Err(Unavailable::ShuttingDown.into()),
                () = pieces.closed() => Ok(()),
                sent = service.send_backup(&context, Throttle::new(bytes_per_second), &pieces) => sent,
                () = in_the_way(&shard) => Err(Overload::BackupInTheWay.into()),
            };
            drop(turn);
            if let Err(why) = sent {
                last_word.send(Err(why));
            }
        });
        Ok(ReceiverStream::new(taken))
    }

    async fn send_backup(
        &self,
        context: &Context,
        mut throttle: Throttle,
        pieces: &Pieces,
    ) -> Result<(), QueryError> {
        let ((me, _), shard) = (self.member()?, self.shard(context)?);
        let failed = |e: quorate_storage::Error| QueryError::Internal(e.to_string());
        self.note(context, Act::BackUpCluster, me.name.clone(), true).await;
        let mut backup = Backup::of(shard.state(), me.cluster_id).await.map_err(failed)?;
        while let Some(mut bytes) = backup.next().await.map_err(failed)? {
            while !bytes.is_empty() {
                let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
                throttle.pass(piece.len() as u64).await;
                pieces.send_timeout(Ok(piece), TAKEN_WITHIN).await.map_err(|_| Overload::Untaken)?;
            }
        }
        Ok(())
    }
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
