//! Moving a whole state to a replica whose part of the log is gone: rows in key order, in checked chunks.
//! Here is how it is sent; `receive.rs` takes it in.

mod receive;

use bytes::Bytes;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::peer_client::PeerClient;
use quorate_proto::peer::v1::snapshot_request::Part;
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::state::State;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};
use twox_hash::XxHash3_128;

use crate::progress::Progress;
use crate::throttle::Throttle;
use crate::types::{Vote, log_id_from_store, log_id_to_wire, vote_from_wire, vote_to_wire};

pub use receive::receive;

/// Chunks that wait to be sent. One may have the longest row, of some MiB; besides it one is read and one
/// written.
const CHUNKS_IN_FLIGHT: usize = 1;
/// How late [`Bug::SnapshotClaimsTooMuch`] looks.
const LATE: std::time::Duration = std::time::Duration::from_millis(100);

/// Why a snapshot was not sent.
#[derive(Debug, thiserror::Error)]
pub enum NotSent {
    /// The receiver has no room for it.
    #[error("{0}")]
    Refused(String),
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

impl From<Status> for NotSent {
    fn from(status: Status) -> Self {
        let what = status.message().to_owned();
        if status.code() == Code::ResourceExhausted { NotSent::Refused(what) } else { NotSent::Failed(what) }
    }
}

fn failed(e: impl std::fmt::Display) -> NotSent {
    NotSent::Failed(e.to_string())
}

/// Sends the state as it stands on disk. Returns the vote of the receiver.
pub async fn send(
    state: &State,
    client: &mut PeerClient<Channel>,
    route: wire::Route,
    vote: &Vote,
    progress: &Progress,
    bytes_per_second: u64,
) -> Result<Vote, NotSent> {
    let snapshot = state.snapshot().await.map_err(failed)?;
    progress.note();
    let mut claimed = snapshot.applied();
    if planted(Bug::SnapshotClaimsTooMuch) {
        tokio::time::sleep(LATE).await;
        claimed = state.applied().last;
    }
    let last = claimed.ok_or_else(|| failed("there is no state to send yet"))?;
    if last.term > vote.leader_id.term {
        return Err(failed("this node is no longer the leader that the snapshot was asked of"));
    }
    let head = wire::SnapshotHead {
        route: Some(route),
        vote: Some(vote_to_wire(vote)),
        last: Some(log_id_to_wire(&log_id_from_store(last))),
        membership: snapshot.membership(),
        // What is active now may be later than what the rows say. Whoever cannot read it cannot take part
        // anyway.
        version: quorate_machine::read::active_version(&state.read()).map_err(failed)?,
        bytes: snapshot.bytes(),
    };
    let (tx, rx) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let part = |part| wire::SnapshotRequest { part: Some(part) };
    let produce = async {
        let (mut hash, mut rows) = (XxHash3_128::new(), 0);
        let _ = tx.send(part(Part::Head(head))).await; // a closed channel shows in the answer
        let (mut chunks, mut throttle) = (snapshot.read_ahead(), Throttle::new(bytes_per_second));
        while let Some(chunk) = chunks.next().await.map_err(failed)? {
            if buggify("raft/snapshot/give_up") {
                return Err(failed("the transfer is given up half way"));
            }
            throttle.pass(chunk.bytes.len() as u64).await;
            hash.write(&chunk.bytes);
            rows += chunk.rows;
            if tx.send(part(Part::Chunk(chunk.bytes))).await.is_err() {
                return Ok(());
            }
            progress.note();
        }
        let digest = Bytes::copy_from_slice(&hash.finish_128().to_be_bytes());
        let _ = tx.send(part(Part::End(wire::SnapshotEnd { rows, digest }))).await;
        drop(tx);
        Ok::<(), NotSent>(())
    };
    let answer = async { client.snapshot(ReceiverStream::new(rx)).await.map_err(NotSent::from) };
    let ((), answer) = futures::try_join!(produce, answer)?;
    answer.into_inner().vote.map(vote_from_wire).ok_or_else(|| failed("an answer without a vote"))
}
