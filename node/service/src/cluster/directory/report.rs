//! Every node reports its replicas to the leader of shard 0, and learns in return whether its
//! catalogue is current. Reports are long polls, so a change arrives immediately.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::{read, split};
use quorate_raft::Fatal;
use quorate_raft::directory::{
    NodeReport, NodeSpace, REPORT_INTERVAL, ReplicaReport, ReportResponse, ShardSize,
};
use quorate_raft::peers::Me;
use quorate_raft::types::{Peer, peer_to_wire};
use quorate_storage::{left_out, shard_dirs};
use tokio::time::{Instant, sleep, timeout};

use super::Directory;
use crate::cluster::planner::{Sizes, View};
use crate::cluster::wanted::Wanted;
use crate::shards::{FIRST, Shard};

/// The pause after a report that reached no leader, and between checks while no report is needed.
const PAUSE: Duration = Duration::from_millis(200);
/// A node counts as up for this long after a report.
const UP_TIMEOUT: Duration = Duration::from_secs(3);
/// A jump of the catalogue revision by at least this much indicates a forced recovery: an ordinary
/// change adds one, while a recovery sets the revision to the time in microseconds.
const RECOVERY_JUMP_MIN: u64 = 1_000_000;

/// A node's last report.
#[derive(Clone)]
pub(in crate::cluster) struct LastReport {
    pub(in crate::cluster) report: NodeReport,
    pub(in crate::cluster) at: Instant,
}

impl LastReport {
    pub(in crate::cluster) fn is_up(&self) -> bool {
        self.at.elapsed() <= UP_TIMEOUT
    }
}

impl Directory {
    /// Keeps sending this node's reports to the leader of shard 0. Returns only when a data node
    /// learns that it was removed; members of shard 0 learn of their removal from the Raft
    /// membership instead. `root` is the node's data directory.
    pub async fn keep_reporting(&self, me: &Me, root: &Path) -> Fatal {
        let mut report_changed = self.0.report_changed.subscribe();
        let mut hint = None;
        let mut turn = 0;
        loop {
            let revision = self.adopt_newest_local_catalogue().revision;
            report_changed.mark_unchanged();
            if revision == 0 && !self.is_data_node() {
                let _ = timeout(PAUSE, report_changed.changed()).await;
                continue;
            }
            if self.led_shard_zero().is_some() {
                self.store_report(self.own_report(me));
                self.0.confirmed.send_replace(Some(Instant::now()));
                let _ = timeout(REPORT_INTERVAL, report_changed.changed()).await;
                continue;
            }
            turn += 1;
            let hinted = hint.take();
            let is_hinted = hinted.is_some();
            let Some(addr) = self
                .local_leader_addr()
                .or(hinted)
                .or_else(|| self.next_seed(turn))
            else {
                sleep(PAUSE).await;
                continue;
            };
            let answer = tokio::select! {
                biased;
                answer = self.0.links.report(&addr, self.own_report(me)) => answer.unwrap_or_default(),
                _ = report_changed.changed() => {
                    hint = Some(addr);
                    continue;
                }
            };
            if answer.removed && self.is_data_node() {
                if answer.revision.saturating_sub(revision) >= RECOVERY_JUMP_MIN {
                    self.mark_left_out(root, addr);
                }
                return Fatal::Removed {
                    name: me.name.clone(),
                    id: me.node_id,
                };
            }
            if answer.revision > 0 && self.update_catalogue(&addr, answer.revision).await {
                let lacking = answer.nodes.iter().filter(|it| it.lacks_kafka);
                *self.0.sizes.lock() = Sizes {
                    lacks_kafka: lacking.map(|it| it.name.clone()).collect(),
                    free_bytes: answer
                        .nodes
                        .into_iter()
                        .map(|it| (it.name, it.free_bytes))
                        .collect(),
                    shard_traffic: answer
                        .shards
                        .iter()
                        .map(|it| (it.shard, it.traffic))
                        .collect(),
                    overload_traffic: answer
                        .shards
                        .iter()
                        .map(|it| (it.shard, it.overload_traffic))
                        .collect(),
                    shard_bytes: answer
                        .shards
                        .into_iter()
                        .map(|it| (it.shard, it.bytes))
                        .collect(),
                };
                self.0.confirmed.send_replace(Some(Instant::now()));
                hint = Some(addr);
                continue;
            }
            hint = Some(answer.leader_addr).filter(|addr| !addr.is_empty());
            if hint.is_none() || is_hinted {
                sleep(PAUSE).await;
            }
        }
    }

    /// Marks this data node's directory as left out, so that the node rejoins and keeps its
    /// replicas. Call it after shard 0 was recovered from a member that did not know this node.
    fn mark_left_out(&self, root: &Path, leader_addr: String) {
        let seeds = [vec![leader_addr], self.seeds(FIRST)].concat();
        let mark = |ids: Vec<u32>| {
            if ids.is_empty() {
                Ok(())
            } else {
                left_out::mark(root, &seeds)
            }
        };
        if let Err(e) = shard_dirs::list(root).and_then(mark) {
            tracing::warn!("failed to prepare for rejoining; restart the node to retry: {e}");
        }
    }

