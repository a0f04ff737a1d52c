//! Detects a producer that has announced offsets for its transaction and does not send them.
//!
//! librdkafka 2.16 can wait for a group coordinator that it has already discarded, for example
//! after a restart of the cluster (its issues 5511 and 5456). It looks for the current one only
//! when one of its connections changes state, so the gateway closes the connection of the
//! announcement.

use tokio::time::{Instant, sleep_until};

use crate::caller::Caller;
use crate::limits::ANNOUNCED_OFFSETS_WAIT;
use crate::state::transactions::Announcement;

pub(super) fn announce(caller: &Caller, id: &str) {
    let key = (caller.login.namespace.clone(), id.to_owned());
    let deadline = Instant::now() + ANNOUNCED_OFFSETS_WAIT;
    *caller.announcement.lock() = Some(caller.gateway.announced.add(key, deadline));
}

/// Cancels the deadline, because the offsets have arrived or the transaction is ending without
/// them.
pub(super) fn cancel(caller: &Caller, id: &str) {
    let key = (caller.login.namespace.clone(), id.to_owned());
    caller.gateway.announced.cancel(&key);
}

/// Returns `Some` if the offsets do not arrive in time. It is cancel safe.
pub(crate) async fn wait_until_overdue(announcement: &mut Option<Announcement>) -> Option<()> {
    sleep_until(announcement.as_ref()?.deadline).await;
    announcement.take()?.remove().then_some(())
}
