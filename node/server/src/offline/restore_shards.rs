//! Restores data shards. Each becomes a new Raft group whose only member is this node, and the
//! planner adds the other replicas.

use bytes::Bytes;
use quorate_machine::command::{Layout, Op, PutLayout, ShardEntry};
use quorate_machine::read;
use quorate_service::shards::{FIRST, ShardId};
use quorate_storage::backup::{Head, Summary};
use quorate_storage::{DataDir, shard_dirs};

use super::restore::{Restored, Sections, finish_restore, init_restore_dir};
use super::stopped::Stopped;
use crate::backups::BackupBytes;
use crate::components::Components;
use crate::config::Config;
use crate::start_error::StartError;

/// Restores one data shard into the directory of a stopped node of the same cluster. The node
/// serves the shard after `quorate shard refound`.
///
/// # Errors
/// - The node is running, or already has a replica of the shard.
/// - The backup is damaged, belongs to another cluster, or lacks the shard.
pub async fn restore_shard(
    config: &Config,
    parts: &Components,
    backup: BackupBytes,
    id: ShardId,
) -> Result<Restored, StartError> {
    let root = DataDir::open_to_read(&config.data_dir)?;
    let identity = root.identity().ok_or(StartError::NoCluster)?;
    let config = &Config {
        name: identity.name,
        ..config.clone()
    };
    let mut sections = Sections::new(backup);
    let path = shard_dirs::path(&config.data_dir, id);
    if id == FIRST || path.exists() && DataDir::open_to_restore(&path)?.identity().is_some() {
        return Err(StartError::Restore(format!(
            "{} already has a replica of shard {id}",
            config.name
        )));
    }
    loop {
        let head = sections.read_head().await?;
        if head.cluster_id != identity.cluster_id {
            return Err(StartError::Restore(
                "the node and the backup are from different clusters".into(),
            ));
        }
        match head.shard {
            FIRST => return Err(StartError::Restore(format!("the backup has no shard {id}"))),
            shard if shard == id => {
                return restore_section(config, parts, &mut sections, &head).await;
            }
            _ => sections.skip().await?,
        }
    }
}

/// Restores a data shard from the backup section whose `head` was just read.
pub(super) async fn restore_section(
    config: &Config,
    parts: &Components,
    sections: &mut Sections,
    head: &Head,
) -> Result<Restored, StartError> {
    let dir = DataDir::open_to_restore(&shard_dirs::path(&config.data_dir, head.shard))?;
    let node = init_restore_dir(&dir, head.shard, parts.random.id(), config, parts).await?;
    let filled = async {
        let section: Summary = sections.install(&node, parts, head).await?;
        finish_restore(
            &node,
            parts,
            section,
            head.last.index,
            head.time_ms,
            Vec::new(),
        )
        .await
    };
    let done = filled.await;
    node.close().await;
    let restored = done?;
    dir.restored()?;
    Ok(restored)
}

/// Builds the command that resets the layout in the restored shard 0. The new layout has only this
/// node and the restored shards.
pub(super) fn new_layout(first: &Stopped, shards: &[Restored]) -> Result<Vec<Op>, StartError> {
    let layout =
        read::layout(&first.state.read()).map_err(|e| StartError::Restore(e.to_string()))?;
    if layout.revision == 0 {
        return Ok(Vec::new());
    }
    let entry = |old: &ShardEntry| {
        let restored = shards.iter().find(|it| it.backup.head.shard == old.id);
        ShardEntry {
            id: old.id,
            cluster_id: restored
                .map(|it| Bytes::copy_from_slice(&it.identity.cluster_id))
                .unwrap_or_default(),
            is_active: restored.is_some(),
            nodes: vec![first.identity.name.clone()],
            // A shard that was still forming when the backup was taken has no section in the
            // backup. That shard starts empty.
            was_lost: restored.is_none(),
            ..ShardEntry::default()
        }
    };
    let layout = Layout {
        cluster_id: Bytes::copy_from_slice(&first.identity.cluster_id),
        nodes: Vec::new(),
        shards: layout
            .shards
            .iter()
            .filter(|old| old.has_served())
            .map(entry)
            .collect(),
        ..layout
    };
    Ok(vec![Op::PutLayout(PutLayout { layout })])
}
