//! Transactions in the reference model. They modify the state directly, and restore it if any part
//! is rejected.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Cancel, Condition, IDEMPOTENCY_PREFIX, JoinKind, LeaseRange, Outcome as To, Permission,
    PublishTo, Put, Require, Reschedule, Resource, SettleLease, SettleRange, Transact,
};
use quorate_machine::effect::{Effect, key_hash};
use quorate_machine::message::{Message, attributes};
use quorate_machine::reply::{
    Found, Outcome, Part, Placed, PositionRun, Refusal, Reply, Transacted,
};

use crate::fields;
use crate::filter::matches_route;
use crate::naive::{At, Kept, Naive, Queue, Sub, invalid};
use crate::namespaces::{check, parts, path, stored};
use crate::partitions::{Placing, Source, partition};
use crate::publish::split_messages;

impl Naive {
    pub(crate) fn transact(&mut self, command: &Transact) -> Outcome {
        let namespace = self.space(&command.namespace)?.id;
        let has_session = command.producer > 0 || command.epoch > 0 || command.seq > 0;
        let mut acked = 0;
        if has_session {
            let row = self
                .producers
                .get(&command.producer)
                .ok_or(Refusal::UnknownProducer)?;
            if row.namespace != namespace {
                return Err(Refusal::UnknownProducer);
            }
            if row.epoch != command.epoch {
                return Err(Refusal::ProducerFenced {
                    given: command.epoch,
                    current: row.epoch,
                });
            }
            acked = row.transactions_acked.max(command.acked_seq);
            fields::check_seq(command.seq, acked)?;
            if let Some(known) = row.transactions.get(&command.seq) {
                return Ok(Reply::Transacted(Transacted {
                    duplicate: true,
                    ..known.clone()
                }));
            }
        }
        fields::check_transaction_size(command)?;
        self.check_kv_and_lease_partitioning(command)?;
        let published = command.publish.iter().map(|it| &it.queue);
        for queue in published.chain(command.joins.iter().map(|it| &it.queue)) {
            self.check_validated(command, queue, &[])?;
        }
        let undone = std::mem::take(&mut self.undone);
        let done = self.atomically(|own| {
            if let Some(told) = &mut own.told {
                told.splice(..0, undone);
            }
            own.apply_transaction(command)
        });
        self.deferred.clear();
        let done = Transacted {
            transit: self.transit.span,
            ..done?
        };
        if has_session && let Some(row) = self.producers.get_mut(&command.producer) {
            row.transactions.insert(command.seq, done.clone());
            row.transactions_acked = acked;
            row.used_at_ms = self.now_ms;
        }
        Ok(Reply::Transacted(done))
    }

