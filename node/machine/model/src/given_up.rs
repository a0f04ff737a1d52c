//! Messages that triggered a forward rule in the reference model, and their copies awaiting publication.

use quorate_machine::command::ForwardOn;
use quorate_machine::message::{self, Header};

/// What a subscription gave up.
#[derive(Clone, Debug)]
pub struct GivenUp {
    pub(crate) position: u64,
    pub(crate) on: ForwardOn,
    /// What the headers of a copy say about that.
    pub(crate) said: Vec<Header>,
}

/// A message of which a copy is to be published.
#[derive(Clone, Debug)]
pub struct Unsent {
    /// Of the subscription, and why.
    pub(crate) from: (u64, u32, ForwardOn),
    pub(crate) position: u64,
    /// Name of the queue that gets it, with its namespace.
    pub(crate) to: String,
    /// The owner of the rule, and the name of the queue that it forwards from.
    pub(crate) owner: (u64, String),
    /// What it gets, unless the message came from there.
    pub(crate) copy: Option<message::Message>,
    /// It goes to this exchange instead, and `copy` is the message with its history.
    pub(crate) dead_letter: Option<quorate_machine::command::DeadLetter>,
}
