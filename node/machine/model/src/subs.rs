//! Subscriptions in the reference model: create, update, seek, delete, and scanning of messages.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::command::{
    CreateSub, DeleteSub, Filter, Forward, ForwardOn, Order, Pause, Seek, Settings, Start,
    StartKind, SubOptions, UpdateSub,
};
use quorate_machine::effect::{Effect, Lease};
use quorate_machine::read::Counts;
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::tables::EventKind;
use quorate_machine::work::{Kind, Step};

use crate::event::Event;
use crate::naive::{At, Consumer, Message, Naive, Queue, Row, Sub, invalid, take_step};
use crate::namespaces::check;
use crate::workflows::validate::resolve_sub_settings;
use crate::{fields, filter};

/// The most subscriptions per queue.
const SUBSCRIPTIONS_MAX: usize = 256;
/// How far ahead of the cluster's clock a subscription's start time may be.
const START_AHEAD_MS_MAX: u64 = 60_000;

/// A subscription to create, with validated settings.
pub(crate) struct NewSub<'a> {
    pub(crate) queue: &'a str,
    pub(crate) name: &'a str,
    pub(crate) settings: Settings,
    pub(crate) filter: Option<Filter>,
    pub(crate) forward: Forward,
    pub(crate) owner: u64,
}

impl Sub {
    /// The queue id and the subscription id.
    pub(crate) fn ids(&self) -> (u64, u32) {
        (self.queue, self.id)
    }

    /// Adds the subscription's state for a new message, marked as not scanned yet.
    pub(crate) fn add_row(&mut self, message: &Message) {
        self.rows.push(Row {
            position: self.before + self.rows.len() as u64 + 1,
            key: message.content.key.clone(),
            priority: if self.order() == Order::None {
                message.priority
            } else {
                0
            },
            due_ms: message.due_ms,
            expires_ms: message.expires_ms(),
            at: if message.is_lost {
                At::Done
            } else {
                At::Unseen
            },
            attempt: 1,
            deaths: 0,
            leases: 0,
            failures: Vec::new(),
            id: message.content.id.clone(),
            headers: message.content.headers.clone(),
            tenant: 0,
            progress: bytes::Bytes::new(),
            is_kept: false,
            was_interrupted: false,
            outcome: None,
        });
    }

    /// Takes a message into the subscription by giving it its initial delivery state. All earlier
    /// messages must be scanned already.
    pub(crate) fn scan_message(
        &mut self,
        message: &Message,
        position: u64,
        is_wanted: bool,
        now_ms: u64,
    ) {
        let expires_ms = message.expires_ms();
        let at = if !is_wanted || !filter::matches_filter(self.filter.as_ref(), &message.content) {
            At::Done
        } else if expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms) {
            self.counts.expired += 1;
            self.trace(position, EventKind::Expired, "");
            self.trigger_forward(position, ForwardOn::Expired);
            At::Done
        } else if message.due_ms > now_ms {
            At::Delayed
        } else {
            At::Ready
        };
        let row = self.row_mut(position);
        row.at = at;
        row.due_ms = message.due_ms;
        row.expires_ms = expires_ms;
    }
}

impl Queue {
    /// Resolves a subscription's start setting to the first position to deliver.
    fn resolve_start(&self, start: &Start, now_ms: u64) -> Result<u64, Refusal> {
        let first = self.first_stored();
        let next = self.next_position();
        match StartKind::try_from(start.kind) {
            Err(_) => Err(invalid("start")),
            Ok(StartKind::Unspecified | StartKind::Earliest) => Ok(first),
            Ok(StartKind::Latest) => Ok(next),
            Ok(StartKind::Position) if (first..=next).contains(&start.at) => Ok(start.at),
            Ok(StartKind::Position) => Err(Refusal::OutOfRange {
                position: start.at,
                first,
                next,
            }),
            Ok(StartKind::Time) if start.at > now_ms + START_AHEAD_MS_MAX => Err(invalid("start")),
            Ok(StartKind::Time) => {
                let is_later = |position: u64| {
                    self.is_stored(position) && self.message(position).published_at_ms >= start.at
                };
                Ok((first..next)
                    .find(|position| is_later(*position))
                    .unwrap_or(next))
            }
        }
    }

