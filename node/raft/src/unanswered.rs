//! Backpressure on a follower: limits the bytes received from the leader and not yet acknowledged.
//!
//! openraft reads up to 64 requests ahead of its responses, regardless of their size. A response is
//! sent once the entries are on disk, so this limit bounds a follower's memory use when its disk is
//! slow or stalled.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_simpoint::{Bug, planted};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Reserves part of a replication stream's byte budget for each incoming request.
#[derive(Clone)]
pub(crate) struct Requests(Arc<ByteBudget>);

/// Releases a replication request's part of the byte budget when the request is answered, oldest
/// first. Once this value is dropped, further requests are rejected.
pub(crate) struct Answers(Arc<ByteBudget>);

struct ByteBudget {
    budget: Arc<Semaphore>,
    bytes_max: u32,
    held: Mutex<VecDeque<OwnedSemaphorePermit>>,
}

/// Creates the budget of a replication stream that may have at most `bytes_max` unacknowledged
/// bytes. A larger request is admitted once no other is in flight.
pub(crate) fn byte_budget(bytes_max: u64) -> (Requests, Answers) {
    let bytes_max = u32::try_from(bytes_max).unwrap_or(u32::MAX).max(1);
    let budget = Arc::new(Semaphore::new(bytes_max as usize));
    let shared = Arc::new(ByteBudget {
        budget,
        bytes_max,
        held: Mutex::default(),
    });
    (Requests(shared.clone()), Answers(shared))
}

impl Requests {
    /// Waits until a request of this size fits in the budget, and reserves its bytes. Returns false
    /// if the stream's [`Answers`] was dropped.
    pub(crate) async fn reserve(&self, bytes: usize) -> bool {
        if planted(Bug::ReadyIgnored) {
            return true;
        }
        let permits = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .clamp(1, self.0.bytes_max);
        let Ok(permit) = self.0.budget.clone().acquire_many_owned(permits).await else {
            return false;
        };
        self.0.held.lock().push_back(permit);
        true
    }
}

impl Answers {
    /// Releases the budget of the oldest unanswered request.
    pub(crate) fn release_oldest(&self) {
        self.0.held.lock().pop_front();
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.0.budget.close();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const MAX: u64 = 8 << 20;
    const HALF: usize = MAX as usize / 2;

    async fn is_blocked(requests: &Requests, bytes: usize) -> bool {
        timeout(Duration::from_secs(9), requests.reserve(bytes))
            .await
            .is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn request_over_the_in_flight_byte_limit_waits_for_earlier_responses() {
        let (requests, answers) = byte_budget(MAX);
        assert!(requests.reserve(HALF).await && requests.reserve(HALF).await);
        assert!(is_blocked(&requests, 1).await);
        answers.release_oldest();
        assert!(
            requests.reserve(HALF - 1).await && requests.reserve(0).await,
            "an empty one counts, too"
        );
        assert!(is_blocked(&requests, 1).await);
    }

    #[tokio::test(start_paused = true)]
    async fn request_larger_than_the_byte_limit_is_admitted_once_no_other_is_in_flight() {
        let (requests, answers) = byte_budget(MAX);
        assert!(requests.reserve(1).await);
        assert!(is_blocked(&requests, 9 * HALF).await);
        answers.release_oldest();
        assert!(requests.reserve(9 * HALF).await);
    }

    #[tokio::test(start_paused = true)]
    async fn request_waiting_for_in_flight_capacity_fails_when_the_response_stream_is_dropped() {
        let (requests, answers) = byte_budget(MAX);
        assert!(requests.reserve(2 * HALF).await);
        let waiting = tokio::spawn(async move { requests.reserve(1).await });
        tokio::task::yield_now().await;
        drop(answers);
        assert!(!waiting.await.expect("no panic"));
    }
}
