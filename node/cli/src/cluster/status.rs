//! `quorate cluster status`: prints the quorum summary, warnings and one row per replica.

use quorate_client::{DiskState, ReplicaStatus, Role};
use serde_json::{Value, json};

use super::quorum::Quorum;
use crate::Failure;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::table::{Cell, pass_fail_cell, table};
use crate::units::{human_size, ms};

/// Exit code when a shard has no quorum, for scripts.
const NO_QUORUM: u8 = 4;
/// The smallest clock skew that the text output reports. A smaller value is shown only in JSON,
/// because part of it may be the answering node's lag rather than real skew.
const CLOCK_SHOWN_MS: u64 = 5000;

pub(crate) async fn run(
    shard: Option<u32>,
    watch: Watch,
    options: &Options,
) -> Result<(), Failure> {
    let cluster = watch.client(options)?.cluster();
    let mut is_lost = false;
    let mut lost_shard = None;
    let render = async |frame: &mut Frame| {
        let mut replicas = cluster.status().await?;
        replicas.retain(|replica| shard.is_none_or(|id| id == replica.shard));
        if let (Some(id), []) = (shard, &replicas[..]) {
            return Err(Failure::new(
                format!("no replica of shard {id} was found"),
                "see `quorate shard list`",
            ));
        }
        let weakest = Quorum::of(&replicas);
        is_lost = weakest.failure_tolerance().is_none();
        lost_shard = weakest.shard;
        print(&replicas, frame)?;
        if frame.format == Format::Json || shard.is_some() || is_lost {
            return Ok(());
        }
        let nodes = cluster.layout().await.map(|layout| layout.nodes);
        let mut idle = nodes.unwrap_or_default();
        idle.retain(|node| node.data_node && replicas.iter().all(|it| it.name != node.name));
        if idle.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(idle.into_iter().map(|node| node.name)).join(", ");
        frame.line(&format!("data nodes without replicas: {names}"))
    };
    watch.show(options, render).await?;
    if watch.is_on() || !is_lost {
        return Ok(());
    }
    let what = match lost_shard {
        Some(id) => format!("shard {id} has no quorum"),
        None => "the cluster has no quorum".into(),
    };
    let action = "start the unreachable nodes, or check the network between the nodes";
    Err(Failure {
        code: NO_QUORUM,
        ..Failure::new(what, action)
    })
}

/// Prints the quorum summary, then one row per replica.
fn print(replicas: &[ReplicaStatus], frame: &mut Frame) -> Result<(), Failure> {
    if frame.format == Format::Json {
        return replicas
            .iter()
            .try_for_each(|replica| frame.json(&to_json(replica)));
    }
    frame.line(&Quorum::of(replicas).to_string())?;
    print_warnings(replicas, frame)?;
    const OPTIONAL_COLUMNS: &[&str] = &[
        "SHARD",
        "RESERVE",
        "FLUSHED",
        "LAST",
        "COMMITTED",
        "TERM",
        "ID",
        "APPLIED",
        "CLIENT",
        "DISK FREE",
    ];
    let mut out = table(&[
        "NAME",
        "ID",
        "SHARD",
        "ROLE",
        "TERM",
        "LAST",
        "COMMITTED",
        "APPLIED",
        "FLUSHED",
        "LAG",
        "DIGEST",
        "CLIENT",
        "DISK FREE",
        "RESERVE",
        "DISK",
    ])
    .optional_columns(OPTIONAL_COLUMNS);
    // Lag is measured against the shard's highest commit index.
    let ahead = |shard| {
        let of_shard = replicas.iter().filter(|replica| replica.shard == shard);
        of_shard.map(|replica| replica.committed).max().unwrap_or(0)
    };
    for replica in replicas {
        let role = match (role_name(replica.role), replica.drained) {
            (role, true) => format!("{role}, drained"),
            (role, false) => role.to_owned(),
        };
        let lag = ahead(replica.shard).saturating_sub(replica.applied);
        let mut row = vec![
            replica.name.clone().into(),
            replica.id.to_string().into(),
            replica.shard.to_string().into(),
        ];
        row.push(pass_fail_cell(&role, replica.role != Role::Unreachable));
        if replica.role == Role::Unreachable {
            row.extend((0..7).map(|_| "".into()));
            row.push(replica.client_addr.clone().into());
            row.extend((0..3).map(|_| "".into()));
        } else {
            let figures = [
                replica.term,
                replica.last,
                replica.committed,
                replica.applied,
                replica.flushed,
                lag,
            ];
            row.extend(figures.map(|figure| figure.to_string().into()));
            row.push(digest_verdict(replica, replicas));
            row.push(replica.client_addr.clone().into());
            row.extend(
                [replica.disk_free_bytes, replica.reserve_bytes]
                    .map(|bytes| human_size(bytes).into()),
            );
            row.push(pass_fail_cell(
                &disk_text(replica),
                replica.disk == DiskState::Ok,
            ));
        }
        out.add_row(row);
    }
    frame.table(&out)
}

