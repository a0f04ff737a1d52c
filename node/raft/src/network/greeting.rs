//! Caches the leader's last hello handshake with a follower.
//!
//! A new leader probes for the end of each follower's log with consecutive single-request streams, a dozen if
//! the logs differ. One handshake covers them all while they use the same connection, since that implies the
//! same process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// For so long a hello serves further streams. It also says which versions the follower reads, and where it
/// is.
const FRESH_FOR: Duration = Duration::from_millis(200);

/// See the module.
#[derive(Default)]
pub(super) struct Greeting {
    /// How often the channel has begun to connect.
    connects: Arc<AtomicU64>,
    /// On which connection the last hello was answered, and when.
    answered: Option<(u64, Instant)>,
}

impl Greeting {
    /// What the channel calls before it connects.
    pub fn on_connect(&self) -> impl Fn() + Send + Sync + use<> {
        let connects = self.connects.clone();
        move || _ = connects.fetch_add(1, Ordering::SeqCst)
    }

    /// The follower is who it should be.
    pub fn answered(&mut self) {
        self.answered = Some((self.connects.load(Ordering::SeqCst), Instant::now()));
    }

    /// Whether a stream needs no hello of its own.
    pub fn is_fresh(&self) -> bool {
        self.is_of_this_connection()
            && self
                .answered
                .is_some_and(|(_, at)| at.elapsed() < FRESH_FOR)
    }

    /// The channel connects again by itself, also for the call that opens a stream. The answers on such a
    /// stream may be those of another process, and must not count.
    pub fn is_of_this_connection(&self) -> bool {
        self.answered
            .is_some_and(|(on, _)| on == self.connects.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn peer_handshake_becomes_stale_after_a_timeout_or_a_reconnect() {
        let mut greeting = Greeting::default();
        let connect = greeting.on_connect();
        connect();
        assert!(!greeting.is_fresh() && !greeting.is_of_this_connection());
        greeting.answered();
        assert!(greeting.is_fresh());
        tokio::time::sleep(FRESH_FOR).await;
        assert!(!greeting.is_fresh() && greeting.is_of_this_connection());
        greeting.answered();
        connect();
        assert!(!greeting.is_fresh() && !greeting.is_of_this_connection());
    }
}
