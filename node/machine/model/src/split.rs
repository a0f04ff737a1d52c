//! Shard splits in the reference model. The model has no rows to copy. Instead, the test that
//! replays both shards passes the source's [`Splitting::released`] state to the target.

use std::collections::BTreeSet;

use quorate_machine::command::{EndSplit, Import, Layout, Op, Placement, Split, SplitState};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_terms::partitions::bind;

use crate::naive::Naive;
use crate::namespaces::{parts, stored};

/// A shard's state as the source or target of a split.
#[derive(Clone, Default)]
pub struct Splitting {
    /// The state of the namespaces that this shard gave up in its last split. It stays here until
    /// it is handed to the target shard.
    pub released: Option<Box<Naive>>,
    /// The state of the namespaces that the target shard takes over when it becomes active.
    pub arriving: Option<Box<Naive>>,
    /// Set while the shard is the target of a split: the id of the leader that sends the rows, and
    /// the number of `Import` commands applied.
    pub importing: Option<(u64, u64)>,
    /// The namespaces that were created in the target shard during the import. Each comes with the
    /// starting number for its positions and lease tokens.
    pub(crate) placed: Vec<(Placement, u64)>,
    /// The target shard of the last split that has ended in this shard.
    ended: u32,
    /// The namespaces that a split has moved away. The real state machine refuses their commands as
    /// `Moved` until it has deleted their rows.
    pub(crate) names: BTreeSet<String>,
    consumers: BTreeSet<u64>,
    producers: BTreeSet<u64>,
    parcels: BTreeSet<u64>,
    /// Whether the real machine still has rows of the namespaces that moved away. Set from its
    /// state.
    pub has_departed_rows: bool,
    /// Whether the current Raft entry has activated the target shard of a split. Such an entry does
    /// no background work.
    pub(crate) has_just_activated: bool,
    /// Whether the real state machine has postponed the current `EndSplit` command. It does so when
    /// the two shards' digests differ, or too many obsolete rows are left.
    pub is_release_postponed: bool,
}

impl Splitting {
    /// Forgets the namespaces that a split has moved away. Call once the real state machine has
    /// deleted their rows.
    pub fn forget_departed(&mut self) {
        self.names.clear();
        self.consumers.clear();
        self.producers.clear();
        self.parcels.clear();
    }

    pub(crate) fn belongs_to_other_shard(&self, op: &Op) -> bool {
        match op {
            Op::Import(_) | Op::SyncCatalogue(_) | Op::RaiseVersion(_) => false,
            Op::Tick(_) | Op::GiveNodeIds(_) | Op::BeginEpoch(_) => false,
            _ if self.importing.is_some() => true,
            Op::Publish(it) => self.producers.contains(&it.producer),
            Op::Transact(it) => self.producers.contains(&it.producer),
            Op::CloseProducer(it) => self.producers.contains(&it.producer),
            Op::Credit(it) => self.consumers.contains(&it.consumer),
            Op::Detach(it) => self.consumers.contains(&it.consumer),
            Op::Settle(it) => self.consumers.contains(&it.consumer),
            Op::TrimRelayed(it) => it.numbers.iter().any(|it| self.parcels.contains(it)),
            _ => false,
        }
    }
}

impl Naive {
    pub(crate) fn import(&mut self, command: &Import) -> Outcome {
        let (sender, count) = self.splitting.importing.ok_or(Refusal::Postponed)?;
        if command.number > count || count > 0 && sender != command.sender {
            return Err(Refusal::RevisionChanged {
                given: command.number,
                current: count,
            });
        }
        if command.number == count {
            self.splitting.importing = Some((command.sender, count + 1));
            self.now_ms = command.time_ms;
        }
        Ok(Reply::Done)
    }

    pub(crate) fn end_split(&mut self, command: &EndSplit) -> Outcome {
        let target = command.outcome.target;
        let is_it = |it: &&Split| (it.source, it.target) == (self.progress.shard, target);
        let split = self.layout.open_split().filter(is_it).cloned();
        let Some(split) = split.filter(|_| self.splitting.ended != target) else {
            return Err(Refusal::RevisionChanged {
                given: target.into(),
                current: self.splitting.ended.into(),
            });
        };
        if command.outcome.imports > 0 {
            if self.splitting.is_release_postponed || split.state() != SplitState::Copying {
                return Err(Refusal::Postponed);
            }
            self.hand_over_namespaces(&split.names().map(Into::into).collect());
        }
        self.splitting.ended = target;
        Ok(Reply::Done)
    }

    pub(crate) fn hand_over_namespaces(&mut self, names: &BTreeSet<String>) {
        let ids = BTreeSet::from_iter(names.iter().map(|name| self.spaces[name].id));
        let mut released = self.clone();
        released.splitting = Splitting::default();
        released.retain_namespaces(names, &ids, true);
        self.retain_namespaces(names, &ids, false);
        let own = &mut self.splitting;
        own.names.extend(names.iter().cloned());
        own.consumers
            .extend(released.consumers.keys().chain(released.ending.keys()));
        own.producers.extend(released.producers.keys());
        own.parcels.extend(released.transit.parcels.keys());
        own.released = Some(released.into());
    }

