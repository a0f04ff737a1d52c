//! Detects replica divergence at run time (P10 in docs/guarantees.md): replicas that applied the
//! same entries must hold the same rows.
//!
//! Each replica records the digest of its state at regular log indexes, called checkpoints. On an
//! idle cluster, the leader's current index is a checkpoint too. A heartbeat requests the digest at
//! a checkpoint, and the response carries it.
//!
//! On a mismatch, the leader requests that digest from all members. Any replica that disagrees with
//! a majority of the voters is stopped, including the leader. There may be no majority in time,
//! because too few respond or all differ. The followers that differ from the leader are then
//! stopped: the correct state is unknown, but running with two different states is worse.
//!
//! A reported digest stays valid across leader changes, because it covers only committed entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::peer::v1 as wire;
use quorate_simpoint::{Bug, planted};
use quorate_storage::state::State;
use tokio::time::Instant;

use crate::fatal::Fatal;
use crate::hex::hex;

/// Every index that is a multiple of this is a checkpoint.
const CHECKPOINT_INTERVAL: u64 = 64;
/// How many checkpoints to keep. A follower that lags further is compared once it has caught up.
const CHECKPOINTS_MAX: usize = 256;
/// How long to wait for a majority to agree on a digest.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a [`Dispute`] over a digest stays open. If the replicas still differ afterwards, the
/// next comparison opens a new dispute.
const DISPUTE_TTL: Duration = Duration::from_secs(10);

type Digest = [u8; 16];

/// The digest of a replica's state at one log index, for comparison with other replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The entry's index.
    pub index: u64,
    /// The digest of all rows.
    pub digest: Digest,
}

impl From<Checkpoint> for wire::Checkpoint {
    fn from(checkpoint: Checkpoint) -> Self {
        Self {
            index: checkpoint.index,
            digest: Bytes::copy_from_slice(&checkpoint.digest),
        }
    }
}

/// Decodes a peer's checkpoint; `None` if it is missing or malformed.
pub(crate) fn from_wire(checkpoint: Option<&wire::Checkpoint>) -> Option<Checkpoint> {
    let checkpoint = checkpoint?;
    Some(Checkpoint {
        index: checkpoint.index,
        digest: checkpoint.digest.as_ref().try_into().ok()?,
    })
}

/// The state's current index and digest. `None` if the read fails; the store reports that error
/// itself.
pub(crate) fn current_checkpoint(state: &State) -> Option<Checkpoint> {
    let reader = state.read();
    let index = reader.applied().last?.index;
    Some(Checkpoint {
        index,
        digest: quorate_machine::read::digest(&reader).ok()?,
    })
}

/// The digests of this replica at its last checkpoints. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Checkpoints(Arc<Mutex<VecDeque<Checkpoint>>>);

impl Checkpoints {
    /// Called after each applied entry. Computes the digest only at a checkpoint.
    pub(crate) fn record_if_due(&self, index: u64, digest: impl FnOnce() -> Option<Digest>) {
        if index == 0 || !index.is_multiple_of(CHECKPOINT_INTERVAL) {
            return;
        }
        let Some(digest) = digest() else { return }; // the store reports read errors itself
        self.push_checkpoint(Checkpoint { index, digest });
    }

    fn find_at_index(&self, index: u64) -> Option<Checkpoint> {
        let kept = self.0.lock();
        let place = kept
            .binary_search_by_key(&index, |checkpoint| checkpoint.index)
            .ok()?;
        kept.get(place).copied()
    }

    fn newest(&self) -> Option<Checkpoint> {
        self.0.lock().back().copied()
    }

    fn push_checkpoint(&self, checkpoint: Checkpoint) {
        let mut kept = self.0.lock();
        if kept
            .back()
            .is_some_and(|last| last.index >= checkpoint.index)
        {
            return;
        }
        if kept.len() == CHECKPOINTS_MAX {
            kept.pop_front();
        }
        kept.push_back(checkpoint);
    }

    /// The checkpoint to report to the leader. It has the same index as the leader's checkpoint
    /// `asked` if this replica knows its digest there, and is otherwise the newest one. `now` is
    /// the state's current index and digest.
    pub(crate) fn checkpoint_for_response(
        &self,
        asked: Option<Checkpoint>,
        now: Option<Checkpoint>,
    ) -> Option<Checkpoint> {
        let index = asked?.index;
        let there = self
            .find_at_index(index)
            .or_else(|| now.filter(|now| now.index == index));
        there.or_else(|| self.newest())
    }

    /// Returns a fatal error if this replica's digest at the index of `theirs` is different. `now`
    /// is the state's current index and digest, and is used only if it is at that same index.
    pub(crate) fn check_divergence(
        &self,
        theirs: Checkpoint,
        now: Option<Checkpoint>,
    ) -> Option<Fatal> {
        let mine = self.checkpoint_for_response(Some(theirs), now);
        let mine =
            mine.filter(|mine| mine.index == theirs.index && mine.digest != theirs.digest)?;
        Some(divergence_error(mine, theirs))
    }
}

