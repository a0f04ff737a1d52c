//! Lets a test cluster observe its clients' commands and inject faults into them. A real node has
//! no interceptor.

use quorate_machine::command::Op;
use quorate_machine::effect::Effect;
use quorate_storage::state::State;

use super::proposal::Answer;

/// Maps a command's result to the one that its client receives.
pub type Rewrite = Box<dyn FnOnce(Answer) -> Answer + Send + Sync>;

/// What happens to a command.
pub enum Intercepted {
    /// The command is proposed.
    Pass,
    /// The command is proposed, and its result is rewritten if the client is still waiting.
    Watch(Rewrite),
    /// The command is not proposed, and the client receives this result.
    Answer(Box<Answer>),
}

/// Test hooks that run on a shard's leader. They must not block.
pub trait Interceptor: Send + Sync + 'static {
    /// Called before a client's command is proposed.
    fn command(&self, state: &State, op: &Op) -> Intercepted;

    /// Called after an entry is applied, before consumers learn of it.
    fn effects(&self, state: &State, effects: &[Effect]);
}
