//! Sends a snapshot to a replica that needs purged log entries: all rows in key order, in
//! checksummed chunks. `receive.rs` is the receiving side. After an interrupted stream, the sender
//! asks how much has arrived and resumes from there.

mod receive;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::peer_client::PeerClient;
use quorate_proto::peer::v1::snapshot_request::Part;
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::state::{Chunks, Cursor, State};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::arriving::{Digest, RESUME_WITHIN};
use crate::progress::Progress;
use crate::throttle::Throttle;
use crate::types::{Vote, log_id_from_store, log_id_to_wire, vote_from_wire, vote_to_wire};

pub use receive::receive;

/// How many chunks may be queued for sending, besides one being read and one being written. Each
/// may hold a row of several MiB.
const CHUNKS_IN_FLIGHT: usize = 1;
/// The delay with which [`Bug::SnapshotClaimsTooMuch`] reads the applied index.
const LATE: Duration = Duration::from_millis(100);
/// How many recent chunks a transfer can resume from: four times what fits in an HTTP/2 stream's
/// flow-control window.
const RESUME_POINTS_MAX: usize = 256;
/// How long a transfer stays resumable after its last chunk was sent. Detecting a lost connection
/// takes 4 s, so this must be longer.
const LINGER: Duration = Duration::from_secs(5);
/// How often to retry an unreachable receiver.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Why a snapshot was not sent.
#[derive(Debug, thiserror::Error)]
pub enum NotSent {
    /// The receiver lacks the disk space, or is about to install another snapshot.
    #[error("{0}")]
    Refused(String),
    /// The connection failed.
    #[error("{0}")]
    Interrupted(String),
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

impl From<Status> for NotSent {
    fn from(status: Status) -> Self {
        let what = status.message().to_owned();
        match status.code() {
            Code::ResourceExhausted => NotSent::Refused(what),
            // A status that the receiver returned has no source error; a transport failure does.
            _ if std::error::Error::source(&status).is_some() => NotSent::Interrupted(what),
            _ => NotSent::Failed(what),
        }
    }
}

fn failure_error(e: impl std::fmt::Display) -> NotSent {
    NotSent::Failed(e.to_string())
}

/// Flushes the state and sends it as a snapshot. Returns the receiver's vote.
pub async fn send(
    state: &State,
    client: &mut PeerClient<Channel>,
    route: wire::Route,
    vote: &Vote,
    progress: &Progress,
    bytes_per_second: u64,
) -> Result<Vote, NotSent> {
    let snapshot = state.snapshot().await.map_err(failure_error)?;
    progress.record();
    let mut claimed = snapshot.applied();
    if planted(Bug::SnapshotClaimsTooMuch) {
        tokio::time::sleep(LATE).await;
        claimed = state.applied().last;
    }
    let last = claimed.ok_or_else(|| failure_error("there is no state to send yet"))?;
    if last.term > vote.leader_id.term {
        return Err(failure_error(
            "leadership changed after the snapshot was requested",
        ));
    }
    let head = wire::SnapshotHead {
        route: Some(route),
        vote: Some(vote_to_wire(vote)),
        last: Some(log_id_to_wire(&log_id_from_store(last))),
        membership: snapshot.membership(),
        // Announce the current active version, which may be newer than the snapshot's. A node that
        // cannot read the current version cannot participate anyway.
        version: quorate_machine::read::active_version(&state.read()).map_err(failure_error)?,
        bytes: snapshot.bytes(),
        ..Default::default()
    };
    let chunks = Some(snapshot.read_ahead());
    let throttle = Throttle::new(bytes_per_second);
    let mut sending = Sending {
        head,
        chunks,
        throttle,
        marks: VecDeque::new(),
        rows_high_water: 0,
        began: Instant::now(),
    };
    loop {
        match sending.send_in_one_stream(client, progress).await {
            Err(NotSent::Interrupted(why))
                if sending.rows_high_water > 0 && !planted(Bug::SnapshotBeginsAgain) =>
            {
                let arrived =
                    tokio::time::timeout(RESUME_WITHIN, sending.query_received(client)).await;
                sending
                    .rewind(arrived.map_err(|_| failure_error(&why))??)
                    .await?;
                tracing::info!(why, "resuming an interrupted snapshot transfer");
            }
            done => return done,
        }
    }
}

/// A snapshot that is being sent.
struct Sending {
    head: wire::SnapshotHead,
    /// The source of the chunks. It keeps part of the log from being purged, so it is dropped soon
    /// after the last chunk is sent.
    chunks: Option<Chunks>,
    throttle: Throttle,
    /// Resume points at the ends of the most recent chunks.
    marks: VecDeque<ResumePoint>,
    /// The highest row count reached. Resent rows do not count as progress.
    rows_high_water: u64,
    began: Instant,
}

/// A resume point at the end of a chunk.
#[derive(Clone, Default)]
struct ResumePoint {
    digest: Digest,
    rows: u64,
    next: Cursor,
}

impl Sending {
    fn chunks(&mut self) -> Result<&mut Chunks, NotSent> {
        self.chunks
            .as_mut()
            .ok_or_else(|| failure_error("the snapshot was released before the response arrived"))
    }

