//! Polls other members to detect this node's removal and to exchange changed addresses.
//!
//! The leader stops contacting a removed member, so every non-leader periodically asks one member, in
//! rotation, whether it is still in the cluster.
//!
//! A node that restarts with new addresses is unreachable for the others, and they may have moved too. A node
//! that has no contact with a leader, or whose addresses differ from those in the membership, therefore polls
//! all members repeatedly, and each poll carries its current addresses. If all nodes have moved, they find
//! each other through their seed addresses and the addresses that other members have learned.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft::peers;
use tokio::time::Instant;

use super::parts::Parts;
use crate::shards::FIRST;

/// How often one member is asked.
const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// How often all are told where this one is.
const TELL_INTERVAL: Duration = Duration::from_millis(500);

/// Whom was asked when.
#[derive(Default)]
pub(super) struct Ask {
    last: Option<Instant>,
    turn: usize,
    /// Where others say that members are.
    heard: BTreeSet<String>,
}

impl Ask {
    /// Asks the next member, or all, if it is time, and ends this node if it is told that it is none.
    pub(super) async fn next(&mut self, parts: &Parts) {
        let (me, replica) = (&parts.me, &parts.replica);
        let membership = replica.membership();
        // What a node that was away knows of the addresses may be old, its own included.
        let is_lost = membership.moved.contains(&me.node_id) || !replica.is_in_touch();
        let interval = if is_lost { TELL_INTERVAL } else { ASK_INTERVAL };
        if self.last.is_some_and(|last| last.elapsed() < interval) {
            return;
        }
        self.last = Some(Instant::now());
        let members = membership.members.into_iter().filter(|member| member.id != me.node_id);
        let mut others: BTreeSet<String> = members.map(|member| member.peer.peer_addr).collect();
        if others.is_empty() || is_lost {
            // Perhaps it was removed before it heard of any member.
            others.extend(parts.directory.seeds(me.shard));
            others.append(&mut self.heard);
            others.remove(&me.place.peer_addr);
        }
        self.turn += 1;
        let (all, one) = (others.len(), self.turn % others.len().max(1));
        let to_ask = others.into_iter().skip(if is_lost { 0 } else { one });
        let to_ask = to_ask.take(if is_lost { all } else { 1 });
        let asked = to_ask.map(|addr| async move {
            let account = peers::ask(&parts.transport, me, &addr).await;
            Some((addr, account.ok()?))
        });
        for (addr, account) in join_all(asked).await.into_iter().flatten() {
            if account.removed {
                if me.shard == FIRST {
                    tracing::error!(
                        "{addr} reports that this node, {} (id {}), was removed",
                        me.name,
                        me.node_id
                    );
                }
                return replica.end_as_removed();
            }
            replica.claim(account.node_id, &account.incarnation, account.place);
            if is_lost {
                self.heard.extend(account.members);
            }
        }
    }
}
