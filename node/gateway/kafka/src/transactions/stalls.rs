//! Detects a producer that has announced offsets for its transaction and does not send them.
//!
//! librdkafka 2.16 can wait for a group coordinator that it has already discarded, for example after a
//! restart of the cluster (its issues 5511 and 5456). It looks for the current one only when one of its
//! connections changes state, so the gateway closes the connection of the announcement.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::caller::Caller;
use crate::gateway::Shared;
use crate::limits::ANNOUNCED_OFFSETS_WAIT;

/// A namespace and a transactional id.
type Key = (String, String);

/// The producers whose offsets have not arrived. They may come on another connection.
#[derive(Default)]
pub(crate) struct Announced(Mutex<BTreeSet<Key>>);

/// An entry of [`Announced`]. Its connection holds it until the next request, which bounds the set.
pub(crate) struct Announcement {
    gateway: Arc<Shared>,
    key: Key,
}

pub(super) fn announce(caller: &Caller, id: &str) {
    let key = (caller.login.namespace.clone(), id.to_owned());
    caller.gateway.announced.0.lock().insert(key.clone());
    *caller.announcement.lock() = Some(Announcement { gateway: Arc::clone(&caller.gateway), key });
}

pub(super) fn arrived(caller: &Caller, id: &str) {
    caller.gateway.announced.0.lock().remove(&(caller.login.namespace.clone(), id.to_owned()));
}

/// Returns `Some` if the offsets do not arrive in time.
pub(crate) async fn overdue(announcement: Option<Announcement>) -> Option<()> {
    let announcement = announcement?;
    sleep(ANNOUNCED_OFFSETS_WAIT).await;
    announcement.gateway.announced.0.lock().contains(&announcement.key).then_some(())
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.gateway.announced.0.lock().remove(&self.key);
    }
}
