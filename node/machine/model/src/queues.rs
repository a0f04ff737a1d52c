//! Creates, updates, purges and deletes queues in the reference model.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::command::{
    CreateQueue, DeleteQueue, Order, Purge, Start, StartKind, UpdateQueue,
};
use quorate_machine::effect::Effect;
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::tables::EventKind;
use quorate_machine::work::Kind;

use crate::fields;
use crate::naive::{At, Consumer, Ends, Naive, Queue, Sub, invalid, take_step};
use crate::namespaces::{check, path};
use crate::subs::NewSub;
use crate::workflows::validate;

/// The most tombstones of deleted queues that are kept.
const TOMBSTONES_MAX: usize = 100_000;

impl Naive {
    pub(crate) fn create_queue(&mut self, command: &CreateQueue) -> Outcome {
        let space = self.space(&command.namespace)?;
        let settings = validate::resolve_sub_settings(
            &command.queue,
            &command.settings,
            command.filter.as_ref(),
        )?;
        let queue = fields::resolve_queue_settings(&command.queue)?;
        let filter = fields::resolve_filter(command.filter.as_ref())?;
        if queue.priorities && settings.order() != Order::None {
            return Err(invalid("priorities"));
        }
        fields::check_routes(&command.routes)?;
        let now_ms = self.now_ms;
        let path = path(&command.namespace, &command.name);
        if let Some(known) = self.queues.get(&path) {
            let is_same = |sub: &Sub| {
                sub.settings == settings && sub.filter == filter && sub.forward == command.forward
            };
            let queue = fields::with_omitted_from(queue, &known.settings);
            let is_as_asked = known.settings == queue && known.routes == command.routes;
            if !known.subs.get("default").is_some_and(is_same) || !is_as_asked {
                return Err(Refusal::QueueExists(command.name.clone()));
            }
            let created_at_ms = known.created_at_ms;
            return Ok(Reply::QueueCreated {
                settings,
                created: false,
                created_at_ms,
                queue,
            });
        }
        self.check_forward_targets(&command.namespace, &command.forward)?;
        let is_target = self.is_forward_target(&command.namespace, &command.name);
        fields::require(queue.rule() == 0 || !is_target, "schema_id")?;
        let held = self.held_in(&command.namespace, space.id);
        if !self.is_exempt_from_definition_quotas(&command.namespace) {
            check("queues", held.queues + 1, space.quotas.queues)?;
            check(
                "subscriptions",
                held.subscriptions + 1,
                space.quotas.subscriptions,
            )?;
        }
        self.last_queue += 1;
        let begin = self
            .former
            .remove(&path)
            .map_or(space.floor, |(_, ends)| ends);
        let mut row = Queue {
            cut_check_ms: None,
            pressure: None,
            purges: 0,
            partitioning: None,
            runs: BTreeMap::new(),
            class_headers: Vec::new(),
            namespace: space.id,
            id: self.last_queue,
            settings: queue,
            routes: command.routes.clone(),
            owner: self.owner,
            revision: 1,
            created_at_ms: now_ms,
            before: begin.position,
            last_token: begin.token,
            numbers_from: self.numbers_from,
            messages: Vec::new(),
            batches: Vec::new(),
            subs: BTreeMap::new(),
            last_sub: 0,
            is_unswept: false,
            traced: Vec::new(),
            is_trace_cut: false,
            declared: Default::default(),
        };
        let start = Start {
            kind: StartKind::Latest.into(),
            at: 0,
        };
        let default = NewSub {
            queue: &command.name,
            name: "default",
            settings,
            filter,
            forward: command.forward.clone(),
            owner: self.owner,
        };
        row.add_sub(default, &start, now_ms, &mut None)?;
        self.queues.insert(path, row);
        Ok(Reply::QueueCreated {
            settings,
            created: true,
            created_at_ms: now_ms,
            queue,
        })
    }

    pub(crate) fn update_queue(&mut self, command: &UpdateQueue) -> Outcome {
        let now_ms = self.now_ms;
        let mut effects = Vec::new();
        let owner = self.owner;
        let is_target = self.is_forward_target(&command.namespace, &command.name);
        let queue = self.queue(&command.namespace, &command.name)?;
        let settings = fields::with_omitted_from(
            fields::resolve_queue_settings(&command.queue)?,
            &queue.settings,
        );
        fields::check_revision(command.revision, queue.revision)?;
        let has_order = queue.subs.values().any(|sub| sub.order() != Order::None);
        if settings.priorities && has_order {
            return Err(invalid("priorities"));
        }
        if settings.retain.latest_per_key != queue.settings.retain.latest_per_key {
            return Err(invalid("retain"));
        }
        fields::require(settings.workflow() == queue.settings.workflow(), "workflow")?;
        validate::check_workflow_settings(&settings)?;
        let gains_schema = queue.settings.rule() == 0 && settings.rule() != 0;
        fields::require(!gains_schema || !is_target, "schema_id")?;
        fields::check_routes(&command.routes)?;
        let is_new = queue.settings != settings || queue.routes != command.routes;
        let bounds_are_new = queue.settings.retain != settings.retain;
        if settings.trace_bytes != queue.settings.trace_bytes {
            // The message trace's size limit changed, so the real state machine may need a tick to
            // trim the trace.
            queue.is_trace_cut = true;
            queue.is_unswept = true;
        }
        queue.settings = settings;
        if queue.routes != command.routes {
            queue.owner = owner;
        }
        queue.routes.clone_from(&command.routes);
        queue.revision += u64::from(is_new);
        if bounds_are_new {
            queue.reapply_retention(now_ms, &mut effects);
        }
        let revision = queue.revision;
        self.effects.extend(effects);
        Ok(Reply::Updated { revision })
    }

