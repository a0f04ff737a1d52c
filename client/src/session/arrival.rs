//! How long a committed transaction waits for its messages to reach other partitions.
//!
//! Messages that one partition relays to another keep their order even without this wait. The wait
//! only stops a later publish, sent through a different partition, from overtaking them.

use quorate_proto::v1;
use quorate_proto::v1::require::Condition;
use quorate_simpoint::{Bug, planted};

use crate::error::{Error, Reason, Refusal};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Does not wait for messages to reach other partitions. Used for a worker's commit, because
    /// nobody reads its result.
    Never,
    /// Waits for the relay unless the target partition is down or full. Used when the application
    /// commits a transaction with a lease, so that its consume loop is not blocked.
    UnlessBlocked,
    /// Waits for the relay until the timeout, and then succeeds anyway. The caller needs the
    /// response to learn which messages were skipped.
    UntilTimeout,
    /// Waits until the timeout, and then fails with [`Error::is_committed`].
    Required,
}

impl Wait {
    pub(super) fn of(request: &v1::TransactRequest) -> Self {
        let holds = |one: &v1::Require| matches!(one.condition, Some(Condition::Held(_)));
        if request.tolerance() != v1::Tolerance::Unspecified {
            Self::UntilTimeout
        } else if planted(Bug::TransitHoldsHandler) {
            Self::Required
        } else if request.arrival() == v1::Arrival::Skip {
            Self::Never
        } else if !request.settle.is_empty() || request.require.iter().any(holds) {
            Self::UnlessBlocked
        } else {
            Self::Required
        }
    }

    /// How long the server should wait for messages to reach other partitions. A first attempt
    /// never waits for a partition that is down or full. Only the retry of a committed transaction
    /// does. That retry is a unary call, outside the commit stream.
    pub(super) fn arrival(self, is_committed: bool) -> v1::Arrival {
        match self {
            Self::Never => v1::Arrival::Skip,
            Self::UntilTimeout | Self::Required if is_committed => v1::Arrival::Unspecified,
            _ => v1::Arrival::UnlessBlocked,
        }
    }
}

/// The error for a committed transaction whose messages were not confirmed to have reached their
/// partitions. `error` is what ended the wait, if anything.
pub(super) fn not_arrived_error(error: Option<Error>) -> Error {
    if let Some(error) = error.filter(Error::is_committed) {
        return error;
    }
    let refusal = Refusal {
        reason: Reason::InTransit,
        message: "the request is committed, but another partition has not taken it yet".into(),
        action: "do not repeat it: it arrives when that partition is available".into(),
        retry: false,
        details: Default::default(),
        unmet: None,
    };
    Error::Refused(refusal).unknown()
}
