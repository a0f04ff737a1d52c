//! The reference model's records of messages that triggered a forward rule, and of the copies that
//! wait to be published to the rule's target queue.

use quorate_machine::command::ForwardOn;
use quorate_machine::message::{self, Header};

/// A message that triggered a forward rule or dead-lettering.
#[derive(Clone, Debug)]
pub struct GivenUp {
    pub(crate) position: u64,
    pub(crate) on: ForwardOn,
    /// The `forwarded-*` headers to add to the message's forwarded copy.
    pub(crate) forward_headers: Vec<Header>,
}

/// A copy of a message that waits to be published to another queue, by a forward rule,
/// dead-lettering or a fan-out.
#[derive(Clone, Debug)]
pub struct Unsent {
    /// The source's queue id and subscription number, and why the message is forwarded.
    pub(crate) from: (u64, u32, ForwardOn),
    pub(crate) position: u64,
    /// The target queue's key in the model: its namespace and name.
    pub(crate) to: String,
    /// Id of the target queue's namespace.
    pub(crate) namespace: u32,
    /// The user ids of the owners of the forward rule or dead-letter exchange.
    pub(crate) owners: Vec<u64>,
    /// The name of the source queue.
    pub(crate) source: String,
    /// The name of the subscription that has the forward rule; empty for a dead-letter exchange.
    pub(crate) subscription: String,
    /// The encoded size of the original message.
    pub(crate) bytes: u64,
    /// Messages that an exchange has already routed, and the queue that still needs them.
    pub(crate) routed: Option<(Vec<message::Message>, String)>,
    /// The name of the target queue, if the copy could not be stored at once and waits in an outbox
    /// for that queue.
    pub(crate) only: Option<String>,
    /// Whether the routed messages must be stored one at a time. That is needed when a message's
    /// body is shared between target queues.
    pub(crate) singly: bool,
    /// Identifies the separate outbox in which the copy waits, if any. There is one such outbox for
    /// each group of copies that are routed alike, and one for the copies that a queue rejects as
    /// invalid.
    pub(crate) class: Option<String>,
    /// Whether the copy has had to wait because no route matched it.
    pub(crate) has_waited: bool,
    /// Whether the target queue was reachable only through bindings whose owners lack the
    /// permission.
    pub(crate) is_stopped: bool,
    /// Whether the source queue was purged while this copy was pending.
    pub(crate) is_purged: bool,
    /// The message to publish; `None` if forwarding would loop.
    pub(crate) copy: Option<message::Message>,
    /// The message to publish instead of `copy` if the Raft entry has format version 1.
    pub(crate) first_version_copy: Option<message::Message>,
    /// The dead-letter exchange that the message is sent to, if any. When this is set, `copy`
    /// includes the dead-letter history headers.
    pub(crate) dead_letter: Option<quorate_machine::command::DeadLetter>,
}
