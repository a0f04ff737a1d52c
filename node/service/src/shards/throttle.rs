//! Slows the writers of namespaces that a split is copying, if they would outrun the copy.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_terms::partitions::stored;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How far writes may get ahead of a split's copying, in bytes of traffic.
const BURST: i64 = 8 << 20;

/// Throttles writes to the namespaces that a split is moving, so that they stay below a fraction of
/// the split's copy rate.
#[derive(Default)]
pub struct Throttle {
    allowance: Mutex<Option<Allowance>>,
    raised: Notify,
}

struct Allowance {
    names: BTreeSet<String>,
    bytes: i64,
}

/// Keeps a [`Throttle`] on until it is dropped.
pub(crate) struct Throttled<'a>(&'a Throttle);

impl Throttle {
    /// The longest delay of one command, so that a stalled split does not stop the writers.
    pub(crate) const WAIT_MAX: Duration = Duration::from_secs(1);
    /// The longest delay of a command that settles leases. It is short, so that the leases do not
    /// expire during the delay.
    pub(crate) const LEASE_WAIT_MAX: Duration = Duration::from_millis(50);

    pub(crate) fn begin(&self, names: BTreeSet<String>) -> Throttled<'_> {
        let bytes = BURST;
        *self.allowance.lock() = Some(Allowance { names, bytes });
        Throttled(self)
    }

    /// Waits while the namespace's writes are ahead of the split's copying, but at most for
    /// `patience`.
    pub(crate) async fn wait(&self, namespace: &str, patience: Duration) {
        if !self.is_ahead(namespace) {
            return;
        }
        let caught_up = async {
            loop {
                let raised = self.raised.notified();
                if !self.is_ahead(namespace) {
                    return;
                }
                raised.await;
            }
        };
        // After a timeout, the command proceeds anyway.
        let _ = Box::pin(timeout(patience, caught_up)).await;
    }

    /// Charges a proposed command to the write allowance, if a split is moving its namespace.
    pub(super) fn charge(&self, namespace: &str, cost: u64) {
        if let Some(left) = &mut *self.allowance.lock()
            && left.names.contains(stored(namespace))
        {
            left.bytes = left.bytes.saturating_sub_unsigned(cost).max(-BURST);
        }
    }

    fn is_ahead(&self, namespace: &str) -> bool {
        let allowance = self.allowance.lock();
        allowance
            .as_ref()
            .is_some_and(|left| left.bytes <= 0 && left.names.contains(stored(namespace)))
    }
}

impl Throttled<'_> {
    /// Raises the write allowance of the moving namespaces by `bytes` of traffic.
    pub(crate) fn allow(&self, bytes: u64) {
        if let Some(left) = &mut *self.0.allowance.lock() {
            left.bytes = left.bytes.saturating_add_unsigned(bytes).min(BURST);
        }
        self.0.raised.notify_waiters();
    }
}

impl Drop for Throttled<'_> {
    fn drop(&mut self) {
        *self.0.allowance.lock() = None;
        self.0.raised.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_moving_namespaces_wait_and_only_for_the_copy() {
        let throttle = Throttle::default();
        let passes = |name| {
            let waited = throttle.wait(name, Throttle::WAIT_MAX).now_or_never();
            waited.map(|()| throttle.charge(name, 1 << 20)).is_some()
        };
        let on = throttle.begin(["shop".to_owned()].into());
        assert_eq!((0..20).filter(|_| passes("shop@0")).count(), 8);
        assert!(passes("mail") && passes("shop@1"));
        on.allow(2 << 20);
        assert_eq!((0..20).filter(|_| passes("shop")).count(), 2);
        let begun = tokio::time::Instant::now();
        throttle.wait("shop", Throttle::WAIT_MAX).await;
        assert_eq!(begun.elapsed(), Throttle::WAIT_MAX);
        drop(on);
        assert!(passes("shop"));
    }
}