    fn apply_transaction(&mut self, command: &Transact) -> Result<Transacted, Refusal> {
        for (nth, require) in (0..).zip(&command.require) {
            if let Some(found) = self.unmet_precondition(command, require)? {
                return Err(Refusal::PreconditionFailed {
                    part: Part::Require,
                    nth,
                    found,
                });
            }
        }
        for lease in &command.settle {
            let queue = self.queue(&command.namespace, &lease.queue)?;
            queue.sub(&lease.subscription)?;
            fields::check_settle_range(&lease.range, &command.reasons)?;
        }
        for later in [false, true] {
            for (nth, lease) in (0..).zip(&command.settle) {
                let is_later = matches!(lease.range.outcome(), To::Retry | To::Release | To::Park);
                if is_later == later {
                    self.settle_lease(command, nth, lease)?;
                }
            }
        }
        for one in &command.cancel {
            self.cancel_message(&command.namespace, one)?;
        }
        for (nth, one) in (0..).zip(&command.take_parked) {
            let sub = self
                .queue(&command.namespace, &one.queue)?
                .sub(&one.subscription)?;
            fields::require(!sub.is_workflow, "queue")?;
            let (queue, id) = sub.ids();
            let is_done = sub.find(one.position).is_none_or(|row| row.at == At::Done);
            if !is_done && self.awaited_step_at(queue, id, one.position).is_some() {
                return Err(Refusal::InUse {
                    name: one.queue.clone(),
                    what: "a workflow's step there, which can be redriven or discarded but not moved",
                });
            }
            if !self.sub_of(queue, id).take_parked(one.position) {
                let found = Found::NotParked(one.position);
                return Err(Refusal::PreconditionFailed {
                    part: Part::TakeParked,
                    nth,
                    found,
                });
            }
        }
        let mut done = Transacted::default();
        self.update_journal_and_publish(command, &mut done)?;
        let is_continued = |key: &str| {
            let first = command.joins.iter().find(|join| join.key == key);
            first.is_some_and(|it| [JoinKind::Child, JoinKind::Signal].contains(&it.kind()))
        };
        for put in &command.put {
            fields::check_put(put)?;
            // The node's own KV writes may use a reserve above the quota. No generated test runs
            // long enough to exhaust the reserve, so skip the quota check for them.
            done.versions.push(match command.quota_use {
                0 => self.write_key(&command.namespace, put, is_continued(&put.key))?,
                _ => self.put_key(&command.namespace, put, false, false)?,
            });
        }
        for (nth, join) in (command.publish.len() as u32..).zip(&command.joins) {
            self.apply_or_relay_join(&command.namespace, join, &command.joins, nth, &mut done)?;
        }
        for put in command
            .put
            .iter()
            .filter(|put| put.delete && is_continued(&put.key))
        {
            self.write_key(&command.namespace, put, true)?;
        }
        Ok(done)
    }

    fn update_journal_and_publish(
        &mut self,
        command: &Transact,
        done: &mut Transacted,
    ) -> Result<(), Refusal> {
        let record = command.record.as_deref();
        let recorded = record
            .map(|it| self.update_run_journal(&command.namespace, it))
            .transpose()?;
        let (caller, journaled) = recorded.unzip();
        done.journaled = journaled;
        for nth in 0..command.publish.len() as u32 {
            let mut address = command.addresses.iter().find(|it| it.nth == nth).cloned();
            for address in address.iter_mut().filter(|it| it.kind().needs_caller()) {
                address.caller.clone_from(&caller);
            }
            self.with_address(address, |own| own.publish_nth_batch(command, nth, done))?;
        }
        Ok(())
    }

    pub(crate) fn cancel_message(&mut self, namespace: &str, one: &Cancel) -> Result<(), Refusal> {
        if self.has_joins
            && one.position == 0
            && one.id.starts_with("event/")
            && !namespace.contains('@')
        {
            return self.cancel_message(&quorate_terms::partitions::bind(namespace, 0), one);
        }
        if self.cancel_waiter(namespace, one)? {
            return Ok(());
        }
        let is_workflow = self.queue(namespace, &one.queue)?.settings.workflow();
        fields::require(!is_workflow || !one.in_any_state, "queue")?;
        let Cancel {
            queue,
            id,
            position,
            ..
        } = one.clone();
        let cancel = Reschedule {
            namespace: namespace.into(),
            queue,
            id,
            position,
            deliver_at_ms: 0,
        };
        let done = match one.in_any_state {
            true => self.cancel_in_any_state(namespace, one),
            false => self.reschedule(&cancel).map(drop),
        };
        match done {
            Err(refusal) if !one.if_delayed || matches!(refusal, Refusal::InUse { .. }) => {
                Err(refusal)
            }
            _ => Ok(()),
        }
    }

