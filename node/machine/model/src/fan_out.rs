//! Publishes to many queues (fan-outs) in the reference model. A fan-out may span several Raft
//! entries. Until a target queue is served, the model keeps a separate copy of its messages.

use prost::Message as _;
use quorate_machine::command::ForwardOn;
use quorate_machine::limits::{ENTRY_ROWS, ROWS_PER_COPY, SHARED_BYTES_MIN, TRANSACTION_REACH_MAX};
use quorate_machine::message::Message;
use quorate_machine::reply::Refusal;
use quorate_machine::tables::Blocked;

use crate::dead_letter::routing_class;
use crate::forward::CopyResult;
use crate::given_up::Unsent;
use crate::naive::Naive;
use crate::namespaces::{parts, path};
use crate::partitions::Source;

impl Unsent {
    /// Whether this pending copy comes from a client's publish rather than from dead-lettering.
    pub(crate) fn is_published(&self) -> bool {
        self.routed.is_some() && self.dead_letter.is_none()
    }

    /// Builds a pending copy with the same source as this one. It carries `messages`, which an
    /// exchange has already routed to `queue`.
    pub(crate) fn copy_for_routed_queue(&self, queue: &str, messages: &[Message]) -> Self {
        Self {
            routed: Some((messages.to_vec(), queue.into())),
            bytes: 0,
            copy: None,
            class: None,
            ..self.clone()
        }
    }
}

impl Naive {
    /// The most target queues that receive a message in the same Raft entry that routes it.
    pub(crate) fn copies_per_entry_max(&self) -> usize {
        if self.has_outboxes {
            (self.entry_rows.unwrap_or(ENTRY_ROWS) / ROWS_PER_COPY) as usize
        } else {
            usize::MAX
        }
    }

    /// Whether a message's body is stored once and shared by all its target queues, instead of
    /// inside each queue's batch. `queues` is the number of target queues.
    pub(crate) fn has_shared_body(&self, message: &Message, queues: usize) -> bool {
        self.has_outboxes && queues > 1 && message.body.len() >= SHARED_BYTES_MIN
    }

