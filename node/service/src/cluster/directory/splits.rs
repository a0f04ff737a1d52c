//! Records the start and the cancellation of a shard split in the layout, and sends rows to the
//! split's new shard.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_machine::command::{Layout, ShardEntry, Split, SplitState};
use quorate_machine::versions::JOINS;
use quorate_raft::directory::{ImportRequest, ImportResponse};

use super::admin::check_target;
use super::{CatalogueError, Directory};
use crate::cluster::planner::{LACKS_KAFKA, View};
use crate::shards::ShardId;

impl Directory {
    /// Sends this node's report to shard 0 at once. Call it when a local replica has ended a shard
    /// split: the moving namespaces wait until the planner has recorded the outcome.
    pub(crate) fn report_split(&self) {
        self.0.report_changed.send_replace(());
    }

    /// Starts a split by adding its new shard to the layout, and returns that shard's id. `split`
    /// must hold the current placements of the namespaces to move.
    pub(crate) async fn begin_split(
        &self,
        mut split: Split,
        nodes: Vec<String>,
    ) -> Result<ShardId, CatalogueError> {
        self.await_first_reports().await?;
        let change = |layout: &mut Layout| {
            if layout.version < JOINS {
                return Err(CatalogueError::NeedsVersion(JOINS));
            }
            if let Some(open) = layout.open_split() {
                let problem = format!(
                    "is still the source of the split into shard {}",
                    open.target
                );
                return Err(CatalogueError::unfit(
                    &format!("shard {}", open.source),
                    problem,
                ));
            }
            let nodes = self.choose_nodes(layout, nodes, split.bytes)?;
            layout.last_shard += 1;
            let id = layout.last_shard;
            layout.shards.push(ShardEntry {
                id,
                nodes,
                ..ShardEntry::default()
            });
            split.target = id;
            for placement in &mut split.placements {
                placement.revision += 1;
                placement.shards = vec![id];
                placement.was_split = true;
            }
            layout.split = Some(split);
            Ok(id)
        };
        self.edit_layout(change).await
    }

    /// Validates `nodes` for a split's new shard. If `nodes` is empty, chooses them first.
    fn choose_nodes(
        &self,
        layout: &Layout,
        mut nodes: Vec<String>,
        bytes: u64,
    ) -> Result<Vec<String>, CatalogueError> {
        let mut view = View::from_reports(self, layout, None);
        if nodes.is_empty() {
            nodes = view.place_split(layout, bytes).unwrap_or_default();
        }
        for node in view.nodes.values_mut() {
            node.free_bytes = node.free_bytes.saturating_sub(bytes + bytes / 2);
        }
        let staying = layout.nodes.iter().filter(|node| !node.is_leaving).count();
        let wanted = view.replicas.min(staying);
        for name in &nodes {
            check_target(layout, &view, name)?;
            if !view.has_space(name, ShardId::MAX) {
                return Err(CatalogueError::unfit(name, "has too little disk space"));
            }
            if view.nodes[name].lacks_kafka {
                return Err(CatalogueError::unfit(name, LACKS_KAFKA));
            }
        }
        if nodes.len() != wanted || BTreeSet::from_iter(&nodes).len() != wanted {
            let problem = format!("needs {wanted} different nodes that are up and have disk space");
            return Err(CatalogueError::unfit("the new shard", problem));
        }
        Ok(nodes)
    }

    /// Marks the split under way as cancelled. Does nothing if there is none.
    pub(crate) async fn cancel_split(&self) -> Result<(), CatalogueError> {
        let change = |layout: &mut Layout| {
            if let Some(split) = layout.split.as_mut().filter(|split| split.is_open()) {
                split.set_state(SplitState::Cancelling);
                split.reason = "an operator has cancelled it".into();
            }
            Ok(())
        };
        self.edit_layout(change).await
    }

    /// Sends an encoded import command to a shard's leader on another node.
    pub(crate) async fn import(
        &self,
        id: ShardId,
        command: Bytes,
    ) -> Result<ImportResponse, String> {
        let leader = self.find_host(id).await.filter(|host| host.leads);
        let leader = leader.ok_or("it has no leader")?;
        let request = ImportRequest {
            cluster_id: self.cluster_id(),
            shard: id,
            command,
        };
        self.0.relay_links.import(&leader.peer_addr, request).await
    }
}
