//! Detects a producer that has announced offsets for its transaction and does not send them.
//!
//! librdkafka 2.16 can wait for a group coordinator that it has already discarded, for example
//! after a restart of the cluster (its issues 5511 and 5456). It looks for the current coordinator
//! only when one of its connections changes state. The gateway therefore closes the connection that
//! announced the offsets.

use tokio::time::{Instant, sleep_until};

use crate::caller::Caller;
use crate::limits::ANNOUNCED_OFFSETS_WAIT;
use crate::state::transactions::Announcement;

pub(super) fn announce(caller: &Caller, id: &str) {
    let key = (caller.login.namespace.clone(), id.to_owned());
    let deadline = Instant::now() + ANNOUNCED_OFFSETS_WAIT;
    *caller.announcement.lock() = Some(caller.gateway.announced.add(key, deadline));
}

/// Cancels the deadline for a transaction's announced offsets. Call it when the offsets arrive, or
/// when the transaction ends without them.
pub(super) fn cancel(caller: &Caller, id: &str) {
    let key = (caller.login.namespace.clone(), id.to_owned());
    caller.gateway.announced.cancel(&key);
}

/// Returns `Some` if a transaction's announced offsets do not arrive by their deadline. Cancel
/// safe.
pub(crate) async fn wait_until_overdue(announcement: &mut Option<Announcement>) -> Option<()> {
    sleep_until(announcement.as_ref()?.deadline).await;
    announcement.take()?.remove().then_some(())
}
