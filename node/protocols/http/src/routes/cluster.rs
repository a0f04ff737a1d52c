//! The cluster's members and its audit log.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use quorate_machine::command::Recorded;
use quorate_raft::{ReplicaStatus, hex};
use quorate_service::FIRST;
use quorate_service::admin::cluster::NodeStatus;
use serde::{Deserialize, Serialize};

use crate::extract::{Caller, JsonBody, Path, Query};
use crate::json::values::{Time, kebab_case, unless_default};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![
    cluster_status,
    transfer_leader,
    drain,
    remove_member,
    audit_log
];

/// What a member reports about itself.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MemberReport {
    /// In shard 0: `leader`, `follower`, `learner` or `candidate`. A data node has `data` and no
    /// log figures.
    role: String,
    term: u64,
    /// The index of the last entry in its log.
    last: u64,
    committed: u64,
    applied: u64,
    /// `ok`, `low`, `short`, `waiting` or `stalled`.
    disk: String,
    disk_free_bytes: u64,
    state_bytes: u64,
    /// Whether it is drained, and so avoids becoming leader.
    drained: bool,
    /// How far its clock is ahead of the cluster's time.
    clock_ahead_ms: i64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Member {
    id: u64,
    name: String,
    client_addr: String,
    voter: bool,
    /// It has no replica of shard 0.
    data_node: bool,
    /// Absent if the member is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<MemberReport>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Cluster {
    id: String,
    /// The member that answered.
    node: String,
    /// Absent if the answering member knows of no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    /// The release of the answering member.
    release: &'static str,
    /// The active format version.
    format_version: u32,
    /// The cluster's time.
    now: Time,
    members: Vec<Member>,
}

fn to_member(
    NodeStatus {
        id,
        name,
        client_addr,
        voter,
        is_data_node,
        clock_ahead_ms,
        replicas,
    }: NodeStatus,
) -> Member {
    let report = |it: ReplicaStatus| MemberReport {
        role: it.role,
        term: it.term,
        last: it.last,
        committed: it.committed,
        applied: it.applied,
        disk: it.disk,
        disk_free_bytes: it.disk_free,
        state_bytes: it.state_bytes,
        drained: it.drained,
        clock_ahead_ms,
    };
    let first = |all: Vec<ReplicaStatus>| match all.into_iter().next() {
        Some(it) if it.shard == FIRST => it,
        other => {
            let ReplicaStatus {
                disk,
                disk_free,
                drained,
                ..
            } = other.unwrap_or_else(|| ReplicaStatus {
                disk: "ok".into(),
                ..Default::default()
            });
            ReplicaStatus {
                role: "data".into(),
                disk,
                disk_free,
                drained,
                ..Default::default()
            }
        }
    };
    Member {
        id,
        name,
        client_addr,
        voter,
        data_node: is_data_node,
        report: replicas.map(first).map(report),
    }
}

/// Show the cluster's members
///
/// Works without a leader.
#[cfg_attr(test, utoipa::path(get, path = "/v1/cluster", tag = "cluster",
    responses((status = OK, description = "The status.", body = Cluster))))]
async fn cluster_status(caller: Caller) -> Result<Json<Cluster>> {
    let service = caller.service();
    let context = &caller.context;
    let members: Vec<Member> = service
        .accounts(context)
        .await?
        .into_iter()
        .map(to_member)
        .collect();
    let known = service.members(context, FIRST).await?;
    let name_of = |id| {
        members
            .iter()
            .find(|member| member.id == id)
            .map(|member| member.name.clone())
    };
    Ok(Json(Cluster {
        id: hex(&known.cluster_id),
        node: service
            .member_id()
            .and_then(|me| name_of(me.node_id))
            .unwrap_or_default(),
        leader: name_of(known.leader),
        release: env!("CARGO_PKG_VERSION"),
        format_version: service.active_version(context)?,
        now: Time(service.now_ms(context)),
        members,
    }))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Transfer {
    /// The member that is to lead. Default: the best candidate.
    #[serde(default)]
    to: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NewLeader {
    leader: String,
}

/// The `shard` query parameter. The `gate` middleware reads it, and the handler does not.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct OfShard {
    /// Default: 0.
    #[expect(dead_code, reason = "it is only validated here")]
    shard: Option<u32>,
}

/// Transfer the leadership of a shard
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/leader", tag = "cluster", params(OfShard),
    request_body = Option<Transfer>,
    responses((status = OK, description = "The member leads.", body = NewLeader))))]
