//! Tracks a shard split's progress in the layout. Only the source shard decides whether the
//! namespaces move.

use quorate_machine::command::{Layout, SplitOutcome, SplitState};

/// What the nodes have reported about a split.
pub(super) struct Seen {
    /// The source shard's latest split outcome, which may belong to an earlier split.
    pub(super) outcome: SplitOutcome,
    /// All replicas of the new shard are voters.
    pub(super) has_formed: bool,
    /// The new shard has not formed in time, or one of its nodes is down.
    pub(super) cannot_form: bool,
}

/// Moves the split under way to its next state, according to what the nodes have reported.
pub(super) fn advance(layout: &mut Layout, seen: Seen) {
    let Some(mut split) = layout.open_split().cloned() else {
        return;
    };
    let Seen { outcome, .. } = &seen;
    if outcome.target == split.target && outcome.imports > 0 {
        split.set_state(SplitState::Done);
        split.reason.clear();
        if let Some(entry) = layout.shard_mut(split.target) {
            entry.is_active = true;
            entry.imports = outcome.imports;
        }
    } else if outcome.target == split.target {
        if split.state() != SplitState::Cancelling {
            split.reason.clone_from(&outcome.reason);
        }
        split.set_state(SplitState::Failed);
        layout.shards.retain(|entry| entry.id != split.target);
    } else if layout.shard(split.target).is_none() {
        split.set_state(SplitState::Cancelling);
        split.reason = "the cluster was restored".into();
    } else if split.state() == SplitState::Forming && seen.has_formed {
        split.set_state(SplitState::Copying);
    } else if split.state() == SplitState::Forming && seen.cannot_form {
        split.set_state(SplitState::Cancelling);
        split.reason = "the new shard did not form on all its nodes".into();
    }
    layout.split = Some(split);
}

#[cfg(test)]
mod tests {
    use quorate_machine::command::{ShardEntry, Split};

    use super::*;

    /// Advances a split once. Returns its new state, and whether its new shard is active (`None` if
    /// that shard was removed).
    fn advance_once(state: SplitState, target: u32, imports: u64) -> (SplitState, Option<bool>) {
        let mut layout = Layout {
            shards: vec![ShardEntry {
                id: 2,
                ..ShardEntry::default()
            }],
            split: Some(Split {
                target: 2,
                state: state.into(),
                ..Split::default()
            }),
            ..Layout::default()
        };
        let seen = Seen {
            outcome: SplitOutcome {
                target,
                imports,
                reason: String::new(),
            },
            has_formed: false,
            cannot_form: true,
        };
        advance(&mut layout, seen);
        let is_active = layout.shard(2).map(|entry| entry.is_active);
        (layout.split.unwrap_or_default().state(), is_active)
    }

    #[test]
    fn release_wins_against_a_cancellation() {
        let done = (SplitState::Done, Some(true));
        assert_eq!(advance_once(SplitState::Cancelling, 2, 5), done);
    }

    #[test]
    fn target_is_deleted_only_after_the_source_has_aborted() {
        use SplitState::{Cancelling, Copying, Failed, Forming};
        assert_eq!(advance_once(Forming, 1, 5), (Cancelling, Some(false)));
        assert_eq!(advance_once(Copying, 1, 0), (Copying, Some(false)));
        assert_eq!(advance_once(Cancelling, 1, 0), (Cancelling, Some(false)));
        assert_eq!(advance_once(Cancelling, 2, 0), (Failed, None));
    }
}
