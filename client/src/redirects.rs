//! Asks followers to redirect to the leader, or to forward calls to a leader that this client
//! cannot reach.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::{REDIRECT_HEADER, UNREACHABLE_HEADER};
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};

/// How often an unreachable leader is tried again while calls are made.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The leader that could not be reached, if any. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Redirects(Arc<Mutex<Option<Unreachable>>>);

struct Unreachable {
    address: String,
    probe_at: Instant,
}

impl Redirects {
    /// Marks the leader at `address` as unreachable, so that later calls ask followers to forward
    /// them. Returns false if that address was already marked.
    pub(crate) fn set_unreachable(&self, address: &str) -> bool {
        let mut unreachable = self.0.lock();
        let is_new = unreachable
            .as_ref()
            .is_none_or(|known| known.address != address);
        if is_new {
            *unreachable = Some(Unreachable {
                address: address.into(),
                probe_at: Instant::now(),
            });
        }
        is_new
    }

    /// Follows redirects to `address` again.
    pub(crate) fn forget(&self, address: &str) {
        self.0.lock().take_if(|known| known.address == address);
    }

    pub(crate) fn unreachable(&self) -> Option<String> {
        self.0.lock().as_ref().map(|known| known.address.clone())
    }

    /// Whether the caller should try the unreachable leader now. Returns true at most once per
    /// [`PROBE_INTERVAL`].
    pub(crate) fn take_probe(&self) -> bool {
        let mut unreachable = self.0.lock();
        let now = Instant::now();
        let due = unreachable.as_mut().filter(|known| known.probe_at <= now);
        due.map(|known| known.probe_at = now + PROBE_INTERVAL)
            .is_some()
    }

    pub(crate) fn add_headers(&self, headers: &mut MetadataMap) {
        headers.insert(REDIRECT_HEADER, MetadataValue::from_static("true"));
        if let Some(address) = self.unreachable().and_then(|address| address.parse().ok()) {
            headers.insert(UNREACHABLE_HEADER, address);
        }
    }
}