    /// Resets a subscription's delivery states, and scans the messages from `start` on. The scan
    /// stops where the real state machine reports, or at the end if the model runs alone.
    fn rescan_from(&self, sub: &mut Sub, start: u64, now_ms: u64, told: &mut Option<Vec<Step>>) {
        self.messages
            .iter()
            .for_each(|message| sub.add_row(message));
        sub.rows
            .iter_mut()
            .filter(|row| row.position < start)
            .for_each(|row| row.at = At::Done);
        let all = told.is_none();
        let to = match take_step(told, |step| {
            step.kind == Kind::Begun && step.queue == self.id
        }) {
            Some(step) => step.end,
            None if all => self.next_position(),
            None => start,
        };
        self.scan_up_to(sub, to, now_ms);
    }

    /// Scans a subscription's unscanned messages up to a position.
    pub(crate) fn scan_up_to(&self, sub: &mut Sub, to: u64, now_ms: u64) {
        let is_next = |row: &&Row| row.at == At::Unseen && row.position < to;
        let positions: Vec<u64> = sub.open().filter(is_next).map(|row| row.position).collect();
        for position in positions {
            let is_there = self.is_stored(position) && !self.is_superseded(position);
            sub.scan_message(self.message(position), position, is_there, now_ms);
        }
    }

    pub(crate) fn add_sub(
        &mut self,
        new: NewSub<'_>,
        start: &Start,
        now_ms: u64,
        told: &mut Option<Vec<Step>>,
    ) -> Result<(), Refusal> {
        let start = self.resolve_start(start, now_ms)?;
        self.last_sub += 1;
        let mut sub = Sub {
            namespace: self.namespace,
            queue: self.id,
            id: self.last_sub,
            settings: new.settings,
            filter: new.filter,
            forward: new.forward,
            owner: new.owner,
            names: (new.queue.into(), new.name.into()),
            given_up: Vec::new(),
            dead_letters: false,
            single_active: false,
            is_workflow: self.settings.workflow(),
            free_credit: 0,
            counts_leases: false,
            revision: 1,
            is_paused: false,
            cut: Default::default(),
            before: self.before,
            rows: Vec::new(),
            done_up_to: 0,
            parked_keys: BTreeSet::new(),
            last_token: self.last_token,
            numbers_from: self.numbers_from,
            served_last: 0,
            following: BTreeMap::new(),
            counts: Counts::default(),
            options: SubOptions::default(),
            had_limits: false,
            buckets: BTreeMap::new(),
            statuses: BTreeMap::new(),
            traced: Vec::new(),
        };
        self.rescan_from(&mut sub, start, now_ms, told);
        self.subs.insert(new.name.into(), sub);
        Ok(())
    }
}

impl Sub {
    /// After a seek or purge, moves consumers to the subscription's new id and revokes their
    /// leases. Moves the consumers that the real state machine reports, or all if the model runs
    /// alone. Returns the number of reports used.
    pub(crate) fn migrate_consumers(
        &mut self,
        told: &mut Option<Vec<Step>>,
        number: u32,
        effects: &mut Vec<Effect>,
    ) -> usize {
        let queue = self.queue;
        let mut steps = 0;
        let is_here =
            |step: &Step| (step.kind, step.queue, step.sub) == (Kind::Followed, queue, number);
        if told.is_none() {
            for (consumer, leases) in std::mem::take(&mut self.following) {
                effects.extend(leases.into_iter().map(|lease| Effect::Revoked {
                    consumer,
                    lease,
                    is_removed: false,
                }));
            }
        }
        while let Some(step) = take_step(told, is_here) {
            steps += 1;
            let consumer = step.first;
            let end = step.end;
            let leases = self.following.remove(&consumer).unwrap_or_default();
            let (lost, left): (Vec<Lease>, Vec<Lease>) = leases
                .into_iter()
                .partition(|lease| lease.first_position < end);
            effects.extend(lost.into_iter().map(|lease| Effect::Revoked {
                consumer,
                lease,
                is_removed: false,
            }));
            if end != u64::MAX {
                self.following.insert(consumer, left);
            }
        }
        steps
    }
}

impl Naive {
    /// The consumers of a subscription.
    pub(crate) fn consumers_of(&self, queue: u64, sub: u32) -> Vec<u64> {
        let all = self.consumers.iter();
        all.filter(|(_, row)| (row.queue, row.sub) == (queue, sub))
            .map(|(id, _)| *id)
            .collect()
    }