    /// Postpones a fan-out's publish to one target queue until later Raft entries.
    pub(crate) fn defer_publish(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Message],
        singly: bool,
    ) -> Result<(), Refusal> {
        self.deferred.insert(path(namespace, name));
        let queue = self.queue_in_any_partition(namespace, name)?;
        let id = queue.id;
        let space = queue.namespace;
        let pressure = queue.pressure.clone();
        pressure
            .filter(|_| self.inbound_copy_count(id) > 0)
            .map_or(Ok(()), Err)?;
        let of_namespace = Unsent {
            from: (0, 0, ForwardOn::Unspecified),
            position: 0,
            to: path(namespace, ""),
            namespace: space,
            owners: Vec::new(),
            source: String::new(),
            subscription: String::new(),
            bytes: 0,
            routed: None,
            only: None,
            singly,
            class: None,
            has_waited: false,
            is_stopped: false,
            is_purged: false,
            copy: None,
            first_version_copy: None,
            dead_letter: None,
        };
        self.move_to_outbox(
            of_namespace.copy_for_routed_queue(name, messages),
            Blocked::Unspecified,
        );
        Ok(())
    }

    /// Rejects a publish if the same transaction's earlier publish to the queue was postponed to a
    /// later Raft entry. Otherwise the second publish would overtake the first.
    pub(crate) fn check_not_deferred(&self, namespace: &str, queue: &str) -> Result<(), Refusal> {
        let what = "subscriptions that the publishes of a transaction reach";
        match self.deferred.contains(&path(namespace, queue)) {
            true => Err(Refusal::LimitReached {
                what,
                limit: TRANSACTION_REACH_MAX,
            }),
            false => Ok(()),
        }
    }

    /// Retries a pending copy whose target queue an exchange has already chosen.
    pub(crate) fn retry_routed_copy(&mut self, one: &Unsent) -> CopyResult {
        let (messages, name) = one.routed.clone().expect("it is routed");
        let found = self
            .queue_in_any_partition(parts(&one.to).0, &name)
            .ok()
            .filter(|queue| queue.namespace == one.namespace);
        let id = found.map(|queue| queue.id);
        let waits_in = |of: &Unsent| {
            (of.class.is_none() && !of.is_published())
                .then(|| self.existing_outbox_class(of, &messages[0]))
                .flatten()
        };
        if one.only.is_some() {
            if let Some(class) = waits_in(one) {
                return CopyResult::WaitsWithClass(Blocked::Unspecified, class);
            }
            let is_here = self
                .space(parts(&one.to).0)
                .is_ok_and(|space| space.id == one.namespace);
            let leads = |checks| {
                is_here
                    && self
                        .reached_queues(parts(&one.to).0, &messages[0], checks)
                        .contains(&name)
            };
            if one.is_stopped && !leads(true) {
                return match one.class {
                    _ if !leads(false) => CopyResult::Dropped("its binding was removed"),
                    None => CopyResult::WaitsWithClass(
                        Blocked::NotPermitted,
                        routing_class(&messages[0], &[]),
                    ),
                    Some(_) => CopyResult::Blocked(Blocked::NotPermitted),
                };
            }
            let id = id.filter(|id| !one.is_published() || *id == one.from.0);
            return id.map_or(CopyResult::Blocked(Blocked::NoQueue), |id| {
                self.store_copy(one, id, &name, &messages)
            });
        }
        let mut own = Unsent {
            only: Some(name.clone()),
            ..one.clone()
        };
        match id {
            Some(id) if one.is_published() => own.from.0 = id,
            None if one.is_published() => return CopyResult::Queued,
            _ => {}
        }
        let mut rest = &messages[..];
        let mut why = Blocked::NoQueue;
        if one.is_stopped || self.outbox_of(&own).is_some() || waits_in(&own).is_some() {
            why = Blocked::Unspecified;
        } else if let Some(id) = id {
            if rest.len() > 1
                && !one.singly
                && self.store_copy(one, id, &name, rest) == CopyResult::Stored
            {
                return CopyResult::Stored;
            }
            loop {
                match rest
                    .first()
                    .map(|next| self.store_copy(one, id, &name, std::slice::from_ref(next)))
                {
                    None => return CopyResult::Stored,
                    Some(CopyResult::Blocked(blocked)) => break why = blocked,
                    Some(_) => rest = &rest[1..],
                }
            }
        }
        for message in rest {
            let bytes = if one.is_published() {
                0
            } else {
                message.encoded_len() as u64
            };
            self.move_to_outbox(
                Unsent {
                    bytes,
                    ..own.copy_for_routed_queue(&name, std::slice::from_ref(message))
                },
                why,
            );
        }
        CopyResult::Queued
    }

    fn store_copy(
        &mut self,
        one: &Unsent,
        id: u64,
        name: &str,
        messages: &[Message],
    ) -> CopyResult {
        let namespace = parts(&one.to).0;
        if one.is_published() && self.has_too_many_pending(id) {
            return CopyResult::Blocked(Blocked::Full);
        }
        let source = if one.is_published() {
            Source::Outbox
        } else {
            Source::Rule
        };
        match self.with_source(source, |own| {
            own.adapt_and_publish(namespace, name, messages)
        }) {
            Ok(_) => CopyResult::Stored,
            Err(_) if !self.has_outboxes => CopyResult::Dropped("a queue rejected it"),
            Err(Refusal::Invalid { .. }) => CopyResult::Blocked(Blocked::Unsuitable),
            Err(_) => CopyResult::Blocked(Blocked::Full),
        }
    }

    /// Stores a dead letter in a queue, or drops it, as entries before format version 6 do.
    pub(crate) fn store_or_drop(&mut self, one: &Unsent, name: &str, copy: &Message) -> CopyResult {
        self.store_copy(one, 0, name, std::slice::from_ref(copy))
    }
}
