//! Receives the messages that another partition relays to this one. Messages are accepted in order,
//! and duplicates are skipped. If a message is rejected, the later ones wait for a retry.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    AddressKind, Cargo, Definition, Join, Parcel, Publish, PublishTo, Relay, StepOutcome, Transact,
};
use quorate_machine::message::Message;
use quorate_machine::reply::{Outcome, Refusal, Reply, Span};

use super::{Movement, Placing, Source};
use crate::hints::Hint;
use crate::naive::{Naive, invalid};
use crate::publish::split_messages;

/// The receiving partition's progress through another partition's outbox, used to skip duplicates.
#[derive(Clone, Debug, Default)]
pub(super) struct Marker {
    next: u64,
    /// The relay sequence numbers of the messages that this partition passed on to a third
    /// partition during the last accepted relay, if any.
    onward: Option<Span>,
    /// The sequence numbers of the relayed batches that were accepted out of order, one list per
    /// relay command.
    overtaken: Vec<Vec<u64>>,
}

impl Naive {
    pub(crate) fn relay(&mut self, command: &Relay) -> Outcome {
        let space = self.space(&command.namespace)?.id;
        let is_by_name = self.has_joins && command.cargo() == Cargo::Unplaced;
        let name = (space, command.source, command.queue.clone());
        let known = [
            self.transit.passed.get(&name),
            self.transit.floors.get(&(space, command.source)),
        ];
        let passed = known
            .into_iter()
            .flatten()
            .copied()
            .max()
            .filter(|_| is_by_name)
            .unwrap_or(0);
        let queue = match command.queue.as_str() {
            "" => 0,
            name => match self.queue(&command.namespace, name) {
                Ok(queue) => queue.id,
                Err(missing) => {
                    return self.handle_relay_to_missing_queue(command, passed, missing);
                }
            },
        };
        if command.cargo() == Cargo::Placed {
            self.check_definition(command)?;
        }
        let key = (space, queue, command.source, command.cargo());
        let before = self.transit.markers.get(&key).cloned().unwrap_or_default();
        let passes = matches!(command.cargo(), Cargo::Unplaced | Cargo::Joins);
        self.transit.placing = if passes {
            Placing::Passing
        } else {
            Placing::Arrived
        };
        let mut next = before.next.max(passed);
        if let Some(last) = before.overtaken.last()
            && before.overtaken.iter().flatten().any(|it| *it >= next)
            && last.last() != Some(&command.overtaken)
        {
            let numbers = last.clone();
            return Ok(Reply::Overtaken { next, numbers });
        }
        if command.overtakes {
            let numbers = self.receive_out_of_order(command, next);
            if !numbers.is_empty() {
                let marker = self.transit.markers.entry(key).or_default();
                marker.next = next;
                marker.overtaken.push(numbers.clone());
            }
            return Ok(Reply::Overtaken { next, numbers });
        }
        let blocked = self.receive_parcels(command, &mut next).err().map(Box::new);
        if is_by_name {
            self.transit.passed.insert(name, next);
            let floor = self
                .transit
                .floors
                .entry((space, command.source))
                .or_default();
            *floor = command.floor.max(*floor);
            return Ok(Reply::Relayed {
                next,
                blocked,
                onward: None,
            });
        }
        let is_repeat = command
            .parcels
            .first()
            .is_some_and(|first| first.number < before.next);
        let sent = self
            .transit
            .span
            .filter(|_| command.cargo() != Cargo::Definitions && !self.is_passing_through());
        let onward = Span::join(before.onward.filter(|_| is_repeat), sent);
        if next > before.next {
            let marker = self.transit.markers.entry(key).or_default();
            marker.next = next;
            marker.onward = onward;
        }
        Ok(Reply::Relayed {
            next,
            blocked,
            onward,
        })
    }