    /// When a shard split begins, checks that the namespaces to move still have the revisions that
    /// the split expects. When the split is done, records the namespaces' new shard.
    pub(crate) fn record_split(&mut self, layout: &Layout) -> Result<(), Refusal> {
        let Some(split) = &layout.split else {
            return Ok(());
        };
        let was_open = self.layout.is_split_target(split.target);
        for new in &split.placements {
            if was_open && split.state() == SplitState::Done {
                self.placements.insert(new.name.clone(), new.clone());
            } else if !was_open && split.is_open() {
                let current = match (self.placements.get(&new.name), self.spaces.get(&new.name)) {
                    (Some(it), _) if it.shards == [split.source] && !it.is_closing => it.revision,
                    (None, Some(space)) if split.source == 0 => space.revision,
                    _ => return Err(Refusal::UnknownNamespace(new.name.clone())),
                };
                let given = new.revision - 1;
                if given != current {
                    return Err(Refusal::RevisionChanged { given, current });
                }
            }
        }
        Ok(())
    }

    /// Whether a split is moving this namespace, so that it must not change.
    pub(crate) fn is_moving(&self, name: &str) -> bool {
        let split = self.layout.open_split();
        split.is_some_and(|split| split.names().any(|moving| moving == stored(name)))
    }

    /// Starts importing if the new layout makes this shard the target of a split, and activates the
    /// shard once the layout shows the split as complete.
    pub(crate) fn update_import_role(&mut self) {
        let shard = self.progress.shard;
        let entry = self.layout.shard(shard).filter(|entry| entry.is_active);
        match self.splitting.importing {
            None if self.layout.is_split_target(shard) => self.splitting.importing = Some((0, 0)),
            Some((_, count)) if entry.is_some_and(|it| (1..=count).contains(&it.imports)) => {
                match self.splitting.arriving.take() {
                    Some(arriving) => self.adopt_released_namespaces(*arriving),
                    None => {
                        self.wrong = Some("a target is active, but nothing was released".into())
                    }
                }
            }
            _ => {}
        }
    }

    /// Replaces the target shard's state with the namespaces that the source released. Keeps what
    /// belongs to the shard itself, such as users and the catalogue.
    fn adopt_released_namespaces(&mut self, released: Self) {
        let own = std::mem::replace(self, released);
        self.now_ms = own.now_ms;
        self.users = own.users;
        self.had_users = own.had_users;
        self.heirs = own.heirs;
        self.progress = own.progress;
        self.layout = own.layout;
        self.placements = own.placements;
        self.former_spaces = own.former_spaces;
        self.acts = own.acts;
        self.last_node = own.last_node;
        self.last_user = own.last_user;
        self.raised_to = own.raised_to;
        self.told = own.told;
        self.hints = own.hints;
        self.effects = own.effects;
        self.wrong = own.wrong;
        self.splitting.has_just_activated = true;
        for placement in self.placements.values() {
            if let Some(space) = self.spaces.get_mut(&placement.name) {
                space.revision = placement.revision;
                space.quotas = placement.quotas;
            }
        }
        for (placement, from) in own.splitting.placed {
            self.copy_placement(self.progress.shard, &placement, from);
        }
    }

    /// Keeps only these namespaces if `keeps` is set, and otherwise only the others.
    fn retain_namespaces(&mut self, names: &BTreeSet<String>, ids: &BTreeSet<u32>, keeps: bool) {
        let by_name = |name: &str| names.contains(stored(name)) == keeps;
        let by_id = |id: &u32| ids.contains(id) == keeps;
        self.spaces.retain(|name, _| by_name(name));
        self.queues.retain(|path, _| by_name(parts(path).0));
        self.former.retain(|path, _| by_name(parts(path).0));
        self.kv.retain(|path, _| by_name(parts(path).0));
        self.consumers.retain(|_, it| by_id(&it.namespace));
        self.ending.retain(|_, it| by_id(&it.namespace));
        self.producers.retain(|_, it| by_id(&it.namespace));
        self.topologies.retain(|id, _| by_id(id));
        self.old_bindings.retain(|(id, _)| by_id(id));
        self.unsent.retain(|it| by_id(&it.namespace));
        self.outboxes
            .retain(|_, it| it.namespace().is_some_and(|id| by_id(&id)));
        self.outcomes.retain(|it| by_id(&it.namespace));
        let queues = BTreeSet::from_iter(self.queues.values().map(|queue| queue.id));
        self.leaving.retain(|_, (queue, ..)| queues.contains(queue));
        self.unassigned.retain(|(queue, _)| queues.contains(queue));
        self.passed_over
            .retain(|(queue, _), _| queues.contains(queue));
        self.jobs.retain(|_, job| queues.contains(&job.queue));
        self.calls.retain(|call| queues.contains(&call.queue));
        self.transit
            .retain(&|way| by_name(&bind(&way.namespace, way.source)), &by_id);
    }
}
