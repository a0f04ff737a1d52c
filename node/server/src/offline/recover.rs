//! Disaster recovery: makes a stopped node the only member of its cluster.

use quorate_machine::command::{Act, RecordAudit};
use quorate_machine::read::NUMBERS_PER_MS;
use quorate_raft::{Survivor, go_on_alone, known_as};
use quorate_service::shards::{FIRST, ShardId};
use quorate_storage::{DataDir, shard_dirs};

use super::restore::peer_of;
use super::stopped::Stopped;
use crate::components::Components;
use crate::config::Config;
use crate::start_error::StartError;

/// Makes the node the only member from its next start; see
/// [`Service::recover`](quorate_service::Service::recover). Data that only the other members had is
/// lost.
///
/// # Errors
/// The data directory does not belong to a member, or the disk failed. Either nothing has changed,
/// or the recovery can be repeated.
pub async fn recover(config: &Config, parts: &Components) -> Result<(), StartError> {
    recover_shard(config, parts, FIRST).await
}

/// Like [`recover`], for the node's replica of any shard.
///
/// # Errors
/// As [`recover`].
pub async fn recover_shard(
    config: &Config,
    parts: &Components,
    shard: ShardId,
) -> Result<(), StartError> {
    recover_shard_above_floor(config, parts, shard, 0).await
}

/// Like [`recover_shard`], but new message positions and lease tokens start above `floor`. To
/// supersede an earlier recovery, pass the first position of that recovery as `floor`.
pub(crate) async fn recover_shard_above_floor(
    config: &Config,
    parts: &Components,
    shard: ShardId,
    floor: u64,
) -> Result<(), StartError> {
    let dir = DataDir::open(&shard_dirs::path(&config.data_dir, shard))?;
    let node = Stopped::open_shard(&dir, shard, config, parts).await?;
    let done = make_sole_member(
        &node,
        parts,
        parts.clock.now_ms().max(floor / NUMBERS_PER_MS + 1),
    )
    .await;
    node.close().await;
    done
}

async fn make_sole_member(
    node: &Stopped,
    parts: &Components,
    wall_ms: u64,
) -> Result<(), StartError> {
    node.catch_up()?;
    let id = node.identity.node_id;
    // The state of a new member may not list this node yet, because the membership entry may still
    // be unapplied.
    let peer = known_as(&node.state, id).unwrap_or_else(|_| peer_of(node, parts));
    let note = RecordAudit {
        act: Act::RecoverCluster.into(),
        subject: peer.name.clone(),
        done: true,
    };
    Ok(go_on_alone(
        &node.log,
        &node.state,
        Survivor {
            id,
            peer,
            note,
            wall_ms,
            then: Vec::new(),
        },
    )
    .await?)
}
