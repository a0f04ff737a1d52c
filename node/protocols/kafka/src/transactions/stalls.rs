//! Detects a producer that has announced offsets for its transaction and does not send them.
//!
//! librdkafka 2.16 can wait for a group coordinator that it has already discarded, for example
//! after a restart of the cluster (its issues 5511 and 5456). It looks for the current one only
//! when one of its connections changes state, so the gateway closes the connection of the
//! announcement.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::caller::Caller;
use crate::gateway::GatewayState;
use crate::limits::ANNOUNCED_OFFSETS_WAIT;

/// A namespace and a transactional id.
type Key = (String, String);

/// The deadline of each producer whose offsets have not arrived. They may come on another
/// connection.
#[derive(Default)]
pub(crate) struct Announced(Mutex<BTreeMap<Key, Instant>>);

/// An entry of [`Announced`]. Each connection holds only its latest, which bounds the map.
pub(crate) struct Announcement {
    gateway: Arc<GatewayState>,
    key: Key,
    deadline: Instant,
}

pub(super) fn announce(caller: &Caller, id: &str) {
    let gateway = Arc::clone(&caller.gateway);
    let key = (caller.login.namespace.clone(), id.to_owned());
    let deadline = Instant::now() + ANNOUNCED_OFFSETS_WAIT;
    gateway.announced.0.lock().insert(key.clone(), deadline);
    *caller.announcement.lock() = Some(Announcement {
        gateway,
        key,
        deadline,
    });
}

/// Cancels the deadline, because the offsets have arrived or the transaction is ending without
/// them.
pub(super) fn cancel(caller: &Caller, id: &str) {
    caller
        .gateway
        .announced
        .0
        .lock()
        .remove(&(caller.login.namespace.clone(), id.to_owned()));
}

/// Returns `Some` if the offsets do not arrive in time. It is cancel safe.
pub(crate) async fn overdue(announcement: &mut Option<Announcement>) -> Option<()> {
    sleep_until(announcement.as_ref()?.deadline).await;
    announcement.take()?.remove().then_some(())
}

impl Announcement {
    /// Removes the entry. Returns false if it was cancelled or replaced by a later one.
    fn remove(&self) -> bool {
        let mut all = self.gateway.announced.0.lock();
        all.get(&self.key) == Some(&self.deadline) && all.remove(&self.key).is_some()
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.remove();
    }
}
