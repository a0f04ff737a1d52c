//! Fatal conditions that stop a replica, and the channel that reports them.

use std::sync::Arc;

use tokio::sync::watch;

/// Why a replica has stopped or must stop.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum Fatal {
    /// Stored data is corrupt or missing.
    #[error(transparent)]
    Damaged(quorate_storage::Error),
    /// A disk failure or a bug.
    #[error("{0}")]
    Failed(String),
    /// The node was removed from the cluster.
    #[error("{name} (id {id}) was removed from the cluster")]
    Removed {
        /// The node's name.
        name: String,
        /// The node's former id, which is never reused.
        id: u64,
    },
    /// A majority was lost, and the node must restart to continue as the only member.
    #[error("{name} is restarting as the only member, as requested by recovery")]
    Recovers {
        /// The node's name.
        name: String,
    },
    /// This leader has an entry that is too large for a peer, and that would block every later
    /// commit. No other node has the entry, so a new leader can continue without it.
    #[error(
        "entry {index} needs {bytes} bytes, but {peer} accepts messages of at most {limit} bytes. The entry \
         was not confirmed to any client; the other nodes continue without it"
    )]
    TooLarge {
        /// Index of the entry.
        index: u64,
        /// The message size, in bytes.
        bytes: usize,
        /// The message size limit, in bytes.
        limit: usize,
        /// The peer that cannot receive it.
        peer: String,
    },
    /// The replica encountered data that this build cannot read. The other replicas may already
    /// have applied it.
    #[error("{what} cannot be read: {why}: upgrade this node")]
    Unreadable {
        /// The unreadable entry, snapshot or member.
        what: String,
        /// What is unsupported, and what this build supports.
        why: String,
    },
    /// This replica's state differs from the others' although it applied the same entries.
    #[error(
        "this node's state has diverged from the other nodes: at index {index} its digest is {mine}, theirs \
         is {theirs}"
    )]
    Differs {
        /// The index at which the digests were compared.
        index: u64,
        /// This replica's digest, in hexadecimal.
        mine: String,
        /// The other replicas' digest.
        theirs: String,
    },
}

/// Signals that a replica must stop. The first reason wins. Clones share the signal.
#[derive(Clone, Debug)]
pub struct End(Arc<watch::Sender<Option<Fatal>>>);

impl Default for End {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl End {
    /// Signals the stop, unless it was already signalled.
    pub fn because(&self, why: Fatal) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                // Removal and recovery are not logged as errors here, because they are routine for
                // a data shard. The node logs them itself.
                if !matches!(why, Fatal::Removed { .. } | Fatal::Recovers { .. }) {
                    tracing::error!("{why}");
                }
                *first = Some(why);
            }
            is_first
        });
    }

    /// Why the replica must stop; `None` if no stop was signalled.
    pub fn why(&self) -> Option<Fatal> {
        self.0.borrow().clone()
    }

    /// Waits until the replica must stop, and returns the reason.
    pub async fn reached(&self) -> Fatal {
        let mut ending = self.0.subscribe();
        loop {
            let why = ending.borrow_and_update().clone();
            if let Some(why) = why {
                return why;
            }
            // Cannot fail: `self` owns the sender.
            let _ = ending.changed().await;
        }
    }
}