/// Warns about conditions that are too rare to have a column.
fn print_warnings(replicas: &[ReplicaStatus], frame: &mut Frame) -> Result<(), Failure> {
    match replicas.iter().map(|replica| replica.data_loss_epoch).max() {
        None | Some(0) => {}
        Some(times) => frame.line(&format!(
            "data may have been lost: the cluster was recovered or restored {}; see `quorate audit` for \
             details",
            if times == 1 { "once".to_owned() } else { format!("{times} times") }
        ))?,
    }
    for one in replicas
        .iter()
        .filter(|one| one.clock_ahead_ms.unsigned_abs() > CLOCK_SHOWN_MS)
    {
        let way = if one.clock_ahead_ms > 0 {
            "ahead of"
        } else {
            "behind"
        };
        let seconds = one.clock_ahead_ms.unsigned_abs() / 1000;
        frame.line(&format!(
            "the clock of {} is {seconds}s {way} cluster time",
            one.name
        ))?;
    }
    Ok(())
}

/// Compares a replica's state digest with the digests that other replicas took at the same log
/// index.
fn digest_verdict(replica: &ReplicaStatus, replicas: &[ReplicaStatus]) -> Cell {
    let is_comparable = |one: &&ReplicaStatus| {
        (one.shard, one.digest_index) == (replica.shard, replica.digest_index)
            && one.id != replica.id
    };
    let mut others = replicas
        .iter()
        .filter(|one| one.role != Role::Unreachable)
        .filter(is_comparable);
    match others.clone().count() {
        0 => "-".into(),
        _ if others.all(|one| one.digest == replica.digest) => pass_fail_cell("same", true),
        _ => pass_fail_cell("DIFFERS", false),
    }
}

fn digest_text(replica: &ReplicaStatus) -> String {
    format!("{}:{}", replica.digest_index, replica.digest)
}

/// The disk's state, plus the duration if it is stalled.
fn disk_text(replica: &ReplicaStatus) -> String {
    match (replica.disk, disk_name(replica.disk)) {
        (DiskState::Stalled, name) => format!("{name} {}s", replica.log_stalled.as_secs()),
        (_, name) => name.to_owned(),
    }
}

fn disk_name(disk: DiskState) -> &'static str {
    match disk {
        DiskState::Ok => "ok",
        DiskState::Low => "low",
        DiskState::Short => "short",
        DiskState::Waiting => "waiting",
        DiskState::Stalled => "stalled",
        _ => "unknown",
    }
}

/// A replica's status as JSON. Values that an unreachable replica could not report are null.
pub(crate) fn to_json(replica: &ReplicaStatus) -> Value {
    let known = replica.role != Role::Unreachable;
    let if_known = |value: Value| if known { value } else { Value::Null };
    json!({
        "name": replica.name,
        "id": replica.id,
        "shard": replica.shard,
        "role": stable_role(replica.role),
        "term": if_known(replica.term.into()),
        "last": if_known(replica.last.into()),
        "committed": if_known(replica.committed.into()),
        "applied": if_known(replica.applied.into()),
        "flushed": if_known(replica.flushed.into()),
        "digest": if_known(digest_text(replica).into()),
        "client_addr": replica.client_addr,
        "disk_free": if_known(replica.disk_free_bytes.into()),
        "room": if_known(replica.room_bytes.into()),
        "reserve": if_known(replica.reserve_bytes.into()),
        "disk": if_known(disk_name(replica.disk).into()),
        "log_stalled_ms": if_known(ms(replica.log_stalled).into()),
        "voter": replica.voter,
        "drained": if_known(replica.drained.into()),
        "clock_ahead_ms": if_known(replica.clock_ahead_ms.into()),
        "data_loss_epoch": if_known(replica.data_loss_epoch.into()),
        "state_bytes": if_known(replica.state_bytes.into()),
        "state_free_bytes": if_known(replica.state_free_bytes.into()),
    })
}

/// Reports a candidate as a follower, because the set of role names in JSON is stable.
fn stable_role(role: Role) -> &'static str {
    match role {
        Role::Candidate => "follower",
        other => role_name(other),
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Learner => "learner",
        Role::Candidate => "candidate",
        _ => "unreachable",
    }
}
