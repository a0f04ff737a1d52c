//! Requests to the flush actor.

use bytes::Bytes;
use tokio::sync::oneshot;

use super::applied::Applied;
use super::scrub::Scrub;
use crate::error::Error;
use crate::log::LogId;

/// A request to the flush actor.
pub(crate) enum Job {
    Flush(Option<oneshot::Sender<Result<Option<LogId>, Error>>>),
    /// Copies message bodies from the log into their rows, and replies whether more remain.
    BringIn {
        upto: u64,
        done: oneshot::Sender<Result<bool, Error>>,
    },
    /// Starts an incoming snapshot.
    Begin {
        number: u64,
        bytes: u64,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// Writes the snapshot's next chunks.
    Rows {
        number: u64,
        group: Vec<Bytes>,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// Marks the snapshot as complete, so that no other can replace it.
    Keep {
        number: u64,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// Replaces the state with the snapshot.
    Install {
        number: u64,
        last: FinalGroup,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// Discards the snapshot.
    GiveUp {
        number: u64,
    },
    Compact(oneshot::Sender<Result<(), Error>>),
    Scrub {
        so_far: Scrub,
        done: oneshot::Sender<Result<Scrub, Error>>,
    },
    Close,
}

/// The final part of a completely received snapshot.
pub(crate) struct FinalGroup {
    /// The last chunks, which are not written to LMDB yet.
    pub group: Vec<Bytes>,
    /// The expected total row count.
    pub rows: u64,
    /// The snapshot's last applied entry and membership.
    pub applied: Applied,
}