    /// Accepts some relayed batches ahead of blocked ones, and returns their sequence numbers. A
    /// batch qualifies if it starts a child workflow run or is addressed to an unfinished run.
    fn receive_out_of_order(&mut self, command: &Relay, next: u64) -> Vec<u64> {
        let fitting = match self.hint.take() {
            Some(Hint::Overtaken(numbers)) => numbers,
            _ => Vec::new(),
        };
        let has_quota = self.reject_if_byte_quota_set(&command.namespace).is_err();
        let mut taken = Vec::new();
        for parcel in command.parcels.iter().filter(|it| it.number >= next) {
            let Some(address) = &parcel.address else {
                continue;
            };
            if !taken.is_empty() && taken == fitting {
                break;
            }
            let needs_quota = matches!(address.kind(), AddressKind::Signal | AddressKind::Step);
            let must_wait = needs_quota && has_quota && !fitting.contains(&parcel.number)
                || !self.may_overtake(&command.namespace, &command.queue, address);
            let message = std::slice::from_ref(&parcel.messages);
            if !must_wait
                && self
                    .receive_messages(command, parcel, parcel.number, message)
                    .is_ok()
            {
                taken.push(parcel.number);
            }
        }
        taken
    }

    /// Before format version 7, the progress of receiving relayed messages was stored with the
    /// queue. When the queue is deleted, this saves that progress under the queue's name. Otherwise
    /// relayed messages could be received twice.
    pub(crate) fn keep_legacy_relay_markers(&mut self, queue: u64, name: &str) {
        for (&(space, id, source, cargo), marker) in &self.transit.markers {
            if self.has_joins && id == queue && cargo == Cargo::Unplaced {
                let next = self
                    .transit
                    .passed
                    .entry((space, source, name.into()))
                    .or_default();
                *next = marker.next.max(*next);
            }
        }
    }

    /// Handles messages relayed to a queue that does not exist. Messages that an exchange routed
    /// are discarded. Messages with relay numbers below `passed` were already received, and are
    /// skipped. The rest are refused, to be retried.
    fn handle_relay_to_missing_queue(
        &mut self,
        command: &Relay,
        passed: u64,
        missing: Refusal,
    ) -> Outcome {
        let gone = Vec::from_iter(
            command
                .parcels
                .iter()
                .take_while(|one| one.is_routed || one.end() <= passed),
        );
        let Some(last) = gone.last() else {
            return Err(missing);
        };
        for parcel in gone.iter().filter(|parcel| parcel.end() > passed) {
            self.record_received(
                command,
                parcel.number,
                &split_messages(&parcel.lengths, &parcel.messages),
                true,
            );
        }
        let blocked = (gone.len() < command.parcels.len()).then(|| Box::new(missing));
        Ok(Reply::Relayed {
            next: last.end().max(passed),
            blocked,
            onward: None,
        })
    }

    /// Checks that this partition can accept messages that the sending partition assigned to it.
    /// Both partitions must mean the same queue, not an earlier or later one with the same name.
    /// This partition's queue definition must also be at least as new as the sender's.
    fn check_definition(&mut self, command: &Relay) -> Result<(), Refusal> {
        let row = self.queue(&command.namespace, &command.queue)?.partitioning;
        if command
            .parcels
            .iter()
            .any(|parcel| Some(parcel.origin) != row.map(|row| row.origin))
        {
            return Err(Refusal::UnknownQueue(command.queue.clone()));
        }
        let is_ahead =
            |parcel: &Parcel| row.is_some_and(|row| row.own > 0 && parcel.defined > row.defined);
        if command.parcels.iter().any(is_ahead) {
            Err(invalid("queue"))
        } else {
            Ok(())
        }
    }

