//! Disaster recovery: makes a surviving member, or a node restored from a backup, the only member.
//!
//! The node keeps its whole log, committed or not, and appends two entries. The first sets a
//! membership with only this node. The second starts a new data-loss epoch, which records that
//! acknowledged data may have been lost. Before appending, the node votes for itself in a new term,
//! so that no other node has entries with the same log ids.
//!
//! A former member that returns with its data is told that it was removed. New members never get an
//! id that a former member may have.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::Membership;
use quorate_machine::command::{Actor, Batch, BeginEpoch, Command, GiveNodeIds, Op, RecordAudit};
use quorate_machine::read;
use quorate_simpoint::{Bug, planted};
use quorate_storage::log::{Log, LogId, Vote};
use quorate_storage::state::State;

use crate::error::Error;
use crate::types::{
    Commands, Entry, Members, Node, Payload, Peer, entry_to_record, log_id_from_store,
    members_from_bytes, members_to_bytes,
};

/// How many node ids to skip: the lost members may have assigned ids that this node never saw.
const IDS_LOST_MAX: u64 = 1000;

/// The node that continues as the only member.
pub struct Survivor {
    /// Its id.
    pub id: u64,
    /// Its record in the new membership.
    pub peer: Peer,
    /// The audit record of the recovery.
    pub note: RecordAudit,
    /// Its wall clock, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Extra commands to apply right after the one that starts the data-loss epoch, in the same
    /// entry.
    pub then: Vec<Op>,
}

/// Makes this node the only member, keeping its log. The replica must not be running, and the state
/// must have applied the whole log, at least in memory.
///
/// # Errors
/// The disk failed.
pub async fn go_on_alone(log: &Log, state: &State, survivor: Survivor) -> Result<(), Error> {
    let id = survivor.id;
    let batch = build_recovery_batch(state, &survivor)?;
    let last = log.last().or_else(|| log.purged());
    let former = log
        .vote()
        .map_or(0, |vote| vote.term)
        .max(last.map_or(0, |last| last.term));
    let term = former + 1;
    let index = last.map_or(0, |last| last.index);
    log.save_vote(Vote {
        term,
        node: id,
        committed: false,
    })
    .await
    .map_err(stopped_error)?;
    let entry = |more: u64, payload| {
        let log_id = log_id_from_store(LogId {
            term,
            node: id,
            index: index + more,
        });
        entry_to_record(Entry { log_id, payload })
    };
    let alone = Payload::Membership(single_node_membership(id, survivor.peer)?);
    let records = vec![
        entry(1, alone),
        entry(2, Payload::Normal(Commands(batch.encode()))),
    ];
    // `wait_durable` reports any write error.
    log.append(records, Box::new(|_| {}))
        .map_err(stopped_error)?;
    log.wait_durable(index + 2).await.map_err(stopped_error)
}

/// A node's record in the state's membership.
///
/// # Errors
/// The node is not a member.
pub fn known_as(state: &State, id: u64) -> Result<Peer, Error> {
    let members = members_from_bytes(&state.applied().membership).map_err(stopped_error)?;
    members
        .membership()
        .get_node(&id)
        .map(|peer| Peer::clone(peer))
        .ok_or_else(|| stopped_error("this node is not in its own stored membership"))
}

/// Encodes a single-node membership set at entry `since`, in the state's format.
///
/// # Errors
/// openraft rejects the membership.
pub fn membership_of(id: u64, peer: Peer, since: LogId) -> Result<Bytes, Error> {
    Ok(members_to_bytes(&Members::new(
        Some(log_id_from_store(since)),
        single_node_membership(id, peer)?,
    )))
}

fn build_recovery_batch(state: &State, survivor: &Survivor) -> Result<Batch, Error> {
    let rows = state.read();
    let members = members_from_bytes(&rows.applied().membership).map_err(stopped_error)?;
    let above = members
        .membership()
        .nodes()
        .map(|(id, _)| *id)
        .fold(survivor.id, u64::max);
    let numbers_from = read::numbers_after_loss(&rows, survivor.wall_ms).map_err(stopped_error)?;
    let numbers_from = if planted(Bug::LostNumbersReused) {
        1
    } else {
        numbers_from
    };
    let mut commands = vec![
        Op::BeginEpoch(BeginEpoch { numbers_from }).into(),
        Command {
            by: Some(Actor::default()),
            ..Op::RecordAudit(survivor.note.clone()).into()
        },
        Op::GiveNodeIds(GiveNodeIds {
            above,
            count: IDS_LOST_MAX,
        })
        .into(),
    ];
    commands.extend(survivor.then.iter().cloned().map(Command::from));
    let format_version = read::active_version(&rows).map_err(stopped_error)?;
    Ok(Batch {
        format_version,
        ..Batch::new(read::now_ms(&rows).map_err(stopped_error)?, commands)
    })
}

fn single_node_membership(id: u64, peer: Peer) -> Result<Membership<u64, Node>, Error> {
    Membership::new(vec![[id].into()], BTreeMap::from([(id, peer.into())])).map_err(stopped_error)
}

fn stopped_error(why: impl std::fmt::Display) -> Error {
    Error::Stopped(why.to_string())
}
