//! Holds the node's identity and replica for each shard, and checks that requests are addressed to
//! this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use parking_lot::RwLock;
use quorate_machine::command::NodeEntry;
use quorate_proto::peer::v1 as wire;
use quorate_simpoint::{Bug, planted};
use quorate_storage::identity::DATA_NODE;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Join, LocalNode, PeerApi};
use crate::peers::Me;
use crate::replica::Replica;

pub(super) struct PeerApiState {
    pub(super) node: LocalNode,
    pub(super) adoptions: mpsc::Sender<wire::AdoptRequest>,
    seats: RwLock<BTreeMap<u32, Seat>>,
    is_drained: AtomicBool,
}

/// This node's identity and replica in one shard. A data node has an identity in shard 0, but no
/// replica.
#[derive(Clone)]
pub(super) struct Seat {
    pub(super) incarnation: [u8; 16],
    pub(super) me: Option<Me>,
    pub(super) replica: Option<Replica>,
    pub(super) joins: mpsc::Sender<Join>,
}

impl PeerApi {
    /// Creates the API. `me` must be `None` only if the data directory is new: other nodes take a
    /// missing identity as a sign that they may form a new cluster. Identity assignments from the
    /// founder are sent to `adoptions`, and join requests to `joins`.
    pub fn new(
        node: LocalNode,
        me: Option<Me>,
        adoptions: mpsc::Sender<wire::AdoptRequest>,
        joins: mpsc::Sender<Join>,
    ) -> Self {
        let seats = RwLock::new(
            [(
                0,
                Seat {
                    incarnation: node.incarnation,
                    me,
                    replica: None,
                    joins,
                },
            )]
            .into(),
        );
        Self(Arc::new(PeerApiState {
            node,
            adoptions,
            seats,
            is_drained: AtomicBool::new(false),
        }))
    }

    /// Starts answering peer requests for a data shard. `incarnation` is the unique id of the
    /// shard's directory.
    pub fn open_shard(&self, shard: u32, incarnation: [u8; 16], joins: mpsc::Sender<Join>) {
        self.0.seats.write().insert(
            shard,
            Seat {
                incarnation,
                me: None,
                replica: None,
                joins,
            },
        );
    }

    /// Stops serving a shard and drops the handle to its replica, so that the replica can be shut
    /// down.
    pub fn close_shard(&self, shard: u32) {
        let mut seats = self.0.seats.write();
        match seats.get_mut(&shard) {
            // Keep the identity: without it, the node would look new to nodes that are forming a
            // cluster.
            Some(seat) if shard == 0 => seat.replica = None,
            _ => drop(seats.remove(&shard)),
        }
    }

    /// Sets this node's identity in `me.shard`.
    pub fn set_identity(&self, me: Me) {
        if let Some(seat) = self.0.seats.write().get_mut(&me.shard) {
            seat.me = Some(me);
        }
    }

    /// Starts serving the replica's shard.
    pub fn add_replica(&self, replica: Replica) {
        if let Some(seat) = self.0.seats.write().get_mut(&replica.me().shard) {
            replica.health().set_drained(self.is_drained());
            seat.replica = Some(replica);
        }
    }

    /// Whether this node is drained of leadership.
    pub fn is_drained(&self) -> bool {
        self.0.is_drained.load(Ordering::Relaxed)
    }

    /// Calls [`Replica::drain`] on every replica. The setting also applies to replicas that start
    /// later.
    pub async fn drain_all(&self, drained: bool) {
        self.0.is_drained.store(drained, Ordering::Relaxed);
        join_all(self.replicas().iter().map(|replica| replica.drain(drained))).await;
    }

    pub(super) fn replicas(&self) -> Vec<Replica> {
        self.0
            .seats
            .read()
            .values()
            .filter_map(|seat| seat.replica.clone())
            .collect()
    }

    pub(super) fn seat(&self, shard: u32) -> Result<Seat, Status> {
        self.0
            .seats
            .read()
            .get(&shard)
            .cloned()
            .ok_or_else(no_replica_status)
    }

    /// Checks the route of a request that concerns the whole node rather than one shard. Fails if
    /// the request is for another node.
    pub(super) fn check_node_route(&self, route: wire::Route) -> Result<(), Status> {
        match self.seat(0)?.me.filter(|me| me.joined_at == DATA_NODE) {
            Some(me) => check_recipient(&me, &route),
            None => self.replica(Some(route)).map(drop),
        }
    }

    /// Finds the replica that a request is addressed to. Fails if the request is for another node.
    pub(super) fn replica(&self, route: Option<wire::Route>) -> Result<Replica, Status> {
        let route = route.ok_or_else(|| Status::invalid_argument("the request has no route"))?;
        let replica = {
            let seats = self.0.seats.read();
            let Seat { me, replica, .. } = seats.get(&route.shard).ok_or_else(no_replica_status)?;
            let me = me
                .as_ref()
                .ok_or_else(|| Status::failed_precondition("this node has no cluster yet"))?;
            check_recipient(me, &route)?;
            replica.clone().ok_or_else(shard_unavailable_status)?
        };
        match replica.incarnation_of(route.from) {
            Some(known)
                if known != route.from_incarnation.as_ref() && !planted(Bug::AmnesiaAccepted) =>
            {
                Err(Status::failed_precondition(
                    "the sender lost its data: its data directory is not the member's",
                ))
            }
            _ => Ok(replica),
        }
    }

    /// Like [`replica`](Self::replica), for Raft messages. Also rejects a sender that a forced
    /// recovery excluded from the cluster, because the sender's log has diverged from this node's.
    pub(super) fn replica_for_raft_message(
        &self,
        route: Option<wire::Route>,
    ) -> Result<Replica, Status> {
        let sender = route.as_ref().map_or(0, |route| route.from);
        let replica = self.replica(route)?;
        if replica.incarnation_of(sender).is_none() && is_excluded_by_recovery(&replica, sender) {
            return Err(Status::failed_precondition(
                "the sender is no longer a member",
            ));
        }
        Ok(replica)
    }
}

/// Whether `sender`, which is not a known member, may be a former member that a forced recovery
/// excluded. The alternative is a member that was just added. That is ruled out if this node is the
/// only voter, or if a known member has a higher id than `sender`.
fn is_excluded_by_recovery(replica: &Replica, sender: u64) -> bool {
    let membership = replica.membership();
    let is_sole_voter =
        !membership.is_joint() && membership.target().iter().eq([&replica.me().node_id]);
    let (_, applied) = replica.applied_membership();
    let was_recovered =
        quorate_machine::read::data_loss_epoch(&replica.state().read()).is_ok_and(|it| it > 0);
    // A data node keeps its id when it joins shard 0, so its low id does not mark it as a former
    // member.
    let is_data_node = || {
        let layout = quorate_machine::read::layout(&replica.state().read()).unwrap_or_default();
        let is_sender = |node: &NodeEntry| node.is_data_node && node.id == sender;
        replica.me().shard == 0 && layout.nodes.iter().any(is_sender)
    };
    let is_former = !applied.contains(&sender) && applied.last() > Some(&sender);
    is_sole_voter || was_recovered && is_former && !is_data_node()
}

fn check_recipient(me: &Me, route: &wire::Route) -> Result<(), Status> {
    if route.cluster_id.as_ref() == me.cluster_id && route.to == me.node_id {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the request for node {} reached the wrong node or cluster; this is {} (id {})",
        route.to, me.name, me.node_id
    )))
}

pub(super) fn no_replica_status() -> Status {
    Status::not_found("this node has no replica of the shard")
}

fn shard_unavailable_status() -> Status {
    Status::unavailable("the shard is not available here yet")
}