fn divergence_error(mine: Checkpoint, theirs: Checkpoint) -> Fatal {
    Fatal::Differs {
        index: mine.index,
        mine: hex(&mine.digest),
        theirs: hex(&theirs.digest),
    }
}

/// The leader's side of the digest check.
pub(crate) struct Comparison {
    me: u64,
    mine: Checkpoints,
    found: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    /// The latest checkpoint at which each other replica's digest matched.
    agreed: BTreeMap<u64, u64>,
    dispute: Option<Dispute>,
    /// The state's index and digest when a checkpoint was last requested from the followers. The
    /// shard counts as idle if the state is still at this index and digest.
    previous: Option<Checkpoint>,
}

/// A digest mismatch that is being resolved.
struct Dispute {
    at: Checkpoint,
    since: Instant,
    /// The digest that each replica reported at this checkpoint.
    digests: BTreeMap<u64, Digest>,
    /// The correct digest, once decided.
    right: Option<Digest>,
}

impl Comparison {
    pub(crate) fn new(me: u64, mine: Checkpoints) -> Self {
        Self {
            me,
            mine,
            found: Mutex::default(),
        }
    }

    /// The checkpoint to request from the followers. `now` is the state's current index and digest.
    /// If `now` is the same as in the previous call, the shard is idle and `now` becomes a
    /// checkpoint.
    pub(crate) fn checkpoint_to_request(&self, now: Option<Checkpoint>) -> Option<Checkpoint> {
        let mut found = self.found.lock();
        if let Some(dispute) = &found.dispute {
            return Some(dispute.at);
        }
        let before = std::mem::replace(&mut found.previous, now);
        if let Some(now) = now.filter(|_| now == before) {
            self.mine.push_checkpoint(now);
        }
        self.mine.newest()
    }

    /// If `node` was found to have diverged, returns the checkpoint with the correct digest. The
    /// diverged node stops when it receives this checkpoint.
    pub(crate) fn verdict_on(&self, node: u64) -> Option<Checkpoint> {
        let found = self.found.lock();
        let dispute = found.dispute.as_ref()?;
        let digest = dispute.right?;
        let its = dispute.digests.get(&node)?;
        (*its != digest).then_some(Checkpoint {
            digest,
            ..dispute.at
        })
    }

    /// The latest checkpoint at which each other replica's digest matched this one's.
    pub(crate) fn matched_checkpoints(&self) -> BTreeMap<u64, u64> {
        self.found.lock().agreed.clone()
    }

    /// Records a follower's digest. Returns a fatal error if this replica has diverged. `voters`
    /// returns the voters' ids, and is called only while a mismatch is being resolved.
    pub(crate) fn record_follower_digest(
        &self,
        node: u64,
        answer: Checkpoint,
        now: Instant,
        voters: impl FnOnce() -> BTreeSet<u64>,
    ) -> Option<Fatal> {
        if planted(Bug::DigestsNotCompared) {
            return None;
        }
        let mine = self.mine.find_at_index(answer.index)?;
        let mut found = self.found.lock();
        found
            .dispute
            .take_if(|dispute| now - dispute.since > DISPUTE_TTL);
        if mine == answer {
            let agreed = found.agreed.entry(node).or_default();
            *agreed = answer.index.max(*agreed);
        } else if found.dispute.is_none() {
            tracing::error!(
                "state digest mismatch at index {}: node {node} has {}, this node has {}; checking the \
                 other members",
                answer.index,
                hex(&answer.digest),
                hex(&mine.digest)
            );
            let digests = BTreeMap::from([(self.me, mine.digest)]);
            found.dispute = Some(Dispute {
                at: mine,
                since: now,
                digests,
                right: None,
            });
        }
        let dispute = found
            .dispute
            .as_mut()
            .filter(|dispute| dispute.at.index == answer.index)?;
        dispute.digests.insert(node, answer.digest);
        dispute.right = dispute.majority_digest(&voters());
        if dispute.right.is_none() && now - dispute.since > WAIT_TIMEOUT {
            dispute.right = Some(mine.digest);
        }
        let right = dispute.right.filter(|right| *right != mine.digest)?;
        Some(divergence_error(
            mine,
            Checkpoint {
                digest: right,
                ..mine
            },
        ))
    }
}

impl Dispute {
    /// The digest that a majority of the voters has.
    fn majority_digest(&self, voters: &BTreeSet<u64>) -> Option<Digest> {
        let mut votes = BTreeMap::<Digest, usize>::new();
        for (_, digest) in self
            .digests
            .iter()
            .filter(|(node, _)| voters.contains(node))
        {
            *votes.entry(*digest).or_default() += 1;
        }
        votes
            .into_iter()
            .find(|(_, count)| 2 * count > voters.len())
            .map(|(digest, _)| digest)
    }
}

#[cfg(test)]
#[path = "digest_check_tests.rs"]
mod tests;
