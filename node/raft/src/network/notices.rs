//! Delays commit notifications so that they can piggyback on the next entries.
//!
//! openraft notifies each follower of a commit immediately, in a request without entries. Under
//! steady traffic the next entries follow within a millisecond and carry the commit index anyway. A
//! separate notification would cost each follower an extra round trip per entry, before the client
//! gets its receipt.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, Sleep};

use crate::types::Types;

/// The longest that a commit notification waits for an entry to follow.
pub(super) const NOTICE_WAIT_MAX: Duration = Duration::from_millis(2);

/// Drops commit notifications that a later request supersedes. The first request is never held
/// back, because it probes for the end of the follower's log.
///
/// A dropped notification needs no response, because openraft takes the response to a later request
/// as answering all earlier ones.
pub(super) fn coalesce_commit_notices<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin>(
    requests: S,
) -> impl Stream<Item = S::Item> + Unpin {
    let mut requests = requests.fuse();
    let mut is_first = true;
    let mut waiting = None;
    let mut over: Option<Pin<Box<Sleep>>> = None;
    futures::stream::poll_fn(move |cx| {
        while let Poll::Ready(next) = requests.poll_next_unpin(cx) {
            match next {
                Some(notice) if notice.entries.is_empty() && !is_first => {
                    if waiting.replace(notice).is_none() {
                        let at = Instant::now() + NOTICE_WAIT_MAX;
                        match &mut over {
                            Some(over) => over.as_mut().reset(at),
                            None => over = Some(Box::pin(tokio::time::sleep_until(at))),
                        }
                    }
                }
                Some(request) => {
                    is_first = false;
                    waiting = None;
                    return Poll::Ready(Some(request));
                }
                None => return Poll::Ready(waiting.take()),
            }
        }
        let is_over = waiting.is_some()
            && over
                .as_mut()
                .is_some_and(|over| over.poll_unpin(cx).is_ready());
        if is_over {
            Poll::Ready(waiting.take())
        } else {
            Poll::Pending
        }
    })
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{Entry, LeaderId, LogId, Vote};

    fn request(entry: bool, committed: u64) -> AppendEntriesRequest<Types> {
        let id = |index| LogId {
            leader_id: LeaderId {
                term: 1,
                node_id: 1,
            },
            index,
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(9)),
            leader_commit: Some(id(committed)),
            entries: if entry {
                vec![Entry {
                    log_id: id(10),
                    payload: EntryPayload::Blank,
                }]
            } else {
                vec![]
            },
        }
    }

    /// Whether the next request has entries, its commit index, and the milliseconds since `from`.
    async fn next_request_summary(
        from: Instant,
        requests: &mut (impl Stream<Item = AppendEntriesRequest<Types>> + Unpin),
    ) -> (bool, u64, u128) {
        let request = requests.next().await.unwrap();
        (
            !request.entries.is_empty(),
            request.leader_commit.unwrap().index,
            from.elapsed().as_millis(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_update_is_piggybacked_on_entries_or_sent_alone_after_a_delay() {
        let (ask, requests) = mpsc::unbounded();
        let mut requests = coalesce_commit_notices(requests);
        let from = Instant::now();
        let ask = |entry, committed| ask.unbounded_send(request(entry, committed)).unwrap();

        ask(false, 1);
        assert_eq!(
            next_request_summary(from, &mut requests).await,
            (false, 1, 0),
            "the first asks for the end of the log"
        );
        ask(false, 2);
        ask(true, 3);
        assert_eq!(
            next_request_summary(from, &mut requests).await,
            (true, 3, 0),
            "entries wait for nothing"
        );
        ask(false, 4);
        ask(false, 5);
        assert_eq!(
            next_request_summary(from, &mut requests).await,
            (false, 5, 2),
            "the last notice says it all"
        );
        ask(false, 6);
        assert_eq!(
            next_request_summary(from, &mut requests).await,
            (false, 6, 4),
            "each waits as long"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn pending_commit_index_update_is_sent_before_the_replication_stream_ends() {
        let requests = futures::stream::iter([request(true, 1), request(false, 2)]);
        let sent =
            coalesce_commit_notices(requests).map(|request| request.leader_commit.unwrap().index);
        assert_eq!(sent.collect::<Vec<_>>().await, [1, 2]);
    }
}
