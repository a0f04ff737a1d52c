//! Changes the layout on the leader of shard 0, and keeps its node records up to date.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_machine::command::{Layout, NodeEntry, Op, PutLayout};
use quorate_machine::read;
use quorate_machine::reply::Reply;
use quorate_machine::versions::{JOINS, OUTBOXES};
use quorate_raft::types::{Peer, peer_from_wire};
use tokio::time::timeout;

use super::sync::copy_into;
use super::{CatalogueError, Directory};
use crate::shards::{FIRST, Shard};

/// How many shard ids to skip after a data loss in shard 0. The lost Raft entries may have assigned
/// those ids.
const SHARD_IDS_LOST_MAX: u32 = 1000;
const COLLECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Directory {
    /// Applies `change` to the current layout, and commits the result if it differs.
    pub(in crate::cluster) async fn edit_layout<T>(
        &self,
        change: impl FnOnce(&mut Layout) -> Result<T, CatalogueError>,
    ) -> Result<T, CatalogueError> {
        let first = self.shard_zero().await?;
        let _editing = self.0.editing.lock().await;
        let ((progress, before), _) = first
            .read(|state| (read::catalogue_progress(state), read::layout(state)))
            .await?;
        if progress?.is_recovering {
            return Err(CatalogueError::Busy(
                "shard 0 is recovering the catalogue".into(),
            ));
        }
        if first.replica.written_version() < OUTBOXES {
            return Err(CatalogueError::NeedsUpgrade);
        }
        let before = before?;
        let mut layout = self.with_current_nodes(&first, before.clone());
        let result = change(&mut layout)?;
        if layout != before {
            propose(&first, Op::PutLayout(PutLayout { layout })).await?;
        }
        self.catalogue_with(&first);
        Ok(result)
    }

    /// Fetches the catalogue from every known node, and keeps the newest. The nodes' reports are
    /// not enough, because a member that a forced recovery left out does not report until it has
    /// rejoined.
    pub(in crate::cluster) async fn collect_catalogues(&self) {
        let catalogue = self.catalogue();
        let ask = |node: &NodeEntry| {
            let addr = node.peer_addr.clone();
            timeout(COLLECT_TIMEOUT, async move {
                self.update_catalogue(&addr, u64::MAX).await
            })
        };
        join_all(catalogue.layout.nodes.iter().map(ask)).await;
    }

    /// Ends the recovery of shard 0, after taking over the newest catalogue that a node has
    /// reported.
    pub(in crate::cluster) async fn finish_recovery(
        &self,
        first: &Shard,
    ) -> Result<(), CatalogueError> {
        let _editing = self.0.editing.lock().await;
        let reports = self.reports().borrow().clone();
        let newest = reports
            .into_values()
            .filter(|one| one.is_up())
            .max_by_key(|one| one.report.revision);
        if let Some(report) = newest.map(|one| one.report)
            && !self
                .update_catalogue(&report.node.unwrap_or_default().peer_addr, report.revision)
                .await
        {
            return Err(CatalogueError::Busy(
                "the newest catalogue could not be fetched".into(),
            ));
        }
        let catalogue = self.adopt_newest_local_catalogue();
        let progress = first
            .read(|state| read::catalogue_progress(state))
            .await?
            .0?;
        if !progress.is_recovering {
            return Ok(());
        }
        if catalogue.revision > progress.complete {
            tracing::warn!(
                "shard 0 takes over revision {} of the catalogue from a copy",
                catalogue.revision
            );
            copy_into(first, &catalogue).await?;
            let kept = read::catalogue(&first.state().read())?;
            for hidden in catalogue
                .placements
                .iter()
                .filter(|it| kept.shard_of(&it.name) == first.id())
            {
                tracing::error!(
                    "namespace {:?} is back in shard 0. Its newer messages stay in shard {:?}, from which \
                     `quorate inspect --shard` can extract them",
                    hidden.name,
                    hidden.shards
                );
            }
        }
        let stored = read::layout(&first.state().read())?;
        let mut layout = self.with_current_nodes(first, stored);
        layout.last_shard = layout.last_shard.saturating_add(SHARD_IDS_LOST_MAX);
        propose(first, Op::PutLayout(PutLayout { layout }))
            .await
            .map(drop)
    }

    /// Updates `layout` with the current members of shard 0 and the nodes' latest reports.
    pub(in crate::cluster) fn with_current_nodes(
        &self,
        first: &Shard,
        mut layout: Layout,
    ) -> Layout {
        layout.cluster_id = self.cluster_id();
        layout.version = first.replica.active_version();
        if layout.version >= JOINS {
            layout.numbers_from =
                read::numbers_from(&first.state().read()).unwrap_or(layout.numbers_from);
        }
        layout.voters = self.settings().voters(layout.voters);
        let membership = first.replica.membership();
        for node in layout.nodes.iter_mut().filter(|node| !node.is_data_node) {
            if node.changes_role && membership.named(&node.name).next().is_none() {
                node.changes_role = false;
                node.is_data_node = true;
            }
        }
        layout
            .nodes
            .retain(|node| node.is_data_node || membership.named(&node.name).next().is_some());
        for member in &membership.members {
            // Of two members with one name, the later one replaces the earlier.
            if membership
                .named(&member.peer.name)
                .all(|other| other.id <= member.id)
            {
                let known = layout.node(&member.peer.name).cloned().unwrap_or_default();
                let is_same = known.id == member.id;
                layout.put_node(NodeEntry {
                    zone: known.zone,
                    is_leaving: known.is_leaving && is_same,
                    changes_role: known.changes_role && is_same && !known.is_data_node,
                    ..entry_of(member.id, &member.peer)
                });
            }
        }
        let reports = self.reports().borrow().clone();
        for node in &mut layout.nodes {
            let Some(report) = reports.get(&node.name).map(|last| &last.report) else {
                continue;
            };
            let Some(member) = report.node.as_ref().filter(|member| member.id == node.id) else {
                continue;
            };
            if let (true, Ok(peer)) = (node.is_data_node, peer_from_wire(member)) {
                *node = NodeEntry {
                    is_data_node: true,
                    is_leaving: node.is_leaving,
                    changes_role: node.changes_role,
                    ..entry_of(node.id, &peer)
                };
            }
            node.zone.clone_from(&report.zone);
        }
        layout
    }

    /// The local replica of shard 0, or an error that redirects the client to a node that has one.
    pub(super) async fn shard_zero(&self) -> Result<Shard, CatalogueError> {
        match self.replica(FIRST) {
            Some(first) => Ok(first),
            None => Err(self.redirect(FIRST).await.into()),
        }
    }
}

