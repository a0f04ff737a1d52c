//! Requests that end with the answers to them.
//!
//! openraft makes the requests of all its streams to a follower out of one state behind a lock, and a stream
//! that waits for new entries holds the lock. tonic keeps a stream of requests for as long as the follower
//! takes them, although nobody reads the answers any more. So a stream whose answers had ended could hold the
//! lock, and the next stream, which had to send the lost entries again, waited for it: until the next entry,
//! which never came when as many were on their way as may be.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;

/// Requests that are there until their [`AbortOnDrop`] is dropped.
pub(super) struct Abortable<S>(Arc<Shared<S>>);

/// Drops the requests with itself, whoever has them.
pub(super) struct AbortOnDrop<S>(Arc<Shared<S>>);

struct Shared<S> {
    requests: Mutex<Option<S>>,
    reader: AtomicWaker,
}

/// Puts requests on a leash.
pub(super) fn abortable<S>(requests: S) -> (Abortable<S>, AbortOnDrop<S>) {
    let shared = Arc::new(Shared { requests: Mutex::new(Some(requests)), reader: AtomicWaker::new() });
    (Abortable(Arc::clone(&shared)), AbortOnDrop(shared))
}

impl<S> AbortOnDrop<S> {
    /// The answers, which hold the leash.
    pub(super) fn held_by<A: Stream + Unpin>(self, mut answers: A) -> impl Stream<Item = A::Item> + Unpin {
        futures::stream::poll_fn(move |cx| {
            let _guard = &self;
            answers.poll_next_unpin(cx)
        })
    }
}

impl<S: Stream + Unpin> Stream for Abortable<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        self.0.reader.register(cx.waker());
        match &mut *self.0.requests.lock() {
            Some(requests) => requests.poll_next_unpin(cx),
            None => Poll::Ready(None),
        }
    }
}

impl<S> Drop for AbortOnDrop<S> {
    fn drop(&mut self) {
        let requests = self.0.requests.lock().take();
        drop(requests); // not under the lock
        self.0.reader.wake();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn what_requests_hold_is_free_when_the_answers_end() {
        let state = Arc::new(tokio::sync::Mutex::new(()));
        let waits = Arc::clone(&state);
        let requests = futures::stream::once(Box::pin(async move {
            let _held = waits.lock().await;
            std::future::pending::<()>().await;
        }));
        let (mut requests, guard) = abortable(requests);
        let answers = guard.held_by(futures::stream::pending::<()>());
        assert!(requests.next().now_or_never().is_none());
        assert!(state.try_lock().is_err(), "the stream waits with it");
        drop(answers);
        assert!(state.try_lock().is_ok(), "and has let go of it, though somebody has the stream");
        assert_eq!(requests.next().now_or_never(), Some(None), "who reads it is told that it is over");
    }
}
