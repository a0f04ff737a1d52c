//! Aborts a request stream when its response stream is dropped.
//!
//! All of openraft's request streams to a follower share one lock, and a stream holds that lock
//! while it waits for new entries. tonic keeps a request stream alive as long as the follower
//! accepts it, even if nothing reads the responses. Without the abort, an abandoned stream could
//! hold the lock until the next entry, and keep the stream that replaces it from resending lost
//! entries. If the limit on entries in flight is reached, that next entry never comes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;

/// A request stream that ends when its [`AbortOnDrop`] is dropped.
pub(super) struct Abortable<S>(Arc<RequestSlot<S>>);

/// A guard that drops the request stream when it is dropped itself, even if tonic still holds the
/// stream.
pub(super) struct AbortOnDrop<S>(Arc<RequestSlot<S>>);

struct RequestSlot<S> {
    requests: Mutex<Option<S>>,
    reader: AtomicWaker,
}

/// Wraps `requests` and returns the guard that aborts them.
pub(super) fn abortable<S>(requests: S) -> (Abortable<S>, AbortOnDrop<S>) {
    let shared = Arc::new(RequestSlot {
        requests: Mutex::new(Some(requests)),
        reader: AtomicWaker::new(),
    });
    (Abortable(Arc::clone(&shared)), AbortOnDrop(shared))
}

impl<S> AbortOnDrop<S> {
    /// Ties this guard's lifetime to the response stream.
    pub(super) fn attach_to<A: Stream + Unpin>(
        self,
        mut answers: A,
    ) -> impl Stream<Item = A::Item> + Unpin {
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
    async fn dropping_the_response_stream_frees_the_request_stream() {
        let state = Arc::new(tokio::sync::Mutex::new(()));
        let waits = Arc::clone(&state);
        let requests = futures::stream::once(Box::pin(async move {
            let _held = waits.lock().await;
            std::future::pending::<()>().await;
        }));
        let (mut requests, guard) = abortable(requests);
        let answers = guard.attach_to(futures::stream::pending::<()>());
        assert!(requests.next().now_or_never().is_none());
        assert!(state.try_lock().is_err(), "the stream waits with it");
        drop(answers);
        assert!(
            state.try_lock().is_ok(),
            "and has let go of it, though somebody has the stream"
        );
        assert_eq!(
            requests.next().now_or_never(),
            Some(None),
            "who reads it is told that it is over"
        );
    }
}