    /// Sends the remaining chunks in one stream.
    async fn send_in_one_stream(
        &mut self,
        client: &mut PeerClient<Channel>,
        progress: &Progress,
    ) -> Result<Vote, NotSent> {
        let (parts, sent) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let answer = async {
            client
                .snapshot(ReceiverStream::new(sent))
                .await
                .map_err(NotSent::from)
        };
        let fails = async {
            if let Err(why) = self.send_chunks(parts, progress).await {
                return why;
            }
            // Keep the chunks for a while, in case the transfer must be resumed. Wait no longer
            // than the transfer took, because a small snapshot can simply be resent.
            tokio::time::sleep(LINGER.min(self.began.elapsed())).await;
            self.chunks = None;
            std::future::pending().await
        };
        let answer = tokio::select! {
            biased;
            why = fails => return Err(why),
            answer = answer => answer?,
        };
        answer
            .into_inner()
            .vote
            .map(vote_from_wire)
            .ok_or_else(|| failure_error("the response has no vote"))
    }

    /// Sends the header, the remaining chunks and the end marker to the request stream `parts`.
    /// Errors from that stream are ignored, because the call's response reports the failure.
    async fn send_chunks(
        &mut self,
        parts: mpsc::Sender<wire::SnapshotRequest>,
        progress: &Progress,
    ) -> Result<(), NotSent> {
        let send = |part| parts.send(wire::SnapshotRequest { part: Some(part) });
        let ResumePoint {
            mut digest,
            mut rows,
            ..
        } = self.marks.back().cloned().unwrap_or_default();
        let _ = send(Part::Head(self.head.clone())).await;
        while let Some(chunk) = self.chunks()?.next().await.map_err(failure_error)? {
            if buggify("raft/snapshot/give_up") {
                return Err(failure_error("the transfer was aborted midway"));
            }
            if buggify("raft/snapshot/interrupt") {
                return Err(NotSent::Interrupted("the stream was lost midway".into()));
            }
            self.throttle.pass(chunk.bytes.len() as u64).await;
            digest = digest.with_chunk(&chunk.bytes);
            rows += chunk.rows;
            if self.marks.len() == RESUME_POINTS_MAX {
                self.marks.pop_front();
            }
            self.marks.push_back(ResumePoint {
                digest,
                rows,
                next: chunk.next,
            });
            if send(Part::Chunk(chunk.bytes)).await.is_err() {
                return Ok(());
            }
            if rows > self.rows_high_water {
                self.rows_high_water = rows;
                progress.record();
            }
        }
        let _ = send(Part::End(wire::SnapshotEnd {
            rows,
            digest: digest.to_wire(),
        }))
        .await;
        Ok(())
    }

    /// Asks the receiver for the digest of the chunks that have arrived, retrying while it is
    /// unreachable.
    async fn query_received(&mut self, client: &mut PeerClient<Channel>) -> Result<Bytes, NotSent> {
        self.chunks()?;
        let head = wire::SnapshotHead {
            asks: true,
            ..self.head.clone()
        };
        let question = wire::SnapshotRequest {
            part: Some(Part::Head(head)),
        };
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            match client
                .snapshot(futures::stream::iter([question.clone()]))
                .await
                .map_err(NotSent::from)
            {
                Err(NotSent::Interrupted(_)) => {}
                answer => return Ok(answer?.into_inner().arrived),
            }
        }
    }

    /// Rewinds the snapshot to just after the last chunk that the receiver has. `arrived` is the
    /// receiver's digest of its chunks.
    async fn rewind(&mut self, arrived: Bytes) -> Result<(), NotSent> {
        let at = self
            .marks
            .iter()
            .position(|mark| mark.digest.to_wire() == arrived);
        let at = at.ok_or_else(|| failure_error("the receiver has no part of this snapshot"))?;
        self.marks.truncate(at + 1);
        self.head.resumes = arrived;
        let next = self.marks[at].next.clone();
        self.chunks()?.rewind(next).await.map_err(failure_error)
    }
}
