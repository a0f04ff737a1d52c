//! Reports the status of a replica and of the shard's members.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use quorate_proto::peer::v1 as wire;
use tokio::sync::watch;

use super::Replica;
use crate::clocks::AgreedTime;
use crate::disk_policy::Report;
use crate::error::Error;
use crate::reports::{Shortage, disk_status_label, report_to_wire};
use crate::types::{Node, Peer, log_id_to_wire, peer_to_wire};

/// Another member, as the leader sees it.
#[derive(Debug, Clone)]
pub struct Follower {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// How many entries it lags behind the leader.
    pub lag_entries: u64,
    /// Its recent disk report, if any.
    pub report: Option<Report>,
}

impl Replica {
    /// The members, as this replica knows them.
    pub fn members(&self) -> Vec<wire::Member> {
        let metrics = self
            .0
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let member = |(id, peer): (&u64, &Node)| {
            let mut peer = Peer::clone(peer);
            self.addresses().update_addresses(*id, &mut peer);
            peer_to_wire(*id, &peer)
        };
        metrics.membership().nodes().map(member).collect()
    }

    /// This replica's status.
    pub fn status(&self) -> Result<wire::PeerReplica, Error> {
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        let (digest_index, digest, data_loss_epoch, numbers_from) = {
            let reader = self.0.state.read();
            let failed = |e: quorate_machine::store::StoreError| Error::Stopped(e.to_string());
            let digest = quorate_machine::read::digest(&reader).map_err(failed)?;
            let losses = quorate_machine::read::data_loss_epoch(&reader).map_err(failed)?;
            let numbers_from = quorate_machine::read::numbers_from(&reader).map_err(failed)?;
            (
                reader.applied().last.map_or(0, |id| id.index),
                digest,
                losses,
                numbers_from,
            )
        };
        let report = self.0.health.report();
        let state_bytes = self.0.state.file_bytes();
        let role = match metrics.state {
            ServerState::Leader if self.0.leadership.borrow().mine => "leader",
            ServerState::Leader | ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner | ServerState::Shutdown => "learner",
        };
        let index = |id: &Option<crate::types::LogId>| id.as_ref().map_or(0, |id| id.index);
        Ok(wire::PeerReplica {
            shard: self.0.shard,
            id: self.0.me.node_id,
            voter: metrics
                .membership_config
                .voter_ids()
                .any(|id| id == self.0.me.node_id),
            voters: metrics.membership_config.voter_ids().count() as u32,
            role: role.into(),
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or(0),
            committed: index(&metrics.local_committed),
            applied: index(&metrics.last_applied),
            flushed: self.0.state.flushed().map_or(0, |id| id.index),
            purged: index(&metrics.purged),
            digest_index,
            digest: Bytes::copy_from_slice(&digest),
            disk_free: self.0.log.disk_free_bytes(),
            report: Some(report_to_wire(&report, self.wall_ms())),
            disk: disk_status_label(&report, self.0.settings.log_stall_after).into(),
            clock_ms: self.wall_ms(),
            data_loss_epoch,
            numbers_from,
            state_bytes,
            state_free_bytes: state_bytes.saturating_sub(self.0.state.quota().used_bytes),
        })
    }

