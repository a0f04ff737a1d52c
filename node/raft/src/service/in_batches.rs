//! Makes a follower apply small entries in batches.
//!
//! No client waits for a follower to apply. Applying entries one by one would wake the apply task
//! each time with cold CPU caches, so the commit index is passed to Raft only every few entries.
//! When traffic pauses, the leader sends the commit index in a request without entries
//! (`network/notices.rs`), which is passed on at once.

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::types::Types;

/// The commit index is passed to Raft after this many entries.
const ENTRIES_MAX: usize = 16;
/// The commit index is also passed to Raft after this many bytes of entries. This bounds the
/// backlog of unapplied entries that a follower has when it becomes the leader.
const BYTES_MAX: usize = 32 << 10;

/// What has arrived on one stream since the commit index was last passed to Raft.
#[derive(Default)]
pub(super) struct InBatches {
    entries: usize,
    bytes: usize,
}

impl InBatches {
    /// Removes the request's commit index if it can be deferred.
    pub(super) fn defer_commit_index(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
    ) -> AppendEntriesRequest<Types> {
        // Defer the commit index only if the request has an uncommitted entry. The leader will send
        // a new commit index when that entry commits. Without such an entry, none might follow.
        let mut can_wait = request
            .entries
            .last()
            .is_some_and(|last| Some(last.log_id) > request.leader_commit);
        for entry in &request.entries {
            self.entries += 1;
            match &entry.payload {
                EntryPayload::Normal(commands) => self.bytes += commands.0.len(),
                // Never defer a new leader's first entry or a membership change.
                EntryPayload::Blank | EntryPayload::Membership(_) => can_wait = false,
            }
        }
        if can_wait && self.entries < ENTRIES_MAX && self.bytes < BYTES_MAX {
            request.leader_commit = None;
        } else {
            *self = Self::default();
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Commands, Entry, LeaderId, LogId, Vote};

    fn id(index: u64) -> LogId {
        LogId {
            leader_id: LeaderId {
                term: 1,
                node_id: 1,
            },
            index,
        }
    }

    fn entry(index: u64, bytes: usize) -> Vec<Entry> {
        vec![Entry {
            log_id: id(index),
            payload: EntryPayload::Normal(Commands(vec![0; bytes].into())),
        }]
    }

    /// Whether the commit index sent with these entries is passed to Raft.
    fn passes_commit(batches: &mut InBatches, entries: Vec<Entry>, committed: u64) -> bool {
        let vote = Vote::new_committed(1, 1);
        let leader_commit = Some(id(committed));
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            leader_commit,
            entries,
        };
        batches.defer_commit_index(request).leader_commit.is_some()
    }

    #[test]
    fn batch_is_limited_by_entry_count_and_bytes() {
        let heard_at = |bytes| {
            let mut batches = InBatches::default();
            Vec::from_iter(
                (1..=33)
                    .filter(|index| passes_commit(&mut batches, entry(*index, bytes), index - 1)),
            )
        };
        assert_eq!(heard_at(100), [16, 32]);
        assert_eq!(heard_at(3 << 10), [11, 22, 33]);
        assert_eq!(heard_at(BYTES_MAX).len(), 33);
    }

    #[test]
    fn follower_defers_a_commit_index_update_only_if_another_update_will_follow() {
        let batches = &mut InBatches::default();
        assert!(!passes_commit(batches, entry(5, 100), 4));
        assert!(passes_commit(batches, Vec::new(), 5), "a notice");
        assert!(
            passes_commit(batches, entry(6, 100), 6),
            "the others were faster, and no notice follows"
        );
        assert!(passes_commit(
            batches,
            vec![Entry {
                log_id: id(7),
                payload: EntryPayload::Blank
            }],
            6
        ));
    }
}