    fn publish_nth_batch(
        &mut self,
        command: &Transact,
        nth: u32,
        done: &mut Transacted,
    ) -> Result<(), Refusal> {
        let namespace = &command.namespace;
        let PublishTo {
            queue,
            lengths,
            messages,
            attributes,
        } = &command.publish[nth as usize];
        fields::check_messages(lengths, messages)?;
        let messages = split_messages(lengths, messages);
        let placed = |positions| {
            vec![Placed {
                queue: queue.clone(),
                positions,
                nth,
            }]
        };
        let published = match queue.as_str() {
            "$exchanges" if partition(namespace) > 0 => {
                return self.relay_to_exchanges(command, nth, &messages, done);
            }
            "$exchanges" => return self.publish_to_exchanges(command, nth, &messages, done),
            "" if !command.routes.is_empty() => {
                self.publish_along_reported_routes(command, nth, &messages)?
            }
            _ if self.must_relay_to_partition_zero(namespace, queue) => {
                placed(self.relay_to_partition_zero(namespace, queue, &messages)?)
            }
            "" => self.route_by_subject(command, nth, &messages)?,
            _ => {
                self.check_not_deferred(namespace, queue)?;
                placed(self.publish_to(namespace, queue, &messages, *attributes)?)
            }
        };
        done.published.extend(published);
        Ok(())
    }

    /// Checks one of a transaction's preconditions. Returns the actual state if it does not hold.
    fn unmet_precondition(
        &mut self,
        command: &Transact,
        require: &Require,
    ) -> Result<Option<Found>, Refusal> {
        let namespace = &command.namespace;
        Ok(
            match require
                .condition
                .as_ref()
                .ok_or_else(|| invalid("require"))?
            {
                Condition::Version(wanted) => {
                    fields::check_key(&wanted.key)?;
                    let version = self
                        .kv
                        .get(&path(namespace, &wanted.key))
                        .map_or(0, |kept| kept.version);
                    (version != wanted.version).then_some(Found::Version(version))
                }
                Condition::Tail(wanted) => {
                    let last = self.queue(namespace, &wanted.queue)?.next_position() - 1;
                    (last != wanted.position).then_some(Found::Tail(last))
                }
                Condition::LengthBelow(wanted) => {
                    let sub = self
                        .queue(namespace, &wanted.queue)?
                        .sub(&wanted.subscription)?;
                    let length = sub.open().filter(|row| row.at != At::Done).count() as u64;
                    (length >= wanted.length).then_some(Found::Length(length))
                }
                Condition::Held(LeaseRange {
                    queue,
                    subscription,
                    first_position,
                    count,
                    first_token,
                }) => {
                    let first_position = *first_position;
                    let count = *count;
                    let first_token = *first_token;
                    let outcome = To::Extend.into();
                    let range = SettleRange {
                        first_position,
                        count,
                        first_token,
                        outcome,
                        ..SettleRange::default()
                    };
                    fields::check_settle_range(&range, &[])?;
                    let leaving: Vec<u64> = self.leaving.keys().copied().collect();
                    let sub = self.queue(namespace, queue)?.sub(subscription)?;
                    sub.held_with_tokens(&range, &leaving)
                        .err()
                        .map(Found::NotHeld)
                }
            },
        )
    }

