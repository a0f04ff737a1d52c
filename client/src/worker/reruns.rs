//! Makes every rerun of a handler count against the rate limits.
//!
//! The worker's own limit is enforced locally. The subscription's limit counts leases. If the
//! subscription has a limit, each rerun therefore releases the message and leases it again. The
//! message's conflict history is kept here meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::rate_limit::RateLimiter;
use crate::calls::Caller;
use crate::consumer::{Delivery, Outcome};
use crate::subscriptions::Subscriptions;

/// How long the worker caches whether the subscription has a rate limit.
const LIMIT_KNOWN_FOR: Duration = Duration::from_secs(5);
const LIMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of released messages whose conflict history is kept. If another worker gets a
/// message, its history stays here until it is evicted.
const RELEASED_MAX: usize = 4096;

/// The conflicts and transient errors that made a handler rerun within one attempt.
#[derive(Default)]
pub(super) struct Conflicts {
    pub(super) count: u32,
    /// The reason for the most recent rerun.
    pub(super) last: String,
}

/// A message's position, partition and attempt.
type Attempt = (u64, Option<u32>, u32);

fn attempt_key<T>(delivery: &Delivery<T>) -> Attempt {
    (delivery.position, delivery.partition(), delivery.attempt)
}

/// Rate limits and conflict history for reruns. Shared by a worker's handlers.
pub(super) struct Reruns {
    pub(super) pace: RateLimiter,
    /// Whether the subscription has a rate limit, and when that cached value expires.
    is_limited: tokio::sync::Mutex<(bool, Instant)>,
    released: Mutex<BTreeMap<Attempt, Conflicts>>,
}

impl Reruns {
    pub(super) fn new(pace: RateLimiter) -> Self {
        Self {
            pace,
            is_limited: (false, Instant::now()).into(),
            released: Mutex::default(),
        }
    }

    /// Whether a handler's rerun needs a new lease, because the subscription has a rate limit.
    pub(super) async fn needs_lease<T>(&self, calls: &Caller, delivery: &Delivery<T>) -> bool {
        // Partitioned queues have no rate limit, and an auto-acknowledged message cannot be
        // released.
        if delivery.partition().is_some_and(|partition| partition > 0)
            || delivery.renewal().is_none()
        {
            return false;
        }
        let mut known = self.is_limited.lock().await;
        if Instant::now() >= known.1 {
            let calls = Caller {
                timeout: LIMIT_TIMEOUT,
                ..calls.clone()
            };
            let subscriptions = Subscriptions::new(calls, delivery.queue().into());
            if let Ok(all) = Box::pin(subscriptions.options()).await {
                known.0 = all
                    .get(delivery.subscription())
                    .is_some_and(|options| options.rate != 0);
            }
            known.1 = Instant::now() + LIMIT_KNOWN_FOR;
        }
        known.0
    }

    /// Releases a message so that its handler reruns under a new lease. Keeps its conflict history
    /// for that rerun.
    pub(super) fn release<T>(&self, delivery: &Delivery<T>, conflicts: Conflicts) {
        let mut released = self.released.lock();
        if released.len() == RELEASED_MAX {
            released.pop_first();
        }
        released.insert(attempt_key(delivery), conflicts);
        delivery.settle_shared(Outcome::release());
    }

    pub(super) fn was_released<T>(&self, delivery: &Delivery<T>) -> bool {
        self.released.lock().contains_key(&attempt_key(delivery))
    }

    /// Takes the conflict history of a message that has just arrived.
    pub(super) fn take_conflicts<T>(&self, delivery: &Delivery<T>) -> Conflicts {
        self.released
            .lock()
            .remove(&attempt_key(delivery))
            .unwrap_or_default()
    }
}
