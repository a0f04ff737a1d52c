//! Requests to the flush actor.

use bytes::Bytes;
use tokio::sync::oneshot;

use super::applied::Applied;
use super::scrub::Scrub;
use crate::error::Error;
use crate::log::LogId;

/// See the module.
pub(crate) enum Job {
    Flush(Option<oneshot::Sender<Result<Option<LogId>, Error>>>),
    /// Answers whether there is more.
    BringIn {
        upto: u64,
        done: oneshot::Sender<Result<bool, Error>>,
    },
    /// A snapshot begins to arrive.
    Begin {
        number: u64,
        bytes: u64,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// The next chunks of it.
    Rows {
        number: u64,
        group: Vec<Bytes>,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// All of it is there: no other one takes its place from now on.
    Keep {
        number: u64,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// It becomes the state.
    Install {
        number: u64,
        last: Last,
        done: oneshot::Sender<Result<(), Error>>,
    },
    /// Nobody goes on with it.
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

/// What is left to be done when all of a snapshot has arrived.
pub(crate) struct Last {
    /// Chunks that are not in the environment yet.
    pub group: Vec<Bytes>,
    /// How many rows there must be.
    pub rows: u64,
    /// What they stand for.
    pub applied: Applied,
}
