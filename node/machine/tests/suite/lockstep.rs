//! Applies an entry to the machine and the model, and compares them.

use quorate_machine::command::Batch;
use quorate_machine::reply::Outcome;
use quorate_machine::{Applied, MemoryStore, apply, check};
use quorate_model::compare;
use quorate_model::hints::Hints;
use quorate_model::naive::Naive;

/// Applies a Raft entry to the state machine and the model, and compares them. Returns the reply to
/// the first command.
pub fn lockstep(store: &mut MemoryStore, naive: &mut Naive, batch: &Batch) -> Outcome {
    let applied = apply(store, &batch.encode()).expect("memory works");
    follow(store, naive, batch, &applied);
    check::check(store).expect("the state is sound");
    applied.replies[0].clone()
}

/// Applies to the reference model a Raft entry that the state machine has already applied.
pub fn follow(store: &MemoryStore, naive: &mut Naive, batch: &Batch, applied: &Applied) {
    let expected = naive.follow_with(batch, &Hints::of(applied));
    compare::answers(applied, &expected, naive).expect("the model answers the same");
    compare::note_sweeps(store, naive).expect("memory works");
    compare::reads(store, naive).expect("the model has the same");
}
