//! Receives a snapshot from the leader.

use openraft::SnapshotMeta;
use openraft::storage::Snapshot;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::snapshot_request::Part;
use quorate_storage::Error;
use quorate_storage::log::Log;
use quorate_storage::state::Arrived;
use tonic::{Status, Streaming};

use crate::arriving::{Digest, ReceiveError};
use crate::progress::Progress;
use crate::replica::Replica;
use crate::state_machine::SnapshotData;
use crate::types::{
    LogId, Vote, log_id_from_wire, log_id_to_store, members_from_bytes, vote_from_wire,
    vote_to_store, vote_to_wire,
};

/// Receives what [`super::send`] sends, and installs it once all of it has arrived and been
/// checked.
pub async fn receive(
    replica: &Replica,
    head: wire::SnapshotHead,
    parts: Streaming<wire::SnapshotRequest>,
) -> Result<wire::SnapshotResponse, Status> {
    replica
        .gate()
        .check(head.version, "the leader's snapshot")
        .map_err(Status::failed_precondition)?;
    let vote = head
        .vote
        .map(vote_from_wire)
        .ok_or_else(|| missing_field_status("vote"))?;
    let last = head
        .last
        .map(log_id_from_wire)
        .ok_or_else(|| missing_field_status("log id"))?;
    if last.leader_id > vote.leader_id {
        return Err(Status::failed_precondition(
            "the snapshot is from a later Raft term than its sender",
        ));
    }
    let last_membership = members_from_bytes(&head.membership)
        .map_err(|e| Status::invalid_argument(e.to_string()))?;
    if head.asks {
        let arrived = replica
            .incoming_snapshot()
            .interrupt()
            .await
            .map(Digest::to_wire)
            .unwrap_or_default();
        return Ok(wire::SnapshotResponse {
            vote: None,
            arrived,
        });
    }
    // Refuse the snapshot: installing it would queue behind a flush that waits for disk space.
    if replica.state().room().waiting {
        return Err(Status::resource_exhausted(
            "the receiver's state store is waiting for disk space",
        ));
    }
    let progress = Progress::new(replica.settings().snapshot_stall);
    let rows = receive_rows(replica, &head, parts, &progress);
    let arrived = progress
        .watch(rows)
        .await
        .map_err(|e| Status::deadline_exceeded(e.to_string()))??;
    let log = replica.log();
    if log_covers(log, &vote, &last).map_err(|e| Status::internal(e.to_string()))? {
        return Ok(wire::SnapshotResponse {
            vote: Some(vote_to_wire(&vote)),
            ..Default::default()
        });
    }
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership,
    };
    let snapshot = SnapshotData::Received(Box::new(arrived));
    let answer = replica
        .raft()
        .install_full_snapshot(vote, Snapshot { meta, snapshot })
        .await;
    let answer = answer.map_err(|e| Status::unavailable(e.to_string()))?;
    Ok(wire::SnapshotResponse {
        vote: Some(vote_to_wire(&answer.vote)),
        ..Default::default()
    })
}

/// Receives all rows and verifies the final digest.
async fn receive_rows(
    replica: &Replica,
    head: &wire::SnapshotHead,
    mut parts: Streaming<wire::SnapshotRequest>,
    progress: &Progress,
) -> Result<Arrived, Status> {
    let arriving = replica.incoming_snapshot();
    let ticket = if head.resumes.is_empty() {
        let installer = replica
            .state()
            .install(head.bytes)
            .await
            .map_err(ReceiveError::Store);
        arriving.begin(installer.map_err(to_status)?).await
    } else {
        arriving.resume(&head.resumes).await.map_err(to_status)?
    };
    loop {
        match parts.message().await?.and_then(|m| m.part) {
            Some(Part::Chunk(chunk)) => {
                arriving.chunk(&ticket, chunk).await.map_err(to_status)?;
                progress.record();
            }
            Some(Part::End(end)) => {
                let (installer, digest) = arriving.end(&ticket).await.map_err(to_status)?;
                return match digest.to_wire() == end.digest {
                    true => installer
                        .end(end.rows)
                        .await
                        .map_err(|e| to_status(ReceiveError::Store(e))),
                    false => Err(Status::data_loss("the snapshot was corrupted in transit")),
                };
            }
            Some(Part::Head(_)) => {
                return Err(Status::invalid_argument("duplicate snapshot header"));
            }
            None => return Err(Status::cancelled("the snapshot stream ended early")),
        }
    }
}

fn to_status(e: ReceiveError) -> Status {
    let ReceiveError::Store(e) = e else {
        return Status::aborted("this stream was superseded by another");
    };
    let what = e.to_string();
    match e {
        Error::BadChunk { .. } => Status::data_loss(what),
        Error::NoSpaceForSnapshot { .. } | Error::SnapshotWaits { .. } => {
            Status::resource_exhausted(what)
        }
        Error::SnapshotReplaced { .. } => Status::aborted(what),
        _ => Status::internal(what),
    }
}

