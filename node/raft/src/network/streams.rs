//! Decides which requests a replication stream may carry, and when it ends.

use std::task::Poll;

use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::{AnyError, EntryPayload};
use quorate_storage::log::Log;

use crate::peers::ENTRY_HEAD_BYTES;
use crate::types::{Entry, Types};

/// One response on a replication stream.
pub(super) type StreamItem = Result<AppendResult<Types>, RPCError<Types>>;

/// An estimate of the request's size on the wire, in bytes, counting only its entries.
pub(super) fn message_bytes(request: &AppendEntriesRequest<Types>) -> usize {
    let payload = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(commands) => commands.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    request
        .entries
        .iter()
        .map(|entry| payload(entry) + ENTRY_HEAD_BYTES)
        .sum()
}

/// Passes `answers` through until the future `asked` resolves to request a reset, then yields an
/// error. The error makes openraft discard the entries that are in flight to this follower.
pub(super) fn until_reset<S: Stream<Item = StreamItem> + Send + Unpin>(
    mut answers: S,
    asked: impl Future<Output = ()> + Send,
) -> impl Stream<Item = StreamItem> + Send {
    let mut asked = Box::pin(asked.fuse());
    futures::stream::poll_fn(move |cx| match asked.poll_unpin(cx) {
        Poll::Ready(()) => {
            let why = AnyError::error(
                "replication stream reset: the log is no longer retained for this follower",
            );
            Poll::Ready(Some(Err(RPCError::Unreachable(Unreachable::new(&why)))))
        }
        Poll::Pending => answers.poll_next_unpin(cx),
    })
}

/// Ends `input` once `voted_in`, the term of this node's latest vote, exceeds `term`. openraft
/// stops its replication task only slightly later. Until then, the task could continue from an
/// entry that the new leader has replaced, and trip openraft's debug assertions.
pub(super) fn until_deposed<S: Stream + Unpin>(
    mut input: S,
    term: u64,
    voted_in: impl Fn() -> u64 + Unpin,
) -> impl Stream<Item = S::Item> + Unpin {
    futures::stream::poll_fn(move |cx| match voted_in() > term {
        true => Poll::Ready(None),
        false => input.poll_next_unpin(cx),
    })
}

/// Whether the request's entries were purged before they could be read (see `log_store.rs`). If so,
/// the caller ends the stream. openraft has decided to send this follower a snapshot, but its
/// replication task picks up that command only once the stream ends.
pub(super) fn needs_purged_entries(request: &AppendEntriesRequest<Types>, log: &Log) -> bool {
    let next = request.prev_log_id.map_or(0, |prev| prev.index + 1);
    request.entries.is_empty() && log.purged().is_some_and(|purged| next <= purged.index)
}