    /// After a seek or purge, moves a subscription's consumers to its new id. Moves the consumers
    /// that the real state machine reports, or all if the model runs alone. Returns the number of
    /// reports used.
    pub(crate) fn migrate_sub_consumers(&mut self, queue: u64, sub: u32) -> usize {
        let mut told = self.told.take();
        let mut effects = Vec::new();
        let steps = self
            .sub_of(queue, sub)
            .migrate_consumers(&mut told, sub, &mut effects);
        self.told = told;
        self.effects.extend(effects);
        steps
    }

    /// In a tick, continues two tasks: moving consumers after a seek or purge, and ending the
    /// consumers of deleted subscriptions. Returns true if both are finished.
    pub(crate) fn continue_migrations(&mut self) -> bool {
        let is_left = |naive: &Self| {
            let mut subs = naive.queues.values().flat_map(|queue| queue.subs.values());
            !naive.ending.is_empty() || subs.any(|sub| !sub.following.is_empty())
        };
        let some = is_left(self);
        let mut steps = self.end_reported_consumers();
        // If the real state machine reports work for an unknown subscription id, that work belongs
        // to a later command of the same Raft entry.
        while let Some(Step {
            queue,
            sub,
            kind: Kind::Followed,
            ..
        }) = self.told.as_ref().and_then(|told| told.first()).copied()
            && self
                .queues
                .values()
                .any(|row| row.id == queue && row.subs.values().any(|row| row.id == sub))
        {
            match self.migrate_sub_consumers(queue, sub) {
                0 => break,
                more => steps += more,
            }
        }
        if some && steps == 0 {
            self.record_mismatch("nobody followed, and nobody ended".into());
        }
        !is_left(self)
    }

    /// Points a subscription's consumers at the new id that a seek or purge gave it.
    pub(crate) fn reassign_consumers_to_sub(&mut self, queue: u64, before: u32, after: u32) {
        let is_here = |row: &&mut Consumer| (row.queue, row.sub) == (queue, before);
        self.consumers
            .values_mut()
            .filter(is_here)
            .for_each(|row| row.sub = after);
        self.forget_ended_consumers(|place| place == (queue, before));
    }

    pub(crate) fn create_sub(&mut self, command: &CreateSub) -> Outcome {
        let now_ms = self.now_ms;
        let mut told = self.told.clone();
        let owner = self.owner;
        let space = self.space(&command.namespace)?;
        let held = self.held_in(&command.namespace, space.id).subscriptions;
        let queue = self.queue(&command.namespace, &command.queue)?;
        let settings =
            resolve_sub_settings(&queue.settings, &command.settings, command.filter.as_ref())?;
        let filter = fields::resolve_filter(command.filter.as_ref())?;
        if let Some(known) = queue.subs.get(&command.name) {
            if known.settings != settings
                || known.filter != filter
                || known.forward != command.forward
            {
                return Err(Refusal::SubscriptionExists(command.name.clone()));
            }
            return Ok(Reply::SubCreated {
                settings,
                created: false,
            });
        }
        self.check_forward_targets(&command.namespace, &command.forward)?;
        let has_quota = !self.is_exempt_from_definition_quotas(&command.namespace);
        let queue = self.queue(&command.namespace, &command.queue)?;
        fields::require(!queue.settings.workflow(), "name")?;
        if queue.settings.priorities && settings.order() != Order::None {
            return Err(invalid("order"));
        }
        if queue.subs.len() >= SUBSCRIPTIONS_MAX {
            let limit = SUBSCRIPTIONS_MAX as u64;
            return Err(Refusal::LimitReached {
                what: "subscriptions of a queue",
                limit,
            });
        }
        queue.resolve_start(&command.start, now_ms)?;
        if has_quota {
            check("subscriptions", held + 1, space.quotas.subscriptions)?;
        }
        let new = NewSub {
            queue: &command.queue,
            name: &command.name,
            settings,
            filter,
            forward: command.forward.clone(),
            owner,
        };
        let added = queue.add_sub(new, &command.start, now_ms, &mut told);
        self.told = told;
        added.map(|()| Reply::SubCreated {
            settings,
            created: true,
        })
    }

