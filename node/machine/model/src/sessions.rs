//! Consumer sessions in the reference model.

use quorate_machine::command::{Attach, Away, Credit, Detach, Order, Role};
use quorate_machine::effect::Effect;
use quorate_machine::reply::{Attached, Outcome, Refusal, Reply};
use quorate_machine::tables::EventKind;
use quorate_machine::work::{Kind, Step};

use crate::fields;
use crate::naive::{At, Consumer, Naive, Sub, invalid, take_step};
use crate::namespaces::check;

/// The maximum credit of a consumer in a totally ordered subscription, or in one that allows
/// several leases per key. Requeueing one message there may revoke all the consumer's leases at
/// once, and this limit bounds that work.
const TOTAL_CREDIT_MAX: u32 = 768;

impl Sub {
    /// The credit that a consumer is granted when it requests `credit`.
    fn granted_credit(&self, credit: u32) -> u32 {
        let go_back_together = match self.order() {
            Order::Total => true,
            Order::Key => self.settings.per_key_inflight > 1,
            Order::None | Order::Unspecified => false,
        };
        if go_back_together {
            credit.min(TOTAL_CREDIT_MAX)
        } else {
            credit
        }
    }
}

impl Sub {
    /// Releases a message whose consumer's session has ended.
    fn release_message(&mut self, position: u64, died: bool, now_ms: u64) {
        self.trace(position, EventKind::Released, "");
        match died {
            true => self.count_consumer_death(position, now_ms),
            false => self.requeue(position, At::Ready, now_ms),
        };
    }
}

impl Naive {
    pub(crate) fn attach(&mut self, command: &Attach) -> Outcome {
        let (session_timeout_ms, credit_bytes) = fields::check_attach(command)?;
        let space = self.space(&command.namespace)?;
        let held = self.held_in(&command.namespace, space.id).consumers;
        let queue = self.queue(&command.namespace, &command.queue)?;
        let queue_id = queue.id;
        let is_partitioned = queue.partitioning.is_some();
        let sub = queue.sub(&command.subscription)?;
        let sub_id = sub.id;
        let settings = sub.settings;
        let is_workflow = sub.is_workflow;
        let credit = sub.granted_credit(command.credit);
        let is_it = |row: &Consumer| row.namespace == space.id && row.session == command.session;
        let known = self
            .consumers
            .iter()
            .find(|(_, row)| is_it(row))
            .map(|(id, _)| *id);
        self.check_role(queue_id, sub_id, known, command)?;
        fields::require(!is_workflow || command.executes_runs, "queue")?;
        fields::require(is_workflow || !command.executes_runs, "workflow")?;
        fields::require(command.role() != Role::Exclusive || !is_partitioned, "role")?;
        if known.is_some_and(|id| {
            (self.consumers[&id].queue, self.consumers[&id].sub) != (queue_id, sub_id)
        }) {
            return Err(invalid("session"));
        }
        // If the session's subscription was deleted, finish ending the session before its name is
        // reused.
        let over = self
            .ending
            .iter()
            .find(|(_, row)| is_it(row))
            .map(|(id, _)| *id);
        if known.is_none() {
            check(
                "consumers",
                held + 1 - u64::from(over.is_some()),
                space.quotas.consumers,
            )?;
        }
        if let Some(consumer) = over {
            self.ending.remove(&consumer);
            self.effects.push(Effect::Ended { consumer });
        }
        let consumer = known.unwrap_or_else(|| {
            self.last_consumer += 1;
            self.last_consumer
        });
        let row = self.consumers.entry(consumer).or_insert(Consumer {
            namespace: space.id,
            session: command.session.clone(),
            queue: queue_id,
            sub: sub_id,
            generation: 0,
            credit: 0,
            credit_bytes: 0,
            session_timeout_ms: 0,
            away: Away::No,
            label: String::new(),
            role: Role::Passive,
            priority: 0,
            discards: false,
        });
        row.priority = command.priority;
        row.discards = command.discards;
        row.away = Away::No;
        row.label = command.name.clone();
        let was_active = std::mem::replace(&mut row.role, command.role()) != Role::Passive;
        row.generation += 1;
        row.credit = credit;
        row.credit_bytes = credit_bytes;
        row.session_timeout_ms = session_timeout_ms;
        let generation = row.generation;
        self.effects.push(Effect::Attached {
            consumer,
            generation,
            session_timeout_ms,
        });
        let sub = self.sub_of(queue_id, sub_id);
        let leases = sub
            .held(consumer)
            .into_iter()
            .map(|position| sub.lease(position))
            .collect();
        self.update_expiry_or_auto_delete(queue_id, was_active);
        self.attached_once.extend(command.once.then_some(consumer));
        Ok(Reply::Attached(Attached {
            consumer,
            generation,
            resumed: known.is_some(),
            settings,
            leases,
        }))
    }

