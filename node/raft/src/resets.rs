//! Resets replication streams that prevent log purging.
//!
//! openraft does not purge entries that a stream may still have to send, and a follower with a
//! stalled disk keeps its stream open without acknowledging anything. Failing the stream makes
//! openraft discard the in-flight entries, purge the log and send the follower a snapshot later.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::watch;

/// One signal per follower, which ends the replication streams to that follower.
#[derive(Default)]
pub struct Resets(Mutex<BTreeMap<u64, watch::Sender<()>>>);

impl Resets {
    /// Ends the follower's open replication streams. Returns whether it had any.
    pub fn reset(&self, follower: u64) -> bool {
        self.0
            .lock()
            .get(&follower)
            .is_some_and(|switch| switch.send(()).is_ok())
    }

    /// Resolves the next time that the replication streams to this follower are reset.
    pub fn next_reset(&self, follower: u64) -> impl Future<Output = ()> + Send + use<> {
        let mut switched = self.0.lock().entry(follower).or_default().subscribe();
        async move {
            // The sender is never dropped. If it were, no reset could follow.
            if switched.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn resetting_a_follower_ends_only_its_open_replication_streams() {
        let resets = Resets::default();
        assert!(!resets.reset(2), "there is none");
        let two = resets.next_reset(2);
        let three = resets.next_reset(3);
        assert!(resets.reset(2));
        two.await;
        let again = resets.next_reset(2);
        tokio::select! {
            biased;
            () = again => panic!("a later stream was ended"),
            () = three => panic!("another follower's stream was ended"),
            () = tokio::task::yield_now() => {}
        }
    }
}