    pub(crate) fn update_sub(&mut self, command: &UpdateSub) -> Outcome {
        let forward = self.check_forward_targets(&command.namespace, &command.forward);
        let owner = self.owner;
        let queue = self.queue(&command.namespace, &command.queue)?;
        let of_queue = queue.settings;
        let sub = queue.sub(&command.name)?;
        let settings = resolve_sub_settings(&of_queue, &command.settings, command.filter.as_ref())?;
        let filter = fields::resolve_filter(command.filter.as_ref())?;
        fields::check_revision(command.revision, sub.revision)?;
        if settings.order != sub.settings.order {
            return Err(invalid("order"));
        }
        if settings.per_key_inflight != sub.settings.per_key_inflight {
            return Err(invalid("per_key_inflight"));
        }
        if sub.forward != command.forward {
            forward?;
            sub.owner = owner;
        }
        if (sub.settings, &sub.filter, &sub.forward) != (settings, &filter, &command.forward) {
            sub.settings = settings;
            sub.filter = filter;
            sub.forward = command.forward.clone();
            sub.revision += 1;
        }
        Ok(Reply::Updated {
            revision: sub.revision,
        })
    }

    pub(crate) fn delete_sub(&mut self, command: &DeleteSub) -> Outcome {
        let queue = self.queue(&command.namespace, &command.queue)?;
        queue.sub(&command.name)?;
        if queue.subs.len() == 1 {
            return Err(Refusal::LastSubscription);
        }
        self.remove_sub(&command.namespace, &command.queue, &command.name)
    }

    pub(crate) fn remove_sub(&mut self, namespace: &str, queue: &str, name: &str) -> Outcome {
        let queue = self.queue(namespace, queue)?;
        let queue_id = queue.id;
        let Sub {
            id: sub,
            last_token,
            ..
        } = *queue.sub(name)?;
        queue.last_token = queue.last_token.max(last_token);
        queue.subs.retain(|_, row| row.id != sub);
        queue.is_unswept = true;
        self.end_consumers(queue_id, Some(sub));
        self.update_expiry_or_auto_delete(queue_id, false);
        Ok(Reply::Done)
    }

    pub(crate) fn pause(&mut self, command: &Pause) -> Outcome {
        self.queue(&command.namespace, &command.queue)?
            .sub(&command.name)?
            .is_paused = command.paused;
        Ok(Reply::Done)
    }

    pub(crate) fn seek(&mut self, command: &Seek) -> Outcome {
        let now_ms = self.now_ms;
        self.collect_finished();
        let mut told = self.told.clone();
        let old = self
            .queue(&command.namespace, &command.queue)?
            .sub(&command.name)?
            .clone();
        fields::require(!old.is_workflow, "queue")?;
        let consumers = self.consumers_of(old.queue, old.id);
        let queue = self.queue(&command.namespace, &command.queue)?;
        let position = queue.resolve_start(&command.to, now_ms)?;
        // A consumer may still be moving after the previous seek. It has received no leases since,
        // so keep its existing list of leases to revoke.
        let mut following = old.following.clone();
        for consumer in &consumers {
            let held = || {
                old.held(*consumer)
                    .into_iter()
                    .map(|position| old.lease(position))
                    .collect()
            };
            following.entry(*consumer).or_insert_with(held);
        }
        // A seek keeps the consumers, the settings, the trace and the token counter.
        let mut sub = Sub {
            rows: Vec::new(),
            done_up_to: 0,
            parked_keys: BTreeSet::new(),
            following,
            counts: Counts::default(),
            cut: crate::partitions::Cut {
                checked: 0,
                ..old.cut
            },
            ..old
        };
        let mut steps = told.clone();
        let mut revoked = Vec::new();
        sub.migrate_consumers(&mut steps, queue.last_sub + 1, &mut revoked);
        told = steps;
        let sought = queue.positions().filter(|at| *at >= position);
        let sought = sought.map(|at| Event::without_lease(at, EventKind::Sought));
        sub.traced.extend(sought);
        queue.rescan_from(&mut sub, position, now_ms, &mut told);
        queue.is_unswept = true;
        queue.last_sub += 1;
        let queue_id = queue.id;
        let before = sub.id;
        let after = queue.last_sub;
        *queue.sub(&command.name)? = Sub { id: after, ..sub };
        self.told = told;
        self.migrate_awaited_steps_from(queue_id, before, after, position);
        self.reassign_consumers_to_sub(queue_id, before, after);
        self.effects.extend(revoked);
        Ok(Reply::Sought { position })
    }
}