    /// Sets a one-shot consumer's credit to 0 once it has received messages. Applies to consumers
    /// that attached with `once` in this Raft entry. Only effects from index `from` on count.
    pub(crate) fn revoke_one_shot_credit(&mut self, from: usize) {
        for id in std::mem::take(&mut self.attached_once) {
            let is_own =
                |it: &Effect| matches!(it, Effect::Assigned { consumer, .. } if *consumer == id);
            if self.effects[from..].iter().any(is_own) {
                self.consumers.entry(id).and_modify(|row| row.credit = 0);
            }
        }
    }

    /// The consumers that attached with `discards`: a message that they park is discarded instead.
    pub(crate) fn discarding_consumers(&self) -> Vec<u64> {
        let parks = |id| {
            self.queues
                .values()
                .any(|queue| queue.id == id && queue.declared.parks_rejects())
        };
        self.consumers
            .iter()
            .filter(|(_, row)| row.discards && !parks(row.queue))
            .map(|(id, _)| *id)
            .collect()
    }

    fn unfenced_consumer(
        &mut self,
        consumer: u64,
        generation: u64,
    ) -> Result<&mut Consumer, Refusal> {
        let row = self
            .consumers
            .get_mut(&consumer)
            .ok_or(Refusal::UnknownConsumer)?;
        if row.generation != generation {
            return Err(Refusal::ConsumerFenced {
                given: generation,
                current: row.generation,
            });
        }
        Ok(row)
    }

    pub(crate) fn set_credit(&mut self, command: &Credit) -> Outcome {
        fields::check_credit(command.credit)?;
        let row = self.unfenced_consumer(command.consumer, command.generation)?;
        let queue = row.queue;
        let sub = row.sub;
        let credit = self.sub_of(queue, sub).granted_credit(command.credit);
        let row = self.unfenced_consumer(command.consumer, command.generation)?;
        row.credit = credit;
        row.away = command.away();
        Ok(Reply::Done)
    }

    pub(crate) fn detach(&mut self, command: &Detach) -> Outcome {
        let Detach {
            consumer,
            generation,
            died,
        } = *command;
        let row = self.unfenced_consumer(consumer, generation)?;
        let queue = row.queue;
        let number = row.sub;
        let now_ms = self.now_ms;
        let sub = self.sub_of(queue, number);
        // Releasing this consumer's messages revokes no other leases, because no other consumer
        // holds messages that are ordered after them.
        let held = sub.held(consumer);
        let is_left = |step: &Step| step.kind == Kind::Leaving && step.first == consumer;
        let left = take_step(&mut self.told, is_left).map(|step| step.end);
        let sub = self.sub_of(queue, number);
        for position in held
            .into_iter()
            .filter(|position| left.is_none_or(|left| *position < left))
        {
            sub.release_message(position, died, now_ms);
        }
        if left.is_some() {
            self.leaving.insert(consumer, (queue, number, died));
        }
        self.sub_of(queue, number).following.remove(&consumer);
        let was_active = self
            .consumers
            .remove(&consumer)
            .is_some_and(|row| row.role != Role::Passive);
        self.effects.push(Effect::Ended { consumer });
        self.update_expiry_or_auto_delete(queue, was_active);
        Ok(Reply::Done)
    }

    /// In a tick, releases the leases of ended consumers, as far as the real state machine reports.
    /// Returns true if none remain.
    pub(crate) fn release_ended_leases(&mut self) -> bool {
        let some = !self.leaving.is_empty();
        let mut steps = 0;
        while let Some(step) = take_step(&mut self.told, |step| step.kind == Kind::Released) {
            steps += 1;
            let now_ms = self.now_ms;
            self.left_behind.remove(&step.first);
            let Some((queue, sub, died)) = self.leaving.get(&step.first).copied() else {
                continue;
            };
            let sub = self.sub_of(queue, sub);
            for position in sub
                .held(step.first)
                .into_iter()
                .filter(|position| *position < step.end)
            {
                sub.release_message(position, died, now_ms);
            }
            if sub.held(step.first).is_empty() {
                self.leaving.remove(&step.first);
            }
        }
        if some && steps == 0 {
            self.record_mismatch("nothing was released of what ended consumers hold".into());
        }
        // A tick also cleans up ended consumers whose subscription was deleted. The real state
        // machine handles at least one consumer per tick. So if it reported no released leases, it
        // has finished that cleanup too.
        if steps == 0 {
            self.left_behind.clear();
        }
        self.leaving.is_empty() && self.left_behind.is_empty()
    }

    /// Drops the pending lease releases of ended consumers whose subscription is gone. Call it when
    /// a subscription is deleted, or gets a new id from a seek or purge.
    pub(crate) fn forget_ended_consumers(&mut self, is_gone: impl Fn((u64, u32)) -> bool) {
        let gone = self
            .leaving
            .extract_if(.., |_, (queue, sub, _)| is_gone((*queue, *sub)));
        self.left_behind.extend(gone.map(|(consumer, _)| consumer));
    }
}
