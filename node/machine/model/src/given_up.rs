//! Messages that triggered a forward rule in the reference model, and their copies awaiting
//! publication.

use quorate_machine::command::ForwardOn;
use quorate_machine::message::{self, Header};

/// A message that triggered a forward rule or dead-lettering.
#[derive(Clone, Debug)]
pub struct GivenUp {
    pub(crate) position: u64,
    pub(crate) on: ForwardOn,
    /// The `forwarded-*` headers for its copy.
    pub(crate) forward_headers: Vec<Header>,
}

/// A pending copy of a message.
#[derive(Clone, Debug)]
pub struct Unsent {
    /// The source's queue id and subscription number, and why the message is forwarded.
    pub(crate) from: (u64, u32, ForwardOn),
    pub(crate) position: u64,
    /// The path of the target queue.
    pub(crate) to: String,
    /// Id of the target queue's namespace.
    pub(crate) namespace: u32,
    /// The user ids of the owners of the forward rule or dead-letter exchange.
    pub(crate) owners: Vec<u64>,
    /// The name of the source queue.
    pub(crate) source: String,
    /// The name of the subscription with the rule; empty for a dead-letter exchange.
    pub(crate) subscription: String,
    /// The encoded size of the original message.
    pub(crate) bytes: u64,
    /// Messages that an exchange has already routed, and the queue that still needs them.
    pub(crate) routed: Option<(Vec<message::Message>, String)>,
    /// The target queue, if it could not accept the copy at the first attempt.
    pub(crate) only: Option<String>,
    /// Set if some of the routed messages have a shared body, so that they are stored one at a
    /// time.
    pub(crate) singly: bool,
    /// The copy's class, if it waits in a separate outbox: with copies that are routed the same
    /// way, or with those that a queue rejects as invalid.
    pub(crate) class: Option<String>,
    /// The copy has had to wait because no route matched it.
    pub(crate) has_waited: bool,
    /// The target queue was reachable only through bindings whose owners lack the permission.
    pub(crate) is_stopped: bool,
    /// The source queue was purged while this copy was pending.
    pub(crate) is_purged: bool,
    /// The message to publish; `None` if forwarding would loop.
    pub(crate) copy: Option<message::Message>,
    /// Replaces `copy` in an entry of format version 1.
    pub(crate) first_version_copy: Option<message::Message>,
    /// The dead-letter exchange, if that is the target. `copy` is then the message with its
    /// history.
    pub(crate) dead_letter: Option<quorate_machine::command::DeadLetter>,
}
