//! Polls other members to detect this node's removal and to exchange changed addresses.
//!
//! The leader stops contacting a removed member, so every non-leader periodically asks one member,
//! in rotation, whether it is still in the cluster. A leader does the same while it has no
//! majority.
//!
//! A node that restarts with new addresses is unreachable for the others, and they may have moved
//! too. A node that has no contact with a leader, or whose addresses differ from those in the
//! membership, therefore polls all members repeatedly, and each poll carries its current addresses.
//! If all nodes have moved, they find each other through their seed addresses and the addresses
//! that other members have learned.
//!
//! A member that a forced recovery left out also counts as removed. It marks its directory so that
//! its files are kept. If the node was running during the recovery, or holds data shards, it then
//! rejoins.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft::fetch_status;
use quorate_raft::peers::{self, NodeStatus};
use quorate_storage::{left_out, shard_dirs};
use tokio::time::Instant;

use super::parts::Parts;
use crate::shards::FIRST;

/// The interval for polling one member.
const POLL_ONE_INTERVAL: Duration = Duration::from_secs(2);
/// The interval for polling all members, which also announces this node's addresses.
const POLL_ALL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls the other members, and remembers what their responses have shown.
#[derive(Default)]
pub(super) struct MemberPoller {
    last: Option<Instant>,
    turn: usize,
    /// Peer addresses learned from other members.
    learned_addrs: BTreeSet<String>,
    /// The members that have confirmed this node's membership since it started.
    confirmed_by: BTreeSet<u64>,
    /// Whether this node has led a majority, or followed a leader, since it started.
    was_in_touch: bool,
}

impl MemberPoller {
    pub(super) fn note_contact(&mut self, parts: &Parts) {
        self.was_in_touch = self.was_in_touch || parts.replica.is_in_touch();
    }

    /// Polls the next member, or all of them, if a poll is due. Stops the replica if a response
    /// says that this member was removed.
    pub(super) async fn poll_if_due(&mut self, parts: &Parts) {
        let me = &parts.me;
        let replica = &parts.replica;
        let membership = replica.membership();
        // After an absence, the addresses that this node knows may be stale, including its own.
        let needs_discovery =
            membership.moved.contains(&me.node_id) || !replica.is_in_touch() || parts.is_leader();
        let interval = if needs_discovery {
            POLL_ALL_INTERVAL
        } else {
            POLL_ONE_INTERVAL
        };
        if self.last.is_some_and(|last| last.elapsed() < interval) {
            return;
        }
        self.last = Some(Instant::now());
        let members = membership
            .members
            .into_iter()
            .filter(|member| member.id != me.node_id);
        let mut others: BTreeSet<String> = members.map(|member| member.peer.peer_addr).collect();
        if others.is_empty() || needs_discovery {
            // This node may have been removed before it learned of any member.
            others.extend(parts.directory.seeds(me.shard));
            others.append(&mut self.learned_addrs);
            others.remove(&me.place.peer_addr);
        }
        self.turn += 1;
        let all = others.len();
        let one = self.turn % others.len().max(1);
        let to_ask = others
            .into_iter()
            .skip(if needs_discovery { 0 } else { one });
        let to_ask = to_ask.take(if needs_discovery { all } else { 1 });
        let asked = to_ask.map(|addr| async move {
            let response = peers::ask(&parts.transport, me, &addr).await;
            Some((addr, response.ok()?))
        });
        for (addr, response) in join_all(asked).await.into_iter().flatten() {
            if response.removed {
                if let Err(why) = self.accept_removal(parts, &addr, &response).await {
                    tracing::warn!("{addr} reports this member's removal, will ask again: {why}");
                    continue;
                }
                return replica.end_as_removed();
            }
            self.confirmed_by.insert(response.node_id);
            replica.claim(response.node_id, &response.incarnation, response.place);
            if needs_discovery {
                self.learned_addrs.extend(response.members);
            }
        }
    }