    pub(crate) fn delete_queue(&mut self, command: &DeleteQueue) -> Outcome {
        let queue = self.queue(&command.namespace, &command.name)?;
        let id = queue.id;
        let position = queue.next_position() - 1;
        let tokens = queue.subs.values().map(|sub| sub.last_token);
        let token = tokens.fold(queue.last_token, u64::max);
        self.keep_legacy_relay_markers(id, &command.name);
        self.collect_copies_to_forward();
        self.collect_finished();
        self.topology(&command.namespace)?
            .unbind(|one| !one.to_exchange && one.target == command.name);
        self.queues.remove(&path(&command.namespace, &command.name));
        self.add_tombstone(&command.namespace, &command.name, Ends { position, token })?;
        self.end_consumers(id, None);
        self.unswept = true;
        Ok(Reply::Done)
    }

    /// Remembers a deleted queue's last position and token in a tombstone. If there are too many
    /// tombstones, the oldest is dropped, and its numbers raise the namespace's starting point for
    /// new queues.
    fn add_tombstone(&mut self, namespace: &str, name: &str, ends: Ends) -> Result<(), Refusal> {
        let mut space = self.space(namespace)?;
        if ends.position <= space.floor.position && ends.token <= space.floor.token {
            return Ok(());
        }
        space.top.position = space.top.position.max(ends.position);
        space.top.token = space.top.token.max(ends.token);
        self.set_space(namespace, space);
        self.deletions += 1;
        self.former
            .insert(path(namespace, name), (self.deletions, ends));
        if self.former.len() <= TOMBSTONES_MAX {
            return Ok(());
        }
        let oldest = self
            .former
            .iter()
            .min_by_key(|(_, (number, _))| *number)
            .map(|(name, _)| name.clone());
        if let Some((_, ends)) = oldest.and_then(|oldest| self.former.remove(&oldest)) {
            space.floor.position = space.floor.position.max(ends.position);
            space.floor.token = space.floor.token.max(ends.token);
            self.set_space(namespace, space);
        }
        Ok(())
    }

    /// Ends the consumers of a queue, or of one of its subscriptions: as many as the real state
    /// machine reports. Ticks end the rest.
    pub(crate) fn end_consumers(&mut self, queue: u64, sub: Option<u32>) {
        self.forget_ended_consumers(|place| {
            place.0 == queue && sub.is_none_or(|sub| sub == place.1)
        });
        let is_over = |row: &Consumer| row.queue == queue && sub.is_none_or(|sub| row.sub == sub);
        let ids: Vec<u64> = self.consumers.keys().copied().collect();
        for id in ids {
            if let Some(row) = self.consumers.remove(&id) {
                if is_over(&row) {
                    &mut self.ending
                } else {
                    &mut self.consumers
                }
                .insert(id, row);
            }
        }
        if self.told.is_some() {
            self.end_reported_consumers();
        } else {
            let ended: Vec<u64> = std::mem::take(&mut self.ending).into_keys().collect();
            self.effects
                .extend(ended.into_iter().map(|consumer| Effect::Ended { consumer }));
        }
    }

    /// Ends consumers of deleted subscriptions as the real state machine reports them, and returns
    /// how many. Stops at a report for a consumer that is not being ended yet. Such a report may
    /// belong to a later command of the Raft entry.
    pub(crate) fn end_reported_consumers(&mut self) -> usize {
        let mut steps = 0;
        let Self {
            told,
            ending,
            effects,
            ..
        } = self;
        while let Some(step) = take_step(told, |step| {
            step.kind == Kind::Ended && ending.contains_key(&step.first)
        }) {
            steps += 1;
            ending.remove(&step.first);
            effects.push(Effect::Ended {
                consumer: step.first,
            });
        }
        steps
    }

    pub(crate) fn purge(&mut self, command: &Purge) -> Outcome {
        let live: BTreeSet<u64> = self.consumers.keys().copied().collect();
        let has_joins = self.has_joins;
        let queue = self.queue(&command.namespace, &command.name)?;
        fields::require(!queue.settings.workflow(), "queue")?;
        queue.purges += u64::from(has_joins);
        let id = queue.id;
        (1..queue.next_position()).for_each(|position| queue.trace(position, EventKind::Purged));
        let subs: Vec<(String, u32)> = queue
            .subs
            .iter()
            .map(|(name, sub)| (name.clone(), sub.id))
            .collect();
        for sub in queue.subs.values_mut() {
            for row in sub.open_rows_mut() {
                // Keep only the messages leased to live consumers. Messages leased to an ended
                // consumer are purged like ready ones.
                if !matches!(row.at, At::Leased { consumer, .. } if live.contains(&consumer)) {
                    row.at = At::Done;
                }
            }
            sub.parked_keys.clear();
        }
        queue.is_unswept = true;
        self.mark_pending_copies_purged(id);
        for (name, before) in subs {
            // A purge gives the subscription a new id. Consumers that hold leases keep them and
            // switch at once. The others switch later, possibly over several Raft entries.
            let consumers = self.consumers_of(id, before);
            let Some(queue) = self
                .queues
                .get_mut(&path(&command.namespace, &command.name))
            else {
                continue;
            };
            queue.last_sub += 1;
            let after = queue.last_sub;
            let sub = queue.sub(&name)?;
            sub.id = after;
            for consumer in consumers {
                if sub.held(consumer).is_empty() {
                    sub.following.entry(consumer).or_default();
                }
            }
            self.reassign_consumers_to_sub(id, before, after);
            self.keep_leased_workflow_steps(id, before, after);
            self.migrate_sub_consumers(id, after);
        }
        Ok(Reply::Done)
    }
}
