//! Converts replication requests and responses to and from their wire format.

use openraft::AnyError;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use quorate_proto::peer::v1 as wire;
use tonic::{Code, Status};

use crate::types::{
    Types, entry_to_wire, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire,
};

pub(super) fn append_to_wire(
    request: AppendEntriesRequest<Types>,
    route: Option<wire::Route>,
) -> wire::AppendRequest {
    wire::AppendRequest {
        route,
        vote: Some(vote_to_wire(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_to_wire),
        entries: request.entries.into_iter().map(entry_to_wire).collect(),
        committed: request.leader_commit.as_ref().map(log_id_to_wire),
        ..wire::AppendRequest::default()
    }
}

pub(super) fn answer_from_wire(
    answer: wire::AppendResponse,
) -> Result<AppendResult<Types>, RPCError<Types>> {
    use wire::append_response::Result as Answer;
    Ok(
        match answer
            .result
            .ok_or_else(|| network_error("the append response has no result"))?
        {
            Answer::Matched(matched) => Ok(matched.last.map(log_id_from_wire)),
            Answer::Conflict(id) => Err(AppendError::Conflict {
                log_id: log_id_from_wire(id),
                hint: None,
            }),
            Answer::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_wire(vote))),
        },
    )
}

pub(super) fn network_error(what: &str) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&AnyError::error(what)))
}

/// Converts a gRPC status to openraft's error. An unreachable peer triggers backoff at once; other
/// failures are retried sooner.
pub(super) fn rpc_error(status: &Status) -> RPCError<Types> {
    match status.code() {
        Code::Unavailable | Code::FailedPrecondition => {
            RPCError::Unreachable(Unreachable::new(status))
        }
        _ => RPCError::Network(NetworkError::new(status)),
    }
}
