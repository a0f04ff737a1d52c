//! Sends a snapshot to a follower that needs entries already purged from the log.

use std::time::Duration;

use openraft::alias::VoteOf;
use openraft::errors::{NetworkError, StreamingError, Timeout};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;

use super::Connection;
use crate::progress::{Progress, Stalled};
use crate::snapshot::{self, NotSent};
use crate::types::{LogId, Types};

/// How long to wait after a follower rejects a snapshot, since each attempt flushes the state.
const REFUSED_INTERVAL: Duration = Duration::from_secs(1);
/// While local disk space is low, a snapshot transfer is aborted after this long without progress.
const LOW_SPACE_STALL: Duration = Duration::from_secs(5);

impl Connection {
    /// Sends a snapshot of the state. openraft resumes replication after the entry `last`, so the
    /// log retains the later entries during the transfer.
    #[expect(clippy::result_large_err, reason = "openraft defines the error type")]
    pub(super) async fn send_snapshot(
        &mut self,
        vote: &VoteOf<Types>,
        last: Option<LogId>,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let shared = self.shared.clone();
        let transfer = shared.under_way.begin(last.map_or(0, |last| last.index));
        let route = shared.me.route(self.target);
        // The transfer keeps part of the log from being purged, so give up sooner when disk space
        // is low.
        let log = shared.log.clone();
        let state = shared.state.clone();
        let stall = shared.snapshot_stall;
        let progress =
            Progress::with(
                move || match log.room().is_short() || state.room().is_short() {
                    true => stall.min(LOW_SPACE_STALL),
                    false => stall,
                },
            );
        let send = snapshot::send(
            &shared.state,
            &mut self.client,
            route,
            vote,
            &progress,
            shared.snapshot_rate,
        );
        match progress.watch(send).await {
            Ok(Ok(vote)) => {
                self.problem.clear();
                transfer.mark_delivered();
                shared.meters.count_snapshot_sent();
                Ok(SnapshotResponse::new(vote))
            }
            Ok(Err(e)) => {
                let is_refused = matches!(e, NotSent::Refused(_));
                if is_refused && self.problem.record_if_changed(&e.to_string()) {
                    tracing::warn!("cannot send a snapshot to {} yet: {e}", self.peer.name);
                }
                if is_refused {
                    drop(transfer);
                    tokio::time::sleep(REFUSED_INTERVAL).await;
                }
                Err(StreamingError::Network(NetworkError::new(&e)))
            }
            Err(Stalled(timeout)) => {
                tracing::warn!(
                    "a snapshot for {} made no progress for {timeout:?}",
                    self.peer.name
                );
                Err(StreamingError::Timeout(Timeout {
                    action: RPCTypes::InstallSnapshot,
                    id: shared.me.node_id,
                    target: self.target,
                    timeout,
                }))
            }
        }
    }
}