/// Builds the layout entry for a member of shard 0.
pub(in crate::cluster) fn entry_of(id: u64, peer: &Peer) -> NodeEntry {
    NodeEntry {
        name: peer.name.clone(),
        id,
        incarnation: Bytes::copy_from_slice(&peer.incarnation),
        peer_addr: peer.peer_addr.clone(),
        client_addr: peer.client_addr.clone(),
        reads_from: peer.versions.reads_from,
        reads_to: peer.versions.reads_to,
        writes: peer.versions.writes,
        ..NodeEntry::default()
    }
}

/// Converts a layout entry to a Raft peer.
pub fn peer_of(node: &NodeEntry) -> Peer {
    let NodeEntry {
        name,
        peer_addr,
        client_addr,
        reads_from,
        reads_to,
        writes,
        ..
    } = node.clone();
    let incarnation = node.incarnation.as_ref().try_into().unwrap_or_default();
    let versions = quorate_machine::Versions {
        reads_from,
        reads_to,
        writes,
    };
    Peer {
        name,
        incarnation,
        peer_addr,
        client_addr,
        versions,
    }
}

/// Proposes an internal command. If the state machine refuses it, the state has changed
/// concurrently, and the error is `Busy`.
pub(super) async fn propose(shard: &Shard, op: Op) -> Result<Reply, CatalogueError> {
    let answer = shard
        .proposer
        .propose(op)
        .await
        .map_err(|e| shard.not_done(e))?;
    answer.map_err(|refusal| CatalogueError::Busy(refusal.to_string()))
}
