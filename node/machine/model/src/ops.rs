//! Applies a log entry to the reference model, dispatching each command to its handler.

use quorate_machine::command::{Batch, Command, Op};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::work::Step;

use crate::naive::{Naive, Queue, Sub, invalid};
use crate::namespaces::path;
use crate::partitions::Placing;
use crate::validate::validate;

impl Naive {
    /// Applies a log entry whose format the caller has checked. Returns a response for each
    /// command; the effects are in [`Naive::effects`].
    pub fn apply(&mut self, entry: &Batch) -> Vec<Outcome> {
        let is_release = |it: &Command| matches!(it.op, Some(Op::EndSplit(_)));
        match &entry.commands[..] {
            [only] if is_release(only) => {
                self.begin_entry_without_trimming(entry.format_version, entry.time_ms)
            }
            _ => self.begin(entry.format_version, entry.time_ms),
        }
        let answers = entry
            .commands
            .iter()
            .filter_map(|command| self.carry_out_for(command))
            .collect();
        self.end();
        answers
    }

    /// Begins a log entry with this format version and timestamp.
    pub fn begin(&mut self, version: u32, time_ms: u64) {
        self.begin_entry_without_trimming(version, time_ms);
        self.enforce_ready_limits();
    }

    fn begin_entry_without_trimming(&mut self, version: u32, time_ms: u64) {
        self.effects.clear();
        self.transit.movements.clear();
        self.queues_at_start = self.queues.values().map(|queue| queue.id).collect();
        if self.splitting.importing.is_none() {
            self.now_ms = self.now_ms.max(time_ms);
        }
        self.is_first_version = version == 1;
        self.is_before_exchanges = version < 5;
        self.has_joins = version >= 7;
        self.has_outboxes = version >= 6;
    }

    /// Finishes applying a Raft entry, after its last command.
    pub fn end(&mut self) {
        if std::mem::take(&mut self.splitting.has_just_activated) {
            return;
        }
        self.transit.placing = Placing::Local;
        self.forward_all();
        self.finish_workflows();
        let before = self.effects.len();
        self.assign_all();
        self.revoke_one_shot_credit(before);
        self.collect_finished();
        self.timestamp_statuses();
    }

    /// Applies a Raft entry, doing only the background work that the real state machine reports in
    /// `steps`.
    pub fn follow(&mut self, entry: &Batch, steps: &[Step]) -> Vec<Outcome> {
        self.told = Some(steps.to_vec());
        let answers = self.apply(entry);
        if let Some(step) = self.told.take().and_then(|told| told.first().copied()) {
            self.wrong
                .get_or_insert_with(|| format!("{step:?} is of no tick"));
        }
        answers
    }

    /// Applies one command. Call [`Naive::end`] after an entry's last command.
    pub fn carry_out(&mut self, op: &Op) -> Outcome {
        validate(op)?;
        if self.splitting.belongs_to_other_shard(op) {
            return Err(Refusal::Moved);
        }
        self.check_byte_quota(op)?;
        self.transit.placing = Placing::of(op);
        self.transit.span = None;
        let answer = self
            .change_partitioned_queue(op)
            .unwrap_or_else(|| self.dispatch(op));
        self.collect_copies_to_forward();
        self.collect_finished();
        self.queues
            .values_mut()
            .for_each(Queue::remove_unneeded_batches);
        answer
    }

