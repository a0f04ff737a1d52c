//! Requests to the log writer.

use tokio::sync::oneshot;

use super::types::{LogId, Record, Vote};
use crate::error::Error;

/// Called when an append is durable or has failed.
pub(crate) type Done = Box<dyn FnOnce(Result<(), Error>) + Send>;
type Reply = oneshot::Sender<Result<(), Error>>;

/// A request to the log writer.
pub(crate) enum Job {
    Append {
        records: Vec<Record>,
        bytes: u64,
        done: Done,
    },
    Vote {
        vote: Vote,
        done: Reply,
    },
    Truncate {
        last: Option<LogId>,
        done: Reply,
    },
    Purge {
        upto: LogId,
    },
    /// Writes an extra batch without records, so that corruption of the batch before it is not
    /// mistaken for a torn write.
    Seal,
    Close,
}

impl Job {
    pub fn bytes(&self) -> u64 {
        if let Job::Append { bytes, .. } = self {
            *bytes
        } else {
            0
        }
    }

    pub fn finish(self, result: Result<(), Error>) {
        match self {
            Job::Append { done, .. } => done(result),
            // The caller may no longer be waiting.
            Job::Vote { done, .. } | Job::Truncate { done, .. } => drop(done.send(result)),
            Job::Purge { .. } | Job::Seal | Job::Close => {}
        }
    }
}
