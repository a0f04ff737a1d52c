//! Disaster recovery: makes a stopped node the only member of its cluster.

use quorate_machine::command::{Act, RecordAudit};
use quorate_raft::{Survivor, go_on_alone, known_as};
use quorate_storage::DataDir;

use super::stopped::Stopped;
use crate::components::Components;
use crate::config::Config;
use crate::start_error::StartError;

/// Has the node go on without the others when it is started the next time: see
/// [`Service::recover`](crate::service::Service::recover). What only they had is lost.
///
/// # Errors
/// The data directory is not that of a member, or the disk failed. Nothing has changed then, or it can be
/// asked for again.
pub async fn recover(config: &Config, parts: &Components) -> Result<(), StartError> {
    let node = Stopped::open(&DataDir::open(&config.data_dir)?, config, parts).await?;
    let done = go_on(&node, parts.clock.now_ms()).await;
    node.close().await;
    done
}

async fn go_on(node: &Stopped, wall_ms: u64) -> Result<(), StartError> {
    node.catch_up()?;
    let id = node.identity.node_id;
    let peer = known_as(&node.state, id)?;
    let note = RecordAudit { act: Act::RecoverCluster.into(), subject: peer.name.clone(), done: true };
    Ok(go_on_alone(&node.log, &node.state, Survivor { id, peer, note, wall_ms }).await?)
}
