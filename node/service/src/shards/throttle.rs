//! Slows the writers of namespaces that a split is copying, if they would outrun the copy.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_terms::partitions::stored;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How far the writers may get ahead, in bytes of traffic.
const BURST: i64 = 8 << 20;
/// The longest delay of one command, so that a stalled copy does not stop the writers.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Limits the moving namespaces to a part of the copy's rate.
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
    pub(crate) fn begin(&self, names: BTreeSet<String>) -> Throttled<'_> {
        let bytes = BURST;
        *self.allowance.lock() = Some(Allowance { names, bytes });
        Throttled(self)
    }

    /// Waits until the namespace may propose a command of this cost.
    pub(super) async fn admit(&self, namespace: &str, cost: u64) {
        if self.try_admit(namespace, cost) {
            return;
        }
        let admitted = async {
            loop {
                let raised = self.raised.notified();
                if self.try_admit(namespace, cost) {
                    return;
                }
                raised.await;
            }
        };
        // The command goes on either way.
        let _ = Box::pin(timeout(WAIT_MAX, admitted)).await;
    }

    fn try_admit(&self, namespace: &str, cost: u64) -> bool {
        match &mut *self.allowance.lock() {
            Some(left) if left.names.contains(stored(namespace)) => {
                let is_admitted = left.bytes > 0;
                if is_admitted {
                    left.bytes = left.bytes.saturating_sub_unsigned(cost);
                }
                is_admitted
            }
            _ => true,
        }
    }
}

impl Throttled<'_> {
    /// Lets the writers cause this much more traffic.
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
        let passes = |name| throttle.admit(name, 1 << 20).now_or_never().is_some();
        let on = throttle.begin(["shop".to_owned()].into());
        assert_eq!((0..20).filter(|_| passes("shop@0")).count(), 8);
        assert!(passes("mail") && passes("shop@1"));
        on.allow(2 << 20);
        assert_eq!((0..20).filter(|_| passes("shop")).count(), 2);
        let begun = tokio::time::Instant::now();
        throttle.admit("shop", 1).await;
        assert_eq!(begun.elapsed(), WAIT_MAX);
        drop(on);
        assert!(passes("shop"));
    }
}
