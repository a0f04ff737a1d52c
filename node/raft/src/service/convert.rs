//! Converts between the peer API's wire types and openraft's types.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::append_response::Result as Answer;
use tonic::Status;

use crate::gate::Gate;
use crate::types::{
    Peer as NewNode, Types, Vote, log_id_from_wire, log_id_to_wire, versions_from_wire,
    vote_from_wire, vote_to_wire,
};

pub(super) fn missing_field_error(what: &str) -> Status {
    Status::invalid_argument(format!("the request has no {what}"))
}

pub(super) fn new_node_from_wire(request: wire::JoinRequest) -> Result<NewNode, Status> {
    let incarnation = request.incarnation.as_ref().try_into();
    Ok(NewNode {
        name: request.name,
        peer_addr: request.peer_addr,
        client_addr: request.client_addr,
        incarnation: incarnation
            .map_err(|_| Status::failed_precondition("the incarnation id must be 16 bytes"))?,
        versions: versions_from_wire(request.versions)
            .map_err(|why| Status::failed_precondition(why.to_string()))?,
    })
}

/// Converts a vote request from the wire format. In a leadership transfer, older releases omit the
/// previous leader's vote, so this node's `own` vote stands in for it.
pub(super) fn vote_request_from_wire(
    request: wire::VoteRequest,
    own: Option<Vote>,
) -> Result<VoteRequest<Types>, Status> {
    let vote = request
        .vote
        .map(vote_from_wire)
        .ok_or_else(|| missing_field_error("vote"))?;
    let mut vote_request = VoteRequest::new(vote, request.last.map(log_id_from_wire));
    let from = request.transfer_from.map(vote_from_wire).or(own);
    vote_request.leadership_transfer_from = from.filter(|_| request.leadership_transfer);
    Ok(vote_request)
}

pub(super) fn vote_response_to_wire(
    answer: openraft::raft::VoteResponse<Types>,
    clock_ms: u64,
) -> wire::VoteResponse {
    wire::VoteResponse {
        vote: Some(vote_to_wire(&answer.vote)),
        clock_ms,
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(log_id_to_wire),
    }
}

pub(super) fn append_request_from_wire(
    request: wire::AppendRequest,
    gate: &Gate,
) -> Result<AppendEntriesRequest<Types>, Status> {
    let entries = request
        .entries
        .into_iter()
        .map(|entry| gate.decode_entry(entry))
        .collect::<Result<_, _>>();
    Ok(AppendEntriesRequest {
        vote: request
            .vote
            .map(vote_from_wire)
            .ok_or_else(|| missing_field_error("vote"))?,
        prev_log_id: request.prev.map(log_id_from_wire),
        entries: entries.map_err(Status::failed_precondition)?,
        leader_commit: request.committed.map(log_id_from_wire),
    })
}

pub(super) fn append_response_to_wire(answer: AppendResult<Types>) -> wire::AppendResponse {
    let result = match answer {
        Ok(last) => Answer::Matched(wire::Matched {
            last: last.as_ref().map(log_id_to_wire),
        }),
        Err(AppendError::Conflict { log_id, .. }) => Answer::Conflict(log_id_to_wire(&log_id)),
        Err(AppendError::HigherVote(vote)) => Answer::HigherVote(vote_to_wire(&vote)),
    };
    wire::AppendResponse {
        result: Some(result),
        checkpoint: None,
        report: None,
    }
}