    /// This node's wall clock, in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        (self.0.wall_ms)()
    }

    /// The wall-clock time that a majority of the voters has reached. This node learns the other
    /// voters' clocks only while it is a candidate or the leader.
    pub fn agreed_time(&self) -> AgreedTime {
        let voters = self
            .0
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .voter_ids()
            .collect();
        self.0
            .network
            .clocks
            .majority_time(self.0.me.node_id, self.wall_ms(), &voters)
    }

    /// Whether this node is fit to lead: its disk is healthy and it is not drained.
    pub fn may_lead(&self) -> bool {
        !self
            .0
            .health
            .report()
            .is_in_need(self.0.settings.log_stall_after)
    }

    /// Whether this node should avoid leadership.
    pub fn is_drained(&self) -> bool {
        self.0.health.is_drained()
    }

    /// The other members, as this replica sees them while it leads.
    pub fn followers(&self) -> Vec<Follower> {
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.unwrap_or_default();
        let reports = self.0.reports.within(self.0.settings.report_ttl());
        let others = metrics
            .membership_config
            .membership()
            .nodes()
            .filter(|(id, _)| **id != self.0.me.node_id);
        let follower = |(id, peer): (&u64, &Node)| Follower {
            id: *id,
            name: peer.name.clone(),
            lag_entries: last.saturating_sub(
                matched
                    .get(id)
                    .and_then(|id| id.as_ref())
                    .map_or(0, |id| id.index),
            ),
            report: reports.get(id).copied(),
        };
        others.map(follower).collect()
    }

    /// Whether this replica heard from a leader within the last two election timeouts, or leads a
    /// responsive majority.
    pub fn is_in_touch(&self) -> bool {
        let lately = self.0.settings.report_ttl();
        if self.0.heard.within(lately) {
            return true;
        }
        let mut there: BTreeSet<u64> = self.0.reports.within(lately).into_keys().collect();
        there.insert(self.0.me.node_id);
        let is_majority =
            |voters: &BTreeSet<u64>| voters.intersection(&there).count() > voters.len() / 2;
        self.0.leadership.borrow().mine && self.membership().voters.iter().all(is_majority)
    }

    /// Sends heartbeats at once if this node leads, because a restarted member is not ready until
    /// it receives one.
    pub(crate) fn send_heartbeat_now(&self) {
        if self.0.leadership.borrow().mine {
            // Do not wait if Raft's queue is full: the restarted member then gets the next regular
            // heartbeat.
            let _ = futures::FutureExt::now_or_never(self.0.raft.trigger().heartbeat());
        }
    }

    /// Whether this node is a leader that has not reached a majority for several election timeouts.
    /// Such a leader cannot tell whether it has been replaced.
    pub fn is_cut_off(&self) -> bool {
        *self.0.is_cut_off.borrow()
    }

    /// Returns once [`Self::is_cut_off`] holds.
    pub async fn await_cut_off(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.0.is_cut_off.subscribe().wait_for(|it| *it).await;
    }

    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        let update = |old: &mut bool| std::mem::replace(old, is_cut_off) != is_cut_off;
        if self.0.is_cut_off.send_if_modified(update) && is_cut_off {
            let shard = self.0.shard;
            tracing::warn!(
                shard,
                "this leader cannot reach a majority: ending its clients' streams"
            );
        }
    }

    /// How long ago a majority last confirmed this leader; `None` if it has not yet.
    pub(crate) fn time_since_quorum(&self) -> Option<Duration> {
        let confirmed = self.0.raft.metrics().borrow_watched().last_quorum_acked?;
        Some(openraft::Instant::elapsed(&confirmed.into_inner()))
    }

    /// Subscribes to the reason why this leader rejects new data; `None` while it accepts data or
    /// does not lead.
    pub fn refusal(&self) -> watch::Receiver<Option<Shortage>> {
        self.0.refusal.subscribe()
    }

    pub(crate) fn set_refusal(&self, why: Option<Shortage>) {
        self.0.refusal.send_if_modified(|before| {
            let was = before.is_some();
            let is = why.is_some();
            if was != is {
                let why = why.as_ref().map_or_else(
                    || "disk space is available again".into(),
                    ToString::to_string,
                );
                tracing::warn!(refused = is, "write admission changed: {why}");
            }
            std::mem::replace(before, why.clone()) != why
        });
    }

    /// A member's peer address.
    pub(crate) fn peer_addr_of(&self, id: Option<u64>) -> Option<String> {
        let membership = self
            .0
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let id = id?;
        let mut peer = Peer::clone(membership.membership().get_node(&id)?);
        self.addresses().update_addresses(id, &mut peer);
        Some(peer.peer_addr)
    }

    /// This node's position among the voters, sorted by id and without `leader`; `None` if this
    /// node is not a voter.
    pub(crate) fn rank_among_followers(&self, leader: Option<u64>) -> Option<u32> {
        let membership = self
            .0
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let mut voters: Vec<u64> = membership
            .voter_ids()
            .filter(|id| Some(*id) != leader)
            .collect();
        voters.sort_unstable();
        let rank = voters.iter().position(|id| *id == self.0.me.node_id)?;
        u32::try_from(rank).ok()
    }

    /// The incarnation of node `id`, which is the unique id of its data directory; `None` if the
    /// node is not a member.
    pub(crate) fn incarnation_of(&self, id: u64) -> Option<[u8; 16]> {
        let membership = self
            .0
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        membership
            .membership()
            .get_node(&id)
            .map(|peer| peer.incarnation)
    }

    /// The last entry that is on this node's disk.
    pub(crate) fn durable_tail(&self) -> Option<wire::LogId> {
        let durable = self.0.log.durable().or_else(|| self.0.log.purged());
        durable.map(|id| log_id_to_wire(&crate::types::log_id_from_store(id)))
    }
}
