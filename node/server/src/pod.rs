//! Decides whether a removed member may rejoin when Kubernetes has kept its volume.
//!
//! A node exits when it learns that it was removed. Kubernetes then restarts the container, but the
//! node must not rejoin, because its pod may be about to be deleted. A newly created pod means that
//! the node is wanted again. To distinguish the two cases, a member records its pod UID in the data
//! directory.

use quorate_storage::{DataDir, Error, left_out};

use crate::config::Config;

/// Clears a removed node's replica of shard 0, if the node now runs in a different Kubernetes pod
/// than when it was a member. Call this after the node has shut down. Returns whether the replica
/// was cleared, in which case the node joins as a new member at its next start.
///
/// # Errors
/// The directory cannot be cleared.
pub fn begin_anew(config: &Config) -> Result<bool, Error> {
    let Some(uid) = &config.pod_uid else {
        return Ok(false);
    };
    let is_same_pod = DataDir::pod(&config.data_dir).as_ref() == Some(uid);
    if is_same_pod || left_out::is_demoted(&config.data_dir) {
        return Ok(false);
    }
    if left_out::is_marked(&config.data_dir) {
        let aside = left_out::set_aside(&config.data_dir)?;
        tracing::warn!(
            "moved the data that the recovery left out to {}",
            aside.display()
        );
    } else {
        DataDir::discard(&config.data_dir)?;
    }
    tracing::info!(
        "this node was removed while running in a previous pod; rejoining as a new member"
    );
    Ok(true)
}

/// Records the UID of the pod in which the node is a member.
pub(crate) fn record_uid(dir: &DataDir, uid: Option<&str>) {
    if let Some(Err(e)) = uid.map(|uid| dir.note_pod(uid)) {
        // Without the recorded UID, the node would rejoin after a removal even in the same pod.
        tracing::warn!("failed to record the pod UID: {e}");
    }
}