async fn transfer_leader(
    caller: Caller,
    _: Query<OfShard>,
    JsonBody(given): JsonBody<Transfer>,
) -> Result<Json<NewLeader>> {
    Ok(Json(NewLeader {
        leader: caller
            .service()
            .transfer_leader(&caller.context, &given.to, "")
            .await?,
    }))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Drain {
    /// A drained member hands over the leadership and is not ready, until it restarts.
    drained: bool,
}

/// Drain or undrain a member
#[cfg_attr(test, utoipa::path(patch, path = "/v1/cluster/members/{member}", tag = "cluster", request_body = Drain,
    responses((status = NO_CONTENT, description = "Done."))))]
async fn drain(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(given): JsonBody<Drain>,
) -> Result<StatusCode> {
    caller
        .service()
        .drain(&caller.context, &name, given.drained)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove a member
///
/// A node with replicas of data shards is marked as leaving. The response is 429 until they have
/// moved.
#[cfg_attr(test, utoipa::path(delete, path = "/v1/cluster/members/{member}", tag = "cluster",
    responses((status = NO_CONTENT, description = "Removed."))))]
async fn remove_member(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    caller
        .service()
        .remove_member(&caller.context, name)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct AuditQuery {
    /// Only records from this time on (RFC 3339).
    #[cfg_attr(test, param(value_type = Option<String>, format = DateTime))]
    since: Option<Time>,
    /// Only this user's actions.
    user: Option<String>,
    /// The `next` of the previous page.
    from: Option<u64>,
    /// Default: 1000.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    limit: Option<u32>,
}

/// An administrative action. Texts that do not apply are empty.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct AuditRecord {
    number: u64,
    at: Time,
    user: String,
    /// The name of the token that the user presented.
    token: String,
    /// Such as `create-queue`.
    action: String,
    namespace: String,
    /// The name of the object acted on.
    subject: String,
    /// False if it was rejected.
    done: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct AuditLog {
    records: Vec<AuditRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// Read the audit log
///
/// Each shard has its own. Shard 0 records the changes of users, namespaces and members.
#[cfg_attr(test, utoipa::path(get, path = "/v1/audit", tag = "users", params(AuditQuery, OfShard),
    responses((status = OK, description = "Oldest first.", body = AuditLog))))]
async fn audit_log(
    caller: Caller,
    _: Query<OfShard>,
    Query(query): Query<AuditQuery>,
) -> Result<Response> {
    let since_ms = query.since.map_or(0, |time| time.0);
    let user = query.user.unwrap_or_default();
    let from = query.from.unwrap_or(0);
    let limit = query.limit.unwrap_or(0);
    let found = caller
        .service()
        .acts(&caller.context, since_ms, &user, from, limit)
        .await?;
    let to_json = |(number, recorded): (u64, Recorded)| {
        let action = kebab_case(recorded.act());
        let Recorded {
            time_ms,
            by,
            namespace,
            subject,
            done,
            ..
        } = recorded;
        AuditRecord {
            number,
            at: Time(time_ms),
            user: by.user,
            token: by.token,
            action,
            namespace,
            subject,
            done,
        }
    };
    caller.json_response(&AuditLog {
        records: found.acts.into_iter().map(to_json).collect(),
        next: unless_default(found.next),
    })
}