    /// The latest known free disk space and shard sizes, as the leader of shard 0 uses them for
    /// planning.
    pub fn sizes(&self) -> Sizes {
        match View::of_leader(self, &self.catalogue().layout) {
            Some(view) => view.sizes(),
            None => self.0.sizes.lock().clone(),
        }
    }

    /// A data shard's last measured traffic. The value is kept across leader changes, so that
    /// moving a shard never makes it look idle.
    pub(in crate::cluster) fn last_traffic(&self, id: u32) -> u64 {
        let sizes = self.0.sizes.lock();
        sizes.shard_traffic.get(&id).copied().unwrap_or(0)
    }

    /// Records each shard's traffic while a node is overloaded. The responses to node reports copy
    /// these figures to the other nodes, so they survive a change of shard 0's leader.
    pub(in crate::cluster) fn remember_overload(&self, traffic: BTreeMap<u32, u64>) {
        self.0.sizes.lock().overload_traffic = traffic;
    }

    pub(in crate::cluster) fn overload_traffic(&self, id: u32) -> u64 {
        let sizes = self.0.sizes.lock();
        sizes.overload_traffic.get(&id).copied().unwrap_or(0)
    }

    /// Records another node's report. Responds when the catalogue changes, or after
    /// [`REPORT_INTERVAL`].
    pub async fn hear(&self, report: NodeReport) -> ReportResponse {
        let redirect = || ReportResponse {
            leader_addr: self.local_leader_addr().unwrap_or_default(),
            ..Default::default()
        };
        if self.is_data_node() {
            // A data node does not collect reports, but it still tells the sender where shard 0 is.
            // The sender may have no other way to find out, if all its seeds are now data nodes.
            let host = self.find_host(FIRST).await;
            return ReportResponse {
                leader_addr: host.map(|it| it.peer_addr).unwrap_or_default(),
                ..Default::default()
            };
        }
        let Some(first) = self.led_shard_zero() else {
            return redirect();
        };
        let node = report.node.clone().unwrap_or_default();
        let revision = report.revision;
        let catalogue = self.catalogue_with(&first);
        if catalogue
            .layout
            .node(&node.name)
            .is_none_or(|known| known.id != node.id)
        {
            // Only a linearizable read can prove that a node was removed.
            let is_removed = |state: &quorate_storage::state::StateReader<'_>| {
                read::catalogue_progress(state).is_ok_and(|it| it.begun > 0 && !it.is_recovering)
                    && read::layout(state)
                        .is_ok_and(|it| it.nodes.iter().all(|known| known.id != node.id))
            };
            let removed = first
                .read(is_removed)
                .await
                .is_ok_and(|(is_removed, _)| is_removed);
            if removed {
                let revision = self.catalogue_with(&first).revision;
                return ReportResponse {
                    removed,
                    revision,
                    ..Default::default()
                };
            }
        }
        if self.store_report(report) {
            let mut known = self.subscribe();
            drop(
                timeout(
                    REPORT_INTERVAL,
                    known.wait_for(|known| known.revision > revision),
                )
                .await,
            );
        }
        match self.led_shard_zero() {
            Some(first) => {
                let Sizes {
                    free_bytes,
                    lacks_kafka,
                    shard_bytes,
                    shard_traffic,
                    overload_traffic,
                } = self.sizes();
                ReportResponse {
                    revision: self.catalogue_with(&first).revision,
                    nodes: free_bytes
                        .into_iter()
                        .map(|(name, free_bytes)| NodeSpace {
                            lacks_kafka: lacks_kafka.contains(&name),
                            name,
                            free_bytes,
                        })
                        .collect(),
                    shards: shard_bytes
                        .into_iter()
                        .map(|(shard, bytes)| ShardSize {
                            shard,
                            bytes,
                            traffic: shard_traffic.get(&shard).copied().unwrap_or(0),
                            overload_traffic: overload_traffic.get(&shard).copied().unwrap_or(0),
                        })
                        .collect(),
                    ..Default::default()
                }
            }
            None => redirect(),
        }
    }

    /// Waits briefly for the leader of shard 0 to confirm that the catalogue is current, unless it
    /// did so recently.
    pub async fn await_current(&self) {
        let limit = REPORT_INTERVAL * 3 / 2;
        // Do not wait if shard 0 has been unreachable for long. Authentication calls this before it
        // rejects credentials, so waiting would only delay every rejection.
        if !self.is_confirmed_within(limit) && self.age() < 2 * UP_TIMEOUT {
            let _ = timeout(limit, self.0.confirmed.subscribe().changed()).await;
        }
    }

    /// The local replica of shard 0, if it leads and is in contact with a majority.
    pub(in crate::cluster) fn led_shard_zero(&self) -> Option<Shard> {
        self.replica(FIRST)
            .filter(|first| first.leads() && first.replica.is_in_touch())
    }

    /// The last report of each node, on the leader of shard 0.
    pub(in crate::cluster) fn reports(
        &self,
    ) -> tokio::sync::watch::Receiver<BTreeMap<String, LastReport>> {
        self.0.reports.subscribe()
    }

    /// Fetches the catalogue from `addr`, unless this node already has `revision`. Returns whether
    /// it has that revision now.
    pub(in crate::cluster) async fn update_catalogue(&self, addr: &str, revision: u64) -> bool {
        if self.adopt_newest_local_catalogue().revision >= revision {
            return true;
        }
        match self.fetch_catalogue(addr).await {
            Ok(catalogue) => self.adopt(catalogue),
            Err(why) => tracing::debug!("failed to fetch the catalogue from {addr}: {why}"),
        }
        self.catalogue().revision >= revision
    }

    /// The catalogue of the node at `addr`.
    pub(in crate::cluster) async fn fetch_catalogue(
        &self,
        addr: &str,
    ) -> Result<Catalogue, String> {
        let bytes = self.0.links.fetch(addr, self.cluster_id()).await?;
        Catalogue::decode(bytes).map_err(|e| e.to_string())
    }

    /// Stores a report, and returns whether its node already counted as up.
    fn store_report(&self, report: NodeReport) -> bool {
        let name = report
            .node
            .as_ref()
            .map(|node| node.name.clone())
            .unwrap_or_default();
        let measured = report
            .replicas
            .iter()
            .filter_map(|it| Some((it.shard, it.traffic?)));
        self.0.sizes.lock().shard_traffic.extend(measured);
        let catalogue = self.catalogue();
        let mut was_up = false;
        self.0.reports.send_modify(|all| {
            all.retain(|name, last| last.is_up() || catalogue.layout.node(name).is_some());
            was_up = all
                .insert(
                    name,
                    LastReport {
                        report,
                        at: Instant::now(),
                    },
                )
                .is_some_and(|last| last.is_up());
        });
        was_up
    }

    fn own_report(&self, me: &Me) -> NodeReport {
        let replicas = self.replicas();
        let peer = Peer {
            name: me.name.clone(),
            incarnation: me.incarnation,
            peer_addr: me.place.peer_addr.clone(),
            client_addr: me.place.client_addr.clone(),
            versions: me.versions,
        };
        let data_shards = replicas
            .iter()
            .filter(|shard| shard.id() != FIRST && !self.is_foreign(shard));
        NodeReport {
            cluster_id: self.cluster_id(),
            node: Some(peer_to_wire(me.node_id, &peer)),
            zone: self.settings().zone.clone(),
            revision: self.catalogue().revision,
            free_bytes: (self.0.setup.free_bytes)(),
            can_lead: self.is_caught_up()
                && !self.peer_api().is_drained()
                && replicas.iter().all(|shard| shard.replica.may_lead()),
            replicas: data_shards.map(replica_report).collect(),
            is_member: !self.is_data_node(),
            serves_kafka: Some(self.0.setup.serves_kafka),
        }
    }

    /// The peer address of shard 0's leader, if the local replica knows the leader and it is
    /// another node.
    fn local_leader_addr(&self) -> Option<String> {
        self.replica(FIRST)?
            .other_leader()
            .map(|leader| leader.peer.peer_addr)
    }

    /// The member of shard 0 that a data node or a new member tries next, in rotation.
    fn next_seed(&self, turn: usize) -> Option<String> {
        let all = self.seeds(FIRST);
        all.get(turn % all.len().max(1))
            .cloned()
            .filter(|_| self.is_data_node() || !self.is_caught_up())
    }
}

pub(super) fn replica_report(shard: &Shard) -> ReplicaReport {
    let mut leadership = shard.leadership.borrow().clone();
    // Report a leader without a majority as a follower. Such a leader could not commit a replica
    // move, so the planner must not start one.
    leadership.mine &= shard.replica.is_in_touch();
    let revision = read::catalogue_progress(&shard.state().read()).map_or(0, |copy| copy.complete);
    let numbers_from = read::numbers_from(&shard.state().read()).unwrap_or(0);
    let outcome = split::outcome(&shard.state().read()).unwrap_or_default();
    let settled_at = || {
        let membership = shard.replica.membership();
        Wanted::of(&shard.replica, &membership)
            .filter(|wanted| wanted.is_met(&membership))
            .map(|it| it.revision)
    };
    ReplicaReport {
        shard: shard.id(),
        cluster_id: Bytes::copy_from_slice(&shard.replica.me().cluster_id),
        revision,
        numbers_from,
        leads_in: if leadership.mine { leadership.term } else { 0 },
        settled_at: leadership.mine.then(settled_at).flatten().unwrap_or(0),
        bytes: shard.disk_bytes(),
        traffic: shard.total_traffic(),
        split_outcome: outcome.encode_to_vec().into(),
    }
}