/// Whether the durable log already has `last`, the last entry of an offered snapshot. If the log's
/// vote is not the sender's `vote`, this returns false and leaves the decision to openraft.
///
/// A leader that has purged its log and does not know a follower's progress may send a needless
/// snapshot. Installing that snapshot would move openraft back to `last` and trip its debug
/// assertions.
///
/// Reaching the index of `last` is not enough: a later leader may have written another entry there
/// (Raft paper, figure 8). A purged index does count, because purged entries and snapshot entries
/// are both committed.
fn log_covers(log: &Log, vote: &Vote, last: &LogId) -> Result<bool, Error> {
    let last = log_id_to_store(last);
    if log.vote() != Some(vote_to_store(vote))
        || log
            .durable()
            .is_none_or(|durable| durable.index < last.index)
    {
        return Ok(false);
    }
    if log
        .purged()
        .is_some_and(|purged| purged.index >= last.index)
    {
        return Ok(true);
    }
    Ok(log.id_at(last.index) == Some(last))
}

fn missing_field_status(what: &str) -> Status {
    Status::invalid_argument(format!("the snapshot header has no {what}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use quorate_storage::DataDir;
    use quorate_storage::disk::{DiskRunner, Threads};
    use quorate_storage::identity::{FORMAT, Identity};
    use quorate_storage::log::{Kind, LogId as Id, LogOptions, Record};

    use super::*;
    use crate::types::log_id_from_store;

    fn vote(term: u64, node: u64) -> Vote {
        vote_from_wire(wire::Vote {
            term,
            node,
            committed: true,
        })
    }

    fn id(term: u64, index: u64) -> Id {
        Id {
            term,
            node: term % 3,
            index,
        }
    }

    /// A log with this vote, and with entries of these terms starting at index 0.
    async fn log_with_terms(dir: &std::path::Path, voted: &Vote, terms: &[u64]) -> Log {
        let data = DataDir::open(dir).expect("a new data directory");
        let identity = Identity {
            format_version: FORMAT,
            cluster_id: [1; 16],
            node_id: 5,
            name: "n5".into(),
            incarnation: [2; 16],
            joined_at: 0,
            voted: false,
        };
        data.create(identity).expect("an identity");
        let runner: Arc<dyn DiskRunner> = Arc::new(Threads);
        let log = Log::open(&data, 0, LogOptions::default(), &runner).expect("a log");
        let records = terms.iter().zip(0..).map(|(term, index)| Record {
            id: id(*term, index),
            kind: Kind::Blank,
            payload: Bytes::new(),
        });
        log.append(
            records.collect(),
            Box::new(|result| result.expect("it is written")),
        )
        .expect("it is taken");
        log.save_vote(vote_to_store(voted))
            .await
            .expect("it is written");
        log.wait_durable(terms.len() as u64 - 1)
            .await
            .expect("it is written");
        log
    }

    fn is_covered(log: &Log, vote: &Vote, last: Id) -> bool {
        log_covers(log, vote, &log_id_from_store(last)).expect("it can be read")
    }

    #[tokio::test]
    async fn snapshot_already_covered_by_the_log_is_not_installed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = log_with_terms(dir.path(), &vote(4, 1), &[1, 1, 2, 2, 4]).await;
        for (last, expected) in [
            (id(2, 3), true),
            (id(4, 4), true),
            (id(1, 1), true),
            (id(4, 5), false), // beyond the end of the log
            (id(1, 2), false), // a different entry is at that index
        ] {
            assert_eq!(is_covered(&log, &vote(4, 1), last), expected, "{last:?}");
        }
        assert!(!is_covered(&log, &vote(5, 2), id(2, 3)), "another leader");
        log.purge(id(2, 2)).expect("it is purged");
        assert!(
            is_covered(&log, &vote(4, 1), id(2, 2)) && is_covered(&log, &vote(4, 1), id(1, 1)),
            "it was committed"
        );
        assert!(is_covered(&log, &vote(4, 1), id(2, 3)));
    }

    /// Figure 8 of the Raft paper. Server S1 wrote entry X in term 2, but only to a minority. S5
    /// was elected in term 3 and wrote entry Y at the same index. S1 leads again in term 4, commits
    /// X by appending an entry after it, and sends S5 a snapshot that ends at X. Although Y has a
    /// higher term than X, S5 must not claim to have X.
    #[tokio::test]
    async fn snapshot_is_still_needed_if_the_log_has_a_later_term_at_the_snapshot_index() {
        let x = id(2, 7);
        let y = id(3, 7);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let s5 = log_with_terms(dir.path(), &vote(4, 1), &[1, 1, 1, 1, 1, 1, 1, y.term]).await;
        assert_eq!(s5.durable(), Some(y));
        assert!(
            y >= x && y.index >= x.index,
            "which was enough to be mistaken"
        );
        assert!(!is_covered(&s5, &vote(4, 1), x));
        assert!(
            is_covered(&s5, &vote(4, 1), id(1, 6)),
            "what is before it is the same"
        );
    }
}
