//! Applies an entry to the machine and the model, and compares them.

use quorate_machine::command::Batch;
use quorate_machine::reply::Outcome;
use quorate_machine::{MemoryStore, apply, check};
use quorate_model::compare;
use quorate_model::naive::Naive;

/// Returns the reply to the first command.
pub fn lockstep(store: &mut MemoryStore, naive: &mut Naive, batch: &Batch) -> Outcome {
    let applied = apply(store, &batch.encode()).expect("memory works");
    let expected = naive.follow(batch, &applied.steps);
    compare::answers(&applied, &expected, naive).expect("the model answers the same");
    compare::note_sweeps(store, naive).expect("memory works");
    compare::reads(store, naive).expect("the model has the same");
    check::check(store).expect("the state is sound");
    applied.replies[0].clone()
}
