//! Checks that a test covers every kind of state machine operation.

use std::collections::BTreeSet;

use quorate_machine::command::Op;

/// Fails unless `there` includes every kind of operation.
#[track_caller]
pub fn assert_every(there: impl IntoIterator<Item = Op>, what_to_do: &str) {
    let there: BTreeSet<&str> = there.into_iter().map(|op| op.name()).collect();
    let missing: Vec<_> = Op::ALL
        .iter()
        .filter(|(_, name)| !there.contains(name))
        .collect();
    assert!(missing.is_empty(), "{what_to_do}: {missing:?}");
}
