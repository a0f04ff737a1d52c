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
    /// Id of that namespace.
    pub(crate) namespace: u32,
    /// The owners of the rule.
    pub(crate) owners: Vec<u64>,
    /// Name of the queue that it comes from.
    pub(crate) source: String,
    /// Name of the subscription whose rule it is; empty for a dead-letter exchange.
    pub(crate) subscription: String,
    /// Size of the original.
    pub(crate) bytes: u64,
    /// What an exchange has routed already, and a queue that lacks it.
    pub(crate) routed: Option<(Vec<message::Message>, String)>,
    /// That queue could not accept it at the first attempt.
    pub(crate) only: Option<String>,
    /// Some of the routed messages have a shared body.
    pub(crate) singly: bool,
    /// It was set aside with the copies that route alike, or with those that a queue finds unsuitable.
    pub(crate) class: Option<String>,
    /// It has been pending for lack of a route.
    pub(crate) has_waited: bool,
    /// Only stopped bindings led to its queue.
    pub(crate) is_stopped: bool,
    /// Its source was purged while it was pending.
    pub(crate) is_purged: bool,
    /// What it gets, unless the message came from there.
    pub(crate) copy: Option<message::Message>,
    /// What it gets instead from an entry of format version 1.
    pub(crate) first_version_copy: Option<message::Message>,
    /// It goes to this exchange instead, and `copy` is the message with its history.
    pub(crate) dead_letter: Option<quorate_machine::command::DeadLetter>,
}