    /// Stores each relayed batch whole or, if that fails, message by message.
    fn receive_parcels(&mut self, command: &Relay, next: &mut u64) -> Result<(), Refusal> {
        for parcel in &command.parcels {
            let mut rest = split_messages(&parcel.lengths, &parcel.messages);
            rest.drain(..rest.len().min(next.saturating_sub(parcel.number) as usize));
            let mut step = rest.len();
            while !rest.is_empty() {
                let number = parcel.end() - rest.len() as u64;
                match self.receive_messages(command, parcel, number, &rest[..step]) {
                    Err(_) if step > 1 => step = 1,
                    Err(refusal) => return Err(refusal),
                    Ok(()) => {
                        rest.drain(..step);
                        *next = number + step as u64;
                        if self.hint == Some(Hint::RelayedUpTo(*next)) {
                            return Ok(());
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn receive_messages(
        &mut self,
        command: &Relay,
        parcel: &Parcel,
        number: u64,
        messages: &[Bytes],
    ) -> Result<(), Refusal> {
        if let Some(Hint::OverQuotaAt(next)) = self.hint
            && number + messages.len() as u64 > next
        {
            self.reject_if_byte_quota_set(&command.namespace)?;
        }
        let source = if parcel.is_forwarded {
            Source::Rule
        } else {
            Source::Outbox
        };
        let is_stored =
            self.with_source(source, |own| own.store_relayed(command, parcel, messages))?;
        self.record_received(command, number, messages, !is_stored);
        Ok(())
    }

    /// Applies or stores the contents of a relayed batch. Returns false if its messages are
    /// discarded.
    fn store_relayed(
        &mut self,
        command: &Relay,
        parcel: &Parcel,
        messages: &[Bytes],
    ) -> Result<bool, Refusal> {
        let Relay {
            namespace,
            queue: name,
            ..
        } = command;
        if command.cargo() == Cargo::Definitions {
            let definition =
                Definition::decode(messages[0].clone()).map_err(|_| invalid("parcels"))?;
            self.atomically(|own| own.receive_definition(namespace, parcel.number, definition))?;
            return Ok(true);
        }
        if command.cargo() == Cargo::Joins {
            let join = Join::decode(messages[0].clone()).map_err(|_| invalid("parcels"))?;
            self.transit.behind = parcel.is_behind.then_some(command.source);
            let taken = self.with_source(Source::Client, |own| own.receive_join(namespace, &join));
            self.transit.behind = None;
            return taken.map(|()| true);
        }
        if command.cargo() == Cargo::Outcomes {
            let outcome =
                StepOutcome::decode(messages[0].clone()).map_err(|_| invalid("parcels"))?;
            self.receive_outcome(outcome);
            return Ok(true);
        }
        if name.is_empty() {
            let (lengths, messages) = Publish::pack(messages);
            let publish = vec![PublishTo {
                lengths,
                messages,
                attributes: parcel.attributes,
                ..PublishTo::default()
            }];
            let routing = Transact {
                namespace: namespace.clone(),
                publish,
                ..Transact::default()
            };
            return self
                .with_source(Source::Client, |own| own.transact(&routing))
                .map(|_| true);
        }
        let is_passing = self.is_passing_through();
        let queue = self.queue(namespace, name)?;
        let stays = !is_passing || queue.partitioning.is_none();
        queue
            .pressure
            .clone()
            .filter(|_| stays && !parcel.is_forwarded)
            .map_or(Ok(()), Err)?;
        if parcel.is_routed && parcel.origin != queue.id {
            return Ok(false);
        }
        if parcel.is_routed {
            let decoded = Vec::from_iter(
                messages
                    .iter()
                    .map(|it| Message::decode(it.clone()).unwrap_or_default()),
            );
            return self
                .adapt_and_publish(namespace, name, &decoded)
                .map(|_| true);
        }
        // Accept messages with a priority even if the queue has no priorities. They were already
        // confirmed to the publisher, so it is too late to reject them.
        self.transit.is_joining = parcel.is_join;
        let address = parcel.address.as_deref().cloned();
        let stored = self.with_address(address, |own| own.publish_to(namespace, name, messages, 0));
        self.transit.is_joining = false;
        stored.map(|_| true)
    }

    fn record_received(
        &mut self,
        command: &Relay,
        first: u64,
        messages: &[Bytes],
        is_discarded: bool,
    ) {
        self.transit
            .movements
            .extend(
                (first..)
                    .zip(messages)
                    .map(|(number, message)| Movement::Taken {
                        target: command.namespace.clone(),
                        source: command.source,
                        number,
                        message: message.clone(),
                        is_discarded,
                    }),
            );
    }
}
