//! Distinguishes an unresponsive shard that is down from one that is only changing its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::shards::ShardId;

/// How long probes skip a shard that is down. Otherwise its outage would slow every change to a
/// fan-in or event.
const SKIPPED_FOR: Duration = Duration::from_secs(2);
/// After this long, a silent shard counts as down even if a majority of its nodes is up.
const TRANSIENT_MAX: Duration = Duration::from_secs(10);

/// Why a shard has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// The shard should answer again soon.
    Transient,
    Down,
}

/// A run of consecutive probes that a shard has not answered.
struct Failures {
    first: Instant,
    last: Instant,
    silence: Silence,
}

#[derive(Default)]
pub(crate) struct SilentShards(Mutex<BTreeMap<ShardId, Failures>>);

impl SilentShards {
    /// Whether the shard was down at its last probe.
    pub(crate) fn is_down(&self, shard: ShardId) -> bool {
        self.0
            .lock()
            .get(&shard)
            .is_some_and(|it| it.silence == Silence::Down)
    }

    pub(crate) fn is_skipped(&self, shard: ShardId) -> bool {
        self.0
            .lock()
            .get(&shard)
            .is_some_and(|it| it.silence == Silence::Down && it.last.elapsed() < SKIPPED_FOR)
    }

    pub(crate) fn record_answer(&self, shard: ShardId) {
        self.0.lock().remove(&shard);
    }

    pub(crate) fn record_failure(&self, shard: ShardId, has_majority: bool) -> Silence {
        let last = Instant::now();
        let mut all = self.0.lock();
        let first = all
            .get(&shard)
            .filter(|it| last - it.last < TRANSIENT_MAX)
            .map_or(last, |it| it.first);
        let silence = if has_majority && last - first < TRANSIENT_MAX {
            Silence::Transient
        } else {
            Silence::Down
        };
        all.insert(
            shard,
            Failures {
                first,
                last,
                silence,
            },
        );
        silence
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shard_is_skipped_at_once_without_a_majority_and_otherwise_only_after_a_while() {
        let shards = SilentShards::default();
        assert_eq!(shards.record_failure(1, false), Silence::Down);
        for expected in [Silence::Transient, Silence::Transient, Silence::Down] {
            assert_eq!(shards.record_failure(2, true), expected);
            assert_eq!(shards.is_skipped(2), expected == Silence::Down);
            tokio::time::advance(TRANSIENT_MAX / 2).await;
        }
        shards.record_answer(2);
        assert_eq!(shards.record_failure(2, true), Silence::Transient);
    }
}
