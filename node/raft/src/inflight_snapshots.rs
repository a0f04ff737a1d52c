//! Tracks snapshots in flight. The log retains the entries that follow them; otherwise a receiver
//! would need another snapshot right after installing one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the log entries after a snapshot stay retained once the snapshot has arrived. By then
/// openraft has resumed replication to the receiver, and retains those entries itself.
const GRACE: Duration = Duration::from_secs(3);

/// The snapshots that this node is sending.
#[derive(Default)]
pub struct InflightSnapshots(Mutex<Sending>);

#[derive(Default)]
struct Sending {
    /// The number of transfers started so far.
    begun: u64,
    by_number: BTreeMap<u64, InflightSnapshot>,
}

struct InflightSnapshot {
    /// Index of the last entry in the snapshot.
    last: u64,
    /// When to stop retaining the log. Set once the snapshot has arrived.
    forget_at: Option<Instant>,
}

/// A snapshot being sent. If it is dropped without [`mark_delivered`](Transfer::mark_delivered),
/// the log entries retained for the receiver may be purged at once.
pub struct Transfer {
    all: Arc<InflightSnapshots>,
    number: u64,
    has_arrived: bool,
}

impl InflightSnapshots {
    /// Registers the transfer of a snapshot that ends at index `last`.
    pub fn begin(self: &Arc<Self>, last: u64) -> Transfer {
        let mut sending = self.0.lock();
        sending.begun += 1;
        let number = sending.begun;
        sending.by_number.insert(
            number,
            InflightSnapshot {
                last,
                forget_at: None,
            },
        );
        Transfer {
            all: Arc::clone(self),
            number,
            has_arrived: false,
        }
    }

    /// The last log index in the oldest snapshot being sent. The log must keep the entries after
    /// it.
    pub fn oldest(&self) -> Option<u64> {
        let mut sending = self.0.lock();
        let now = Instant::now();
        sending
            .by_number
            .retain(|_, one| one.forget_at.is_none_or(|at| now < at));
        sending.by_number.values().map(|one| one.last).min()
    }
}

impl Transfer {
    pub fn mark_delivered(mut self) {
        self.has_arrived = true;
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut sending = self.all.0.lock();
        if !self.has_arrived {
            sending.by_number.remove(&self.number);
        } else if let Some(one) = sending.by_number.get_mut(&self.number) {
            one.forget_at = Some(Instant::now() + GRACE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn log_entries_following_a_snapshot_are_retained_until_shortly_after_its_transfer() {
        let under_way = Arc::new(InflightSnapshots::default());
        assert_eq!(under_way.oldest(), None);
        let first = under_way.begin(70);
        let second = under_way.begin(90);
        tokio::time::advance(GRACE * 100).await;
        assert_eq!(under_way.oldest(), Some(70), "however long it takes");
        first.mark_delivered();
        assert_eq!(under_way.oldest(), Some(70));
        tokio::time::advance(GRACE).await;
        assert_eq!(under_way.oldest(), Some(90));
        drop(second);
        assert_eq!(under_way.oldest(), None, "it was given up");
    }
}
