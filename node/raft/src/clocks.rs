//! Tracks the wall clocks of the other nodes. Vote and heartbeat responses carry clock readings, so
//! a leader knows the clocks of a majority as soon as it is elected.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Each peer's last reported wall clock, and when it was received.
#[derive(Default)]
pub(crate) struct Clocks(Mutex<BTreeMap<u64, (u64, Instant)>>);

/// The wall-clock time that a majority of the voters has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgreedTime {
    /// The latest time that a majority has reached, in milliseconds since 1970; 0 if too few clocks
    /// are known.
    pub wall_ms: u64,
    /// The number of voters whose clocks are unknown. If they were known, `wall_ms` might be later.
    pub unheard: usize,
}

impl Clocks {
    pub fn record_peer_time(&self, peer: u64, wall_ms: u64) {
        self.0.lock().insert(peer, (wall_ms, Instant::now()));
    }

    /// The majority's time as seen by node `me`, whose own clock reads `own_ms`.
    pub fn majority_time(&self, me: u64, own_ms: u64, voters: &BTreeSet<u64>) -> AgreedTime {
        let heard = self.0.lock();
        let by_now = |(wall_ms, at): &(u64, Instant)| {
            wall_ms.saturating_add(at.elapsed().as_millis() as u64)
        };
        let of = |id: &u64| {
            if *id == me {
                Some(own_ms)
            } else {
                heard.get(id).map(by_now)
            }
        };
        let mut shown: Vec<u64> = voters.iter().filter_map(of).collect();
        shown.sort_unstable_by(|a, b| b.cmp(a));
        let wall_ms = shown.get(voters.len() / 2).copied().unwrap_or(0);
        AgreedTime {
            wall_ms,
            unheard: voters.len() - shown.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn minority_of_fast_clocks_does_not_set_cluster_time() {
        let clocks = Clocks::default();
        let voters = [1, 2, 3].into();
        let agreed = |own_ms| clocks.majority_time(1, own_ms, &voters);
        clocks.record_peer_time(9, 9000); // a learner
        assert_eq!(
            agreed(9000),
            AgreedTime {
                wall_ms: 0,
                unheard: 2
            }
        );
        clocks.record_peer_time(2, 50);
        tokio::time::advance(std::time::Duration::from_millis(7)).await;
        assert_eq!(
            agreed(9000),
            AgreedTime {
                wall_ms: 57,
                unheard: 1
            }
        );
        clocks.record_peer_time(3, 60);
        assert_eq!(
            [9000, 58, 0].map(|own_ms| agreed(own_ms).wall_ms),
            [60, 58, 57]
        );
        assert_eq!(
            clocks.majority_time(1, 9000, &[1].into()),
            AgreedTime {
                wall_ms: 9000,
                unheard: 0
            }
        );
    }
}