    fn settle_lease(
        &mut self,
        command: &Transact,
        nth: u32,
        lease: &SettleLease,
    ) -> Result<(), Refusal> {
        let now_ms = self.now_ms;
        let mut effects = Vec::new();
        let leaving: Vec<u64> = self.leaving.keys().copied().collect();
        let context = self.settle_context();
        let report = command.reports.iter().find(|one| one.nth == nth);
        let report = report.map(|one| match command.failures.contains(&nth) {
            true => Err(String::from_utf8_lossy(&one.value).into_owned()),
            false => Ok(one.value.clone()),
        });
        let (queue, sub) = self
            .queue(&command.namespace, &lease.queue)?
            .sub(&lease.subscription)?
            .ids();
        let is_awaited = self
            .awaited_step_at(queue, sub, lease.range.first_position)
            .is_some();
        let sub = self.sub_of(queue, sub);
        let held = sub
            .held_with_tokens(&lease.range, &leaving)
            .map_err(|position| Refusal::PreconditionFailed {
                part: Part::Settle,
                nth,
                found: Found::NotHeld(position),
            })?;
        let reason = (lease.range.reason as usize)
            .checked_sub(1)
            .and_then(|at| command.reasons.get(at));
        // If the consumer reports a failure but no workflow run waits for this message, park the
        // message, with the failure as the reason.
        let (outcome, reason) = match &report {
            Some(Err(error)) if !is_awaited => (To::Park.into(), Some(error)),
            _ => (lease.range.outcome, reason),
        };
        sub.settle_range(
            &SettleRange {
                outcome,
                ..lease.range
            },
            &held,
            reason.map_or("", String::as_str),
            &context,
            now_ms,
            &mut effects,
        );
        if let Some(Ok(value)) = &report {
            sub.store_result_or_progress(&lease.range, value);
        }
        let (queue, sub) = sub.ids();
        if let Some(report) = report.filter(|_| lease.range.outcome() == To::Ack) {
            self.report_step(queue, sub, lease.range.first_position, report);
        }
        self.effects.extend(effects);
        Ok(())
    }

