//! Distinguishes this process's exclusive queues from those left behind by the node's previous
//! process.

use quorate_client::Random;

use crate::declare::{OWNER_LABEL, Vhost};

pub(crate) struct Process {
    node: String,
    id: String,
    /// Serializes the deletion of stale exclusive queues. Otherwise one connection could delete a
    /// new queue that another connection has just declared under the stale queue's name.
    releasing: tokio::sync::Mutex<()>,
}

impl Process {
    pub(crate) fn new(node: String, random: &dyn Random) -> Self {
        Self {
            node,
            id: format!("{:016x}", random.next_u64()),
            releasing: tokio::sync::Mutex::default(),
        }
    }

    /// The value of [`OWNER_LABEL`] for a connection.
    pub(super) fn owner_label(&self, connection: u64) -> String {
        format!("{}/{}/{connection:016x}", self.node, self.id)
    }

    pub(super) fn is_stale(&self, owner: &str) -> bool {
        let mut parts = owner.split('/');
        !self.node.is_empty()
            && parts.next() == Some(&self.node)
            && parts.next().is_some_and(|id| id != self.id)
    }

    /// Deletes an exclusive queue left by this node's previous process. If that fails, the queue
    /// expires.
    pub(crate) async fn delete_stale_queue(&self, vhost: &Vhost, name: &str) {
        let _alone = self.releasing.lock().await;
        let topology = vhost.client.topology();
        let queue = topology.queue(name).await;
        if queue.is_ok_and(|queue| {
            queue
                .options
                .labels
                .get(OWNER_LABEL)
                .is_some_and(|it| self.is_stale(it))
        }) {
            drop(topology.remove_queue(name, false, false).await);
        }
    }
}
