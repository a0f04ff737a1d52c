//! The requests of the classic group protocol.

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use tokio::sync::oneshot::Receiver;

use super::{USE_PERMISSIONS, admit, with_group};
use crate::caller::Caller;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::{ID_BYTES_MAX, MEMBERS_MAX, SESSION_TIMEOUT_MS};
use crate::state::group::classic::{Join, Joined};
use crate::state::group::{LiveGroup, Member, Protocol};
use crate::wire::text;

/// Admits a member's request, and runs `work` on its group.
pub(super) async fn run_as_member<T>(
    caller: &Caller,
    name: &str,
    work: impl FnOnce(&mut LiveGroup) -> Result<T, Fault>,
) -> Result<T, Fault> {
    if name.is_empty() {
        return Err(Code::InvalidGroupId.into());
    }
    let done = async {
        with_group(
            &caller.gateway,
            &admit(caller, USE_PERMISSIONS, name).await?,
            name,
            work,
        )
        .await
    };
    done.await
        .map(|(done, _)| done)
        .map_err(Fault::for_coordinator)
}

/// Waits for the result of a `JoinGroup` or `SyncGroup` request. If the coordinator loses
/// leadership meanwhile, the result is `NotCoordinator`.
async fn await_result<T>(
    caller: &Caller,
    waits: Result<Receiver<Result<T, Code>>, Fault>,
) -> Result<T, Fault> {
    // Release the request's memory permit, so that the other members' requests can be read. The
    // data kept from this request counts against the group budget.
    caller.usage.lock().request = None;
    Ok(waits?.await.unwrap_or(Err(Code::NotCoordinator))?)
}

pub(crate) async fn join(caller: &Caller, request: JoinGroupRequest) -> JoinGroupResponse {
    let instance = request.group_instance_id.as_deref().map(str::to_owned);
    let is_new = request.member_id.is_empty();
    let generate_id = || {
        let unique = uuid::Uuid::from_bytes(caller.service().random_id());
        format!(
            "{}-{unique}",
            instance.as_ref().unwrap_or(&caller.client_id)
        )
    };
    let id = if is_new {
        generate_id()
    } else {
        request.member_id.to_string()
    };
    let session_ms = request.session_timeout_ms;
    let rebalance_ms = request.rebalance_timeout_ms;
    let protocols = request.protocols.iter().map(|it| Protocol {
        name: it.name.to_string(),
        metadata: Bytes::copy_from_slice(&it.metadata),
    });
    let member = Member {
        instance,
        client_id: caller.client_id.clone(),
        host: caller.peer.host.clone(),
        session_ms: session_ms as u32,
        rebalance_ms: if rebalance_ms < 0 {
            session_ms
        } else {
            rebalance_ms
        } as u32,
        protocols: protocols.collect(),
        ..Member::default()
    };
    let join = Join {
        id: id.clone(),
        is_new,
        member,
        protocol_type: request.protocol_type.to_string(),
        version: caller.version,
    };
    let protocol_type = Some(text(&request.protocol_type));
    let group = request.group_id.to_string();
    let given_id = request.member_id.to_string();
    drop(request);
    let joined = match () {
        () if !SESSION_TIMEOUT_MS.contains(&session_ms) => Err(Code::InvalidSessionTimeout.into()),
        () if id.len().max(join.protocol_type.len()) > ID_BYTES_MAX
            || join.member.protocols.len() > 64 =>
        {
            Err(Code::InvalidRequest.into())
        }
        () => {
            await_result(
                caller,
                run_as_member(caller, &group, |live| live.join(join)).await,
            )
            .await
        }
    };
    let error_code = joined.code();
    let member = if error_code == Code::MemberIdRequired.code() {
        id
    } else {
        given_id
    };
    let joined = joined.unwrap_or_else(|_| Joined {
        member,
        generation: -1,
        ..Joined::default()
    });
    let listed = |(id, instance, metadata): (String, Option<String>, _)| {
        build!(JoinGroupResponseMember {
            member_id: id.into(),
            group_instance_id: instance.map(Into::into),
            metadata
        })
    };
    build!(JoinGroupResponse {
        error_code,
        generation_id: joined.generation,
        protocol_type,
        protocol_name: Some(joined.protocol.into()),
        leader: joined.leader.into(),
        skip_assignment: joined.skips_assignment,
        member_id: joined.member.into(),
        members: joined.members.into_iter().map(listed).collect(),
    })
}

pub(crate) async fn sync(caller: &Caller, request: SyncGroupRequest) -> SyncGroupResponse {
    let mut protocol = (None, None);
    let waits = run_as_member(caller, &request.group_id, |live| {
        live.check_member(
            &request.member_id,
            request.group_instance_id.as_deref(),
            request.generation_id,
        )?;
        let differs = |given: Option<&str>, own: &str| given.is_some_and(|given| given != own);
        let group = &live.group;
        if differs(request.protocol_type.as_deref(), &group.protocol_type)
            || differs(request.protocol_name.as_deref(), &group.protocol)
        {
            return Err(Code::InconsistentGroupProtocol.into());
        }
        protocol = (
            Some(text(&group.protocol_type)),
            Some(text(&group.protocol)),
        );
        let assignments = request
            .assignments
            .iter()
            .map(|it| (it.member_id.as_str(), &it.assignment[..]));
        live.sync(&request.member_id, assignments.collect())
    });
    let waits = waits.await;
    drop(request);
    let synced = await_result(caller, waits).await;
    let error_code = synced.code();
    let assignment = synced.unwrap_or_default();
    build!(SyncGroupResponse {
        error_code,
        protocol_type: protocol.0,
        protocol_name: protocol.1,
        assignment
    })
}

pub(crate) async fn heartbeat(caller: &Caller, request: HeartbeatRequest) -> HeartbeatResponse {
    let check = |live: &mut LiveGroup| {
        live.check_member(
            &request.member_id,
            request.group_instance_id.as_deref(),
            request.generation_id,
        )
    };
    build!(HeartbeatResponse {
        error_code: run_as_member(caller, &request.group_id, check).await.code()
    })
}

pub(crate) async fn leave(caller: &Caller, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let all = if caller.version < 3 {
        vec![build!(MemberIdentity {
            member_id: request.member_id
        })]
    } else {
        request.members
    };
    if all.len() > MEMBERS_MAX {
        return build!(LeaveGroupResponse {
            error_code: Code::InvalidRequest.code()
        });
    }
    let left = run_as_member(caller, &request.group_id, |live| {
        let leave = |one: MemberIdentity| {
            let error_code = live
                .leave(&one.member_id, one.group_instance_id.as_deref())
                .code();
            build!(MemberResponse {
                member_id: one.member_id,
                group_instance_id: one.group_instance_id,
                error_code
            })
        };
        Ok(Vec::from_iter(all.into_iter().map(leave)))
    });
    match left.await {
        Ok(members) if caller.version >= 3 => build!(LeaveGroupResponse { members }),
        Ok(members) => build!(LeaveGroupResponse {
            error_code: members[0].error_code
        }),
        Err(fault) => build!(LeaveGroupResponse {
            error_code: fault.code.code()
        }),
    }
}
