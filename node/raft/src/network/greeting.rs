//! Caches the leader's last hello handshake with a follower.
//!
//! A new leader searches for the end of each follower's log with probes. Each probe opens a new
//! stream, and logs that differ take about a dozen probes. One handshake is enough for all streams
//! on the same connection, because they reach the same process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// How long new replication streams may skip the hello handshake after a successful one. The time
/// is short, because the handshake is also how the leader learns the follower's current format
/// versions and addresses.
const FRESH_FOR: Duration = Duration::from_millis(200);

/// The last handshake with one follower.
#[derive(Default)]
pub(super) struct Greeting {
    /// The number of connection attempts that the channel has made.
    connects: Arc<AtomicU64>,
    /// The value of `connects` at the last successful handshake, and that handshake's time.
    answered: Option<(u64, Instant)>,
}

impl Greeting {
    /// A callback for the channel to call before each connection attempt.
    pub fn on_connect(&self) -> impl Fn() + Send + Sync + use<> {
        let connects = self.connects.clone();
        move || _ = connects.fetch_add(1, Ordering::SeqCst)
    }

    /// Records a successful handshake.
    pub fn record_handshake(&mut self) {
        self.answered = Some((self.connects.load(Ordering::SeqCst), Instant::now()));
    }

    /// Whether a new stream can skip the handshake.
    pub fn is_fresh(&self) -> bool {
        self.is_for_current_connection()
            && self
                .answered
                .is_some_and(|(_, at)| at.elapsed() < FRESH_FOR)
    }

    /// Whether the channel still uses the connection on which the last handshake was made. A
    /// channel reconnects transparently, even while opening a stream. After a reconnect, responses
    /// may come from another process and must be ignored.
    pub fn is_for_current_connection(&self) -> bool {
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
        assert!(!greeting.is_fresh() && !greeting.is_for_current_connection());
        greeting.record_handshake();
        assert!(greeting.is_fresh());
        tokio::time::sleep(FRESH_FOR).await;
        assert!(!greeting.is_fresh() && greeting.is_for_current_connection());
        greeting.record_handshake();
        connect();
        assert!(!greeting.is_fresh() && !greeting.is_for_current_connection());
    }
}