    pub(crate) fn dispatch(&mut self, op: &Op) -> Outcome {
        match op {
            Op::CreateQueue(command) => self.create_queue(command),
            Op::UpdateQueue(command) => self.update_queue(command),
            Op::DeleteQueue(command) => self.delete_queue(command),
            Op::Purge(command) => self.purge(command),
            Op::CreateSub(command) => self.create_sub(command),
            Op::UpdateSub(command) => self.update_sub(command),
            Op::DeleteSub(command) => self.delete_sub(command),
            Op::Pause(command) => self.pause(command),
            Op::Seek(command) => self.seek(command),
            Op::OpenProducer(command) => self.open_producer(command),
            Op::CloseProducer(command) => self.close_producer(command.producer, command.epoch),
            Op::Publish(command) => self.publish(command),
            Op::Attach(command) => self.attach(command),
            Op::Credit(command) => self.set_credit(command),
            Op::Detach(command) => self.detach(command),
            Op::Settle(command) => self.settle(command),
            Op::Unpark(command) => self.unpark(command),
            Op::Transact(command) => self.transact(command),
            Op::Reschedule(command) => self.reschedule(command),
            Op::DeclareQueue(command) => self.declare_queue(command),
            Op::RenewQueue(command) => self.renew_queue(&command.namespace, &command.name),
            Op::RemoveQueue(command) => self.remove_queue(command),
            Op::DeclareExchange(command) => self.declare_exchange(command),
            Op::RemoveExchange(command) => self.remove_exchange(command),
            Op::Bind(command) => self.bind(command),
            Op::SetSubOptions(command) => self.set_sub_options(command),
            Op::Tick(_) if self.splitting.importing.is_some() => Ok(Reply::Done),
            Op::Tick(_) => self.tick(),
            Op::Import(command) => self.import(command),
            Op::EndSplit(command) => self.end_split(command),
            Op::PutNamespace(command) if self.is_moving(&command.name) => Err(Refusal::Moved),
            Op::PlaceNamespace(command) if self.is_moving(&command.name) => Err(Refusal::Moved),
            Op::PutUser(command) => self.change_catalogue(|own| own.put_user(command)),
            Op::PutLayout(command) => self.put_layout(&command.layout),
            Op::PlaceNamespace(command) => {
                self.change_catalogue(|own| own.place_namespace(command))
            }
            Op::ClosePlacement(command) => {
                self.change_catalogue(|own| own.close_placement(command))
            }
            Op::SyncCatalogue(command) => self.sync_catalogue(command),
            Op::PutNamespace(command) if self.placements.contains_key(&command.name) => {
                self.change_catalogue(|own| own.put_placed_namespace(command))
            }
            Op::PutNamespace(command) => self.put_namespace(command),
            Op::RecordAudit(_) => Ok(Reply::Done),
            Op::BeginEpoch(command) => {
                self.begin_epoch(command.numbers_from);
                Ok(Reply::Done)
            }
            Op::GiveNodeIds(command) => self.give_node_ids(command.above, command.count),
            Op::PartitionQueue(command) => self.partition_queue(command),
            Op::Relay(command) => self.relay(command),
            Op::TrimRelayed(command) => self.trim_relayed(command),
            Op::AvoidPartitions(command) => self.avoid_partitions(command),
            Op::CreateLog(_) | Op::UpdateLog(_) | Op::Append(_) | Op::Mark(_) | Op::TrimLog(_) => {
                self.wrong
                    .get_or_insert_with(|| format!("{} is left to another model", op.name()));
                Err(invalid("log"))
            }
            Op::RaiseVersion(command) => {
                self.raised_to = self.raised_to.max(command.to);
                if self.layout.revision == 0 && self.layout.voters == 0 {
                    self.layout.voters = command.voters;
                }
                Ok(Reply::VersionActive(self.version()))
            }
        }
    }

    /// Rolls back all of `work` if it is rejected.
    pub(crate) fn atomically<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let before = self.clone();
        work(self).inspect_err(|_| *self = before)
    }

    /// The active format version.
    pub fn version(&self) -> u32 {
        self.raised_to.max(1)
    }

    /// Looks up a queue. If it is partitioned, the request must name a partition.
    pub(crate) fn queue(&mut self, namespace: &str, name: &str) -> Result<&mut Queue, Refusal> {
        let queue = self.queue_in_any_partition(namespace, name)?;
        match queue.partitioning.filter(|_| !namespace.contains('@')) {
            Some(row) => Err(Refusal::PartitionRequired {
                queue: name.into(),
                partitions: row.count,
            }),
            None => Ok(queue),
        }
    }

    /// Looks up a queue for a request that any partition can serve.
    pub(crate) fn queue_in_any_partition(
        &mut self,
        namespace: &str,
        name: &str,
    ) -> Result<&mut Queue, Refusal> {
        self.space(namespace)?;
        self.queues
            .get_mut(&path(namespace, name))
            .ok_or_else(|| Refusal::UnknownQueue(name.into()))
    }

    /// Looks up a subscription by its queue's id and its own.
    pub(crate) fn sub_of(&mut self, queue: u64, sub: u32) -> &mut Sub {
        let queue = self.queues.values_mut().find(|row| row.id == queue);
        let sub = queue.and_then(|queue| queue.subs.values_mut().find(|row| row.id == sub));
        sub.expect("consumers end with their subscription")
    }

    /// After a data loss, skips all positions, lease tokens and KV versions that may already have
    /// been issued.
    fn begin_epoch(&mut self, from: u64) {
        self.data_loss_epoch += 1;
        self.progress.is_recovering = self.progress.begun > 0 && self.progress.shard == 0;
        self.numbers_from = self.numbers_from.max(from);
        let from = self.numbers_from;
        self.last_producer = self.last_producer.max(from.saturating_sub(1));
        self.last_consumer = self.last_consumer.max(from.saturating_sub(1));
        for queue in self.queues.values_mut() {
            queue.numbers_from = from;
            queue
                .subs
                .values_mut()
                .for_each(|sub| sub.numbers_from = from);
        }
    }

    fn give_node_ids(&mut self, above: u64, count: u64) -> Outcome {
        let limit = 4_294_967_295;
        let last = u128::from(self.last_node.max(above)) + u128::from(count);
        if last > limit.into() {
            return Err(Refusal::LimitReached {
                what: "ids of nodes",
                limit,
            });
        }
        self.last_node = last as u64;
        Ok(Reply::NodeIdsGiven(self.last_node))
    }
}