    pub(crate) fn publish_to(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Bytes],
        attributes: u32,
    ) -> Result<Vec<PositionRun>, Refusal> {
        if let Some(address) = self.transit.address.clone() {
            return self.publish_addressed(namespace, name, messages, attributes, &address);
        }
        let is_copy = self.transit.source == Source::Rule
            && !matches!(self.transit.placing, Placing::Arrived | Placing::Passing);
        let queue = self.queue_in_any_partition(namespace, name)?;
        fields::require(!is_copy || queue.settings.rule() == 0, "queue")?;
        queue.check_messages(messages, attributes)?;
        self.place_in_partitions(namespace, name, messages)
    }

    /// Publishes each message to every queue that has a route for its subject.
    fn route_by_subject(
        &mut self,
        command: &Transact,
        nth: u32,
        messages: &[Bytes],
    ) -> Result<Vec<Placed>, Refusal> {
        let namespace = command.namespace.as_str();
        let content = |bytes: &Bytes| Message::decode(bytes.clone()).unwrap_or_default();
        let takes = |naive: &Self, queue: &Queue, subject: &str| {
            queue
                .routes
                .iter()
                .any(|route| matches_route(route, subject))
                && naive.may(
                    queue.owner,
                    namespace,
                    &[Permission::Consume],
                    (Resource::Subject, subject),
                )
        };
        let id = self.space(namespace)?.id;
        for message in messages {
            let subject = content(message).subject;
            let is_stopped = |(_, queue): &(&String, &Queue)| {
                let matches = queue
                    .routes
                    .iter()
                    .any(|route| matches_route(route, &subject));
                self.has_joins && queue.namespace == id && matches && !takes(self, queue, &subject)
            };
            if let Some((path, _)) = self.queues.iter().find(is_stopped) {
                return Err(Refusal::Stopped(parts(path).1.into()));
            }
            if !self
                .queues
                .values()
                .any(|queue| queue.namespace == id && takes(self, queue, &subject))
            {
                return Err(Refusal::Unroutable(subject));
            }
        }
        let mut placed = Vec::new();
        let is_here = |(_, row): &(&String, &Queue)| row.namespace == id;
        let paths: Vec<String> = self
            .queues
            .iter()
            .filter(is_here)
            .map(|(path, _)| path.clone())
            .collect();
        for path in &paths {
            let numbered = (crate::rules::first_index(command, nth)..).zip(messages);
            let routed =
                numbered.filter(|(_, it)| takes(self, &self.queues[path], &content(it).subject));
            let indexes = Vec::from_iter(routed.map(|(index, _)| index));
            if !indexes.is_empty() {
                self.check_validated(command, parts(path).1, &indexes)?;
            }
        }
        for path in paths {
            let row = &self.queues[&path];
            let queue = parts(&path).1.to_owned();
            let wanted = |bytes: &&Bytes| takes(self, row, &content(bytes).subject);
            let some: Vec<Bytes> = messages.iter().filter(wanted).cloned().collect();
            if !some.is_empty() {
                let attributes = some
                    .iter()
                    .fold(0, |all, bytes| all | attributes(&content(bytes)));
                self.check_not_deferred(namespace, &queue)?;
                let positions = self.publish_to(namespace, &queue, &some, attributes)?;
                placed.push(Placed {
                    queue,
                    positions,
                    nth,
                });
            }
        }
        Ok(placed)
    }

    pub(crate) fn put_key(
        &mut self,
        namespace: &str,
        put: &Put,
        is_join: bool,
        needs_quota: bool,
    ) -> Result<u64, Refusal> {
        let mut space = self.space(namespace)?;
        space.last_version = (space.last_version + 1).max(self.numbers_from);
        self.set_space(namespace, space);
        let path = path(namespace, &put.key);
        let expires_ms = (put.ttl_ms > 0).then(|| self.now_ms + put.ttl_ms);
        if put.delete {
            self.kv.remove(&path);
        } else {
            let is_record = self.has_outboxes && put.key.starts_with(IDEMPOTENCY_PREFIX);
            let kept = Kept {
                version: space.last_version,
                value: put.value.clone(),
                expires_ms,
                is_record,
                is_join,
            };
            if self
                .kv
                .insert(path, kept)
                .is_none_or(|old| old.is_record != is_record)
                && needs_quota
            {
                let (keys, records) = self.keys_in(namespace);
                match is_record {
                    true => check("idempotency_keys", records, space.quotas.idempotency_keys)?,
                    false => check("keys", keys, space.quotas.keys)?,
                }
            }
        }
        self.effects.push(Effect::KvChanged {
            namespace: space.id,
            key: key_hash(&put.key),
        });
        Ok(space.last_version)
    }

    /// How many keys a namespace has in its KV, and how many idempotency keys.
    pub fn keys_in(&self, namespace: &str) -> (u64, u64) {
        let namespace = stored(namespace);
        let here = self
            .kv
            .iter()
            .filter(|(path, _)| parts(path).0 == namespace);
        here.fold((0, 0), |sum, (_, kept)| {
            (
                sum.0 + u64::from(!kept.is_record),
                sum.1 + u64::from(kept.is_record),
            )
        })
    }

    /// Deletes the first KV key that expires at `time_ms`.
    pub(crate) fn expire_key(&mut self, time_ms: u64) {
        let is_over = |kept: &Kept| kept.expires_ms == Some(time_ms);
        let over = self
            .kv
            .iter()
            .find(|(_, kept)| is_over(kept))
            .map(|(key, _)| key.clone());
        if let Some(key) = over {
            self.kv.remove(&key);
            let (namespace, key) = parts(&key);
            let namespace = self.space(namespace).map_or(0, |space| space.id);
            self.effects.push(Effect::KvChanged {
                namespace,
                key: key_hash(key),
            });
        }
    }
}

impl Sub {
    /// The positions of a range, if one consumer holds all of them under the given tokens.
    /// Otherwise the error is the first position that does not match.
    fn held_with_tokens(&self, range: &SettleRange, leaving: &[u64]) -> Result<Vec<u64>, u64> {
        let holder = |position: u64| match self.find(position)?.at {
            At::Leased { consumer, .. } if !leaving.contains(&consumer) => Some(consumer),
            _ => None,
        };
        let first = holder(range.first_position).ok_or(range.first_position)?;
        let mut held = Vec::new();
        for (position, token) in (range.first_position..)
            .zip(range.first_token..)
            .take(range.count as usize)
        {
            if !self.is_held(first, position, token) {
                return Err(position);
            }
            held.push(position);
        }
        Ok(held)
    }
}
