//! Fatal conditions that stop a replica, and the channel that reports them.

use std::sync::Arc;

use tokio::sync::watch;

/// Why a replica has stopped, or has to.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum Fatal {
    /// What its disk has kept is not what was written.
    #[error(transparent)]
    Damaged(quorate_storage::Error),
    /// It met a failed disk, or a fault of the program.
    #[error("{0}")]
    Failed(String),
    /// The node is no member any more.
    #[error("{name} (id {id}) was removed from the cluster")]
    Removed {
        /// Its name.
        name: String,
        /// The id that it had, which nobody gets again.
        id: u64,
    },
    /// Most of the others are lost, and it goes on without them: it has to be started anew for that.
    #[error("{name} is restarting as the only member, as requested by recovery")]
    Recovers {
        /// Its name.
        name: String,
    },
    /// It leads with an entry that a peer cannot take: nothing behind it could be committed, and no other
    /// node can lead with it.
    #[error(
        "entry {index} needs {bytes} bytes, but {peer} accepts messages of at most {limit} bytes. The entry \
         was not confirmed to any client; the other nodes continue without it"
    )]
    TooLarge {
        /// Index of the entry.
        index: u64,
        /// Length of the message, in bytes.
        bytes: usize,
        /// The longest message, in bytes.
        limit: usize,
        /// Who cannot take it.
        peer: String,
    },
    /// It met what its program cannot read. The others may have gone on after it.
    #[error("{what} cannot be read: {why}: upgrade this node")]
    Unreadable {
        /// Which entry, snapshot or member it was.
        what: String,
        /// What is not known of it, and what would be.
        why: String,
    },
    /// Its rows are not those of the others, though it applied the same entries.
    #[error(
        "this node's state has diverged from the other nodes: at index {index} its digest is {mine}, theirs \
         is {theirs}"
    )]
    Differs {
        /// Where they were compared.
        index: u64,
        /// This replica's digest, in hexadecimal.
        mine: String,
        /// What the others have.
        theirs: String,
    },
}

/// Where it is said that a replica must end. The first reason counts. Clones share it.
#[derive(Clone, Debug)]
pub struct End(Arc<watch::Sender<Option<Fatal>>>);

impl Default for End {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl End {
    /// The replica must end, unless it must already.
    pub fn because(&self, why: Fatal) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                // The node says what these mean: for a data shard they are routine.
                if !matches!(why, Fatal::Removed { .. } | Fatal::Recovers { .. }) {
                    tracing::error!("{why}");
                }
                *first = Some(why);
            }
            is_first
        });
    }

    /// Why it must, if it must.
    pub fn why(&self) -> Option<Fatal> {
        self.0.borrow().clone()
    }

    /// Returns why, once it must.
    pub async fn reached(&self) -> Fatal {
        let mut ending = self.0.subscribe();
        loop {
            let why = ending.borrow_and_update().clone();
            if let Some(why) = why {
                return why;
            }
            // The sender lives as long as this.
            let _ = ending.changed().await;
        }
    }
}