    /// Handles a report that this member was removed. If the member was demoted or left out of a
    /// forced recovery, marks the replica's directory accordingly. An error means that the report
    /// cannot be trusted yet.
    async fn accept_removal(
        &self,
        parts: &Parts,
        addr: &str,
        response: &NodeStatus,
    ) -> Result<(), String> {
        let me = &parts.me;
        let is_demoted = parts.is_demoted(addr).await?;
        self.mark_if_left_out(parts, addr, response).await?;
        if is_demoted {
            tracing::warn!("shard 0 no longer needs this member, so it restarts as a data node");
            let seeds = seeds_of(addr, response);
            return left_out::mark_demoted(&parts.path, &seeds).map_err(|e| e.to_string());
        }
        if me.shard == FIRST {
            tracing::error!(
                "{addr} reports that this node, {} (id {}), was removed",
                me.name,
                me.node_id
            );
        }
        Ok(())
    }

    /// Marks the replica's directory as left out if a forced recovery may have separated this
    /// replica from the member at `addr`. An error means that the member's report of the removal
    /// cannot be trusted yet.
    async fn mark_if_left_out(
        &self,
        parts: &Parts,
        addr: &str,
        response: &NodeStatus,
    ) -> Result<(), String> {
        let me = &parts.me;
        let own = parts.replica.status().map_err(|e| e.to_string())?;
        let all = fetch_status(
            &parts.transport,
            me,
            (response.node_id, addr),
            peers::HELLO_TIMEOUT,
        )
        .await?;
        let other = all
            .iter()
            .find(|it| it.shard == me.shard)
            .ok_or("it no longer has the replica")?;
        // The other member may have missed this replica's forced recovery. In that case, trust the
        // member's report of a removal only while this replica is still the sole voter.
        let is_former =
            other.data_loss_epoch < own.data_loss_epoch && (own.voters > 1 || !own.voter);
        let is_stale = match parts.directory.last_recovery(me.shard) {
            0 => is_former,
            recorded => other.numbers_from < recorded,
        };
        if is_stale {
            return Err("it lacks the shard's last recovery".into());
        }
        if other.numbers_from > own.numbers_from
            && parts.directory.is_unrecorded(me.shard, other.numbers_from)
        {
            return Err("its recovery is not recorded yet".into());
        }
        if other.data_loss_epoch <= own.data_loss_epoch {
            // This replica holds data that the other member lacks in two cases: the other member
            // missed this replica's forced recovery, or each had a separate recovery.
            let members = parts.replica.membership().members;
            let is_fellow = members
                .iter()
                .any(|member| member.peer.incarnation[..] == response.incarnation[..]);
            // Also check whether this replica is the only member. After a restart,
            // `data_loss_epoch` may not reflect its recovery yet.
            let is_alone = members.iter().map(|member| member.id).eq([me.node_id]);
            if own.data_loss_epoch == 0 && !is_alone
                || own.data_loss_epoch == other.data_loss_epoch && is_fellow
            {
                return Ok(());
            }
            return left_out::mark(&parts.path, &[]).map_err(|e| e.to_string());
        }
        // A learner that never caught up has not applied even old forced recoveries. So a missing
        // recovery does not prove that it was left out: an operator may have removed it.
        let has_caught_up = own.applied >= me.joined_at;
        let has_survived =
            has_caught_up && (self.was_in_touch || self.confirmed_by.contains(&response.node_id));
        let has_data_shards = || {
            shard_dirs::list(&parts.path)
                .map(|ids| !ids.is_empty())
                .map_err(|e| e.to_string())
        };
        let mut seeds = Vec::new();
        if me.shard == FIRST && (has_survived || has_data_shards()?) {
            seeds = seeds_of(addr, response);
        }
        left_out::mark(&parts.path, &seeds).map_err(|e| e.to_string())
    }
}

/// The peer addresses of the member at `addr` and of the members that it knows.
fn seeds_of(addr: &str, response: &NodeStatus) -> Vec<String> {
    let others = response.members.iter().map(String::as_str);
    let others = others.filter(|it| !it.is_empty() && *it != addr);
    [addr].into_iter().chain(others).map(Into::into).collect()
}
