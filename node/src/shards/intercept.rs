//! Lets a test cluster watch its clients' commands, and aim faults at them. A real node has no interceptor.

use quorate_machine::command::Op;
use quorate_machine::effect::Effect;
use quorate_storage::state::State;

use super::proposal::Answer;

/// Sees the answer to a command, and returns the one that its client gets.
pub type Rewrite = Box<dyn FnOnce(Answer) -> Answer + Send + Sync>;

/// What happens to a command.
pub enum Intercepted {
    /// It is proposed.
    Pass,
    /// It is proposed, and its answer is rewritten if the client still waits for it.
    Watch(Rewrite),
    /// It is not proposed.
    Answer(Answer),
}

/// Runs on a shard's leader. Its methods must not block.
pub trait Interceptor: Send + Sync + 'static {
    /// Called before a client's command is proposed.
    fn command(&self, state: &State, op: &Op) -> Intercepted;

    /// Called after an entry is applied, before consumers learn of it.
    fn effects(&self, state: &State, effects: &[Effect]);
}
