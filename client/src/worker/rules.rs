//! Worker policies for undecodable messages, transaction conflicts and timeouts.

use std::time::Duration;

/// Policy for a message whose body cannot be decoded.
///
/// ```no_run
/// # use quorate_client::{Client, Error, OnUndecodable};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let worker = client.queue::<u64>("orders").worker().on_undecodable(OnUndecodable::Retry);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnUndecodable {
    /// Parks (dead-letters) the message with the decoding error as the reason.
    #[default]
    Park,
    /// Retries the message with the decoding error as the reason, so that another worker can try to
    /// decode it.
    Retry,
    /// Acknowledges the message, which discards it. A message that is a workflow step is parked
    /// instead.
    Discard,
}

/// Policy for a transaction conflict, where another client changed something that the handler's
/// transaction requires. Also applies when no leader is available.
///
/// ```no_run
/// # use quorate_client::{Client, Error, OnConflict};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let worker = client.queue::<u64>("orders").worker().on_conflict(OnConflict::Retry);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnConflict {
    /// Reruns the handler after a short random delay so that it reads current data, without
    /// counting an attempt. After 20 consecutive conflicts, the message is postponed for one
    /// second. The same conflict twice in a row means that nothing changed, and counts as a
    /// failure.
    #[default]
    RunAgain,
    /// Retries the message after the backoff, which counts an attempt.
    Retry,
}

/// A worker's policies.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    pub(super) on_undecodable: OnUndecodable,
    pub(super) on_conflict: OnConflict,
    /// How long a handler may take.
    pub(super) timeout: Option<Duration>,
    pub(super) executes_runs: bool,
}
