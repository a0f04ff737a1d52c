//! The context for applying one Raft entry. It accesses the stored rows, updates their digest and
//! caches decoded rows. It also collects the entry's effects, and the subscriptions that may have
//! messages to lease afterwards.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_simpoint::{Bug, planted};

use crate::digest::Digested;
use crate::effect::Effect;
use crate::error::Stop;
use crate::joins::Joining;
use crate::lane_store::LaneStore;
use crate::limits::ROWS_PER_COPY;
use crate::ops::deferred::Deferred;
use crate::receipts::Receipts;
use crate::slots::Slots;
use crate::split::Role;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{
    self, Caller, Consumer, Event, Lane, Namespace, Producer, Queue, Sub, Unsent,
};
use crate::tables::{Key, LaneId, QueueId, SubId, key, time};
use crate::transit::{Placing, Sent};
use crate::work::{Budget, Kind, Step, rows_per_message};

pub(crate) struct Tx<'a, S: Store> {
    pub(crate) rows: Digested<'a, S>,
    /// The replicated time at this Raft entry.
    pub(crate) now_ms: u64,
    /// The format version of this Raft entry.
    pub(crate) version: u32,
    /// Whether the shard is currently the source or the target of a split.
    pub(crate) role: Role,
    /// Whether the Raft entry's only command is `EndSplit`. If so, the state is still the one that
    /// the shard split copied, apart from the time.
    pub(crate) is_state_unchanged: bool,
    pub(crate) effects: Vec<Effect>,
    /// The consumers that attached for a [single poll](crate::command::Attach::once) in this Raft
    /// entry.
    pub(crate) attached_once: BTreeSet<u64>,
    /// The background work performed so far.
    pub(crate) steps: Vec<Step>,
    /// The background work that was rolled back during the current command.
    pub(crate) undone: Vec<Step>,
    /// The message lifecycle events recorded so far, for queues that have tracing enabled.
    pub(crate) traced: Vec<(QueueId, Event)>,
    /// The dead letters and other messages to forward once the Raft entry's commands are applied.
    pub(crate) unsent: Vec<Unsent>,
    /// The outboxes of blocked copies to retry once the Raft entry's commands are applied. Their
    /// timers have fired and are already removed.
    pub(crate) due_outboxes: Vec<Key>,
    /// Acknowledgements and publishes whose replies are already decided, but whose rows are not
    /// written yet.
    pub(crate) deferred: Deferred,
    pub(crate) receipts: Receipts,
    /// The tenants that may have become throttled or unthrottled, and whose rows in
    /// `Table::Unthrottled` must be updated. A tenant is a header value with its own delivery
    /// limits.
    pub(crate) tenants: BTreeSet<(SubId, u64)>,
    /// How many rows this Raft entry has touched for transactions that publish through exchanges,
    /// per namespace.
    pub(crate) routed: BTreeMap<u32, u64>,
    /// The bytes of workflow inputs copied into new journals, per namespace, including those of
    /// refused transactions. A namespace's partitions count together.
    pub(crate) copied_inputs: BTreeMap<String, u64>,
    pub(crate) placing: Placing,
    pub(crate) joining: Joining,
    pub(crate) sent: Sent,
    pub(crate) appending: crate::log::Appending,
    /// By how many bytes the current write may exceed the byte quota, so that draining or
    /// compaction can proceed.
    pub(crate) quota_allowance: u64,
    /// Whether outcomes of workflow steps, or journals to clean up, may be waiting for
    /// [`crate::workflows::finish_entry`].
    pub(crate) has_workflow_work: bool,
    /// Caches whether earlier Raft entries left messages to forward. See [`Tx::has_unsent`].
    pub(crate) some_unsent: Option<bool>,
    /// Caches the lowest position, token or version that may be issued after a data loss. See
    /// [`Tx::numbers_from`].
    numbers_from: Option<u64>,
    budget: Budget,
    dirty: BTreeSet<SubId>,
    last_needed_by: Option<SubId>,
    /// Caches the most recently looked-up user.
    last_caller: Option<(u64, Caller)>,
    /// The user id of the current command. 0 means anonymous, or no user.
    pub(crate) caller: u64,
    namespaces: Slots<Namespace>,
    queues: Slots<Queue>,
    subs: Slots<Sub>,
    consumers: Slots<Consumer>,
    producers: Slots<Producer>,
    lanes: Slots<Lane>,
    lane_store: LaneStore,
}

/// The results of applying a Raft entry.
pub(crate) struct Finished {
    /// The total number of rows touched.
    pub(crate) rows: u64,
    pub(crate) queues: Vec<u64>,
    pub(crate) effects: Vec<Effect>,
    pub(crate) steps: Vec<Step>,
    /// When the next timer is due. See [`time::next_deadline_ms`].
    pub(crate) next_deadline_ms: Option<u64>,
}

impl<'a, S: Store> Tx<'a, S> {
    /// Begins applying a Raft entry that the leader stamped with `time_ms`. Replicated time never
    /// goes back, even if the stamp does.
    pub(crate) fn begin(
        store: &'a mut S,
        time_ms: u64,
        budget: Budget,
    ) -> Result<Self, StoreError> {
        let mut rows = Digested::open(store)?;
        let old = rows.get(&key::now())?;
        rows.charge_rows(1); // this read costs two rows; changing that needs a new format version
        let before_ms = old.as_deref().map_or(Ok(0), row::to_u64)?;
        let role = Role::from_last_garbage_row(rows.last_garbage()?)?;
        let now_ms = if planted(Bug::TimeGoesBack) {
            time_ms
        } else if role.is_importing() && !planted(Bug::ImporterUsesOwnClock) {
            before_ms
        } else {
            before_ms.max(time_ms)
        };
        rows.replace(&key::now(), old.as_deref(), row::of_u64(now_ms))?;
        Ok(Self {
            rows,
            now_ms,
            version: crate::versions::FIRST,
            role,
            is_state_unchanged: false,
            effects: Vec::new(),
            attached_once: BTreeSet::new(),
            steps: Vec::new(),
            undone: Vec::new(),
            traced: Vec::new(),
            unsent: Vec::new(),
            due_outboxes: Vec::new(),
            deferred: Deferred::default(),
            receipts: Receipts::default(),
            tenants: BTreeSet::new(),
            routed: BTreeMap::new(),
            copied_inputs: BTreeMap::new(),
            placing: Placing::default(),
            joining: Joining::No,
            sent: Sent::default(),
            appending: Default::default(),
            quota_allowance: 0,
            has_workflow_work: false,
            some_unsent: None,
            numbers_from: None,
            budget,
            dirty: BTreeSet::new(),
            last_needed_by: None,
            last_caller: None,
            caller: 0,
            namespaces: Slots::new(),
            queues: Slots::new(),
            subs: Slots::new(),
            consumers: Slots::new(),
            producers: Slots::new(),
            lanes: Slots::new(),
            lane_store: LaneStore::default(),
        })
    }

    /// Writes back the cached rows, and then the digest.
    pub(crate) fn finish(mut self) -> Result<Finished, StoreError> {
        self.namespaces.write(&mut self.rows)?;
        self.queues.write(&mut self.rows)?;
        self.subs.write(&mut self.rows)?;
        self.consumers.write(&mut self.rows)?;
        self.producers.write(&mut self.rows)?;
        self.lane_store
            .write(&mut self.rows, self.version, self.lanes.changes())?;
        let rows = self.rows.touched();
        let next_deadline_ms = time::next_deadline_ms(&self.rows)?;
        self.rows.finish()?;
        let of_subs = self.subs.ids().map(|id| id.queue);
        let of_subs = of_subs.filter(|id| self.queues.loaded(*id).is_none());
        let queues = self
            .queues
            .ids()
            .chain(of_subs)
            .map(|id| id.queue)
            .collect();
        Ok(Finished {
            rows,
            queues,
            effects: self.effects,
            steps: self.steps,
            next_deadline_ms,
        })
    }

    /// Runs `work` atomically: if it is refused, its changes are rolled back.
    pub(crate) fn atomically<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        self.rows.begin();
        self.namespaces.begin();
        self.queues.begin();
        self.subs.begin();
        self.consumers.begin();
        self.producers.begin();
        self.lanes.begin();
        let effects = self.effects.len();
        let steps = self.steps.len();
        let traced = self.traced.len();
        let unsent = self.unsent.len();
        let span = self.sent.span;
        let done = work(self);
        if matches!(done, Err(Stop::Refused(_))) && !planted(Bug::TransactionHalf) {
            self.rows.roll_back()?;
            self.namespaces.roll_back();
            self.queues.roll_back();
            self.subs.roll_back();
            self.consumers.roll_back();
            self.producers.roll_back();
            self.lanes.roll_back();
            self.effects.truncate(effects);
            self.undone.extend(self.steps.drain(steps..));
            self.traced.truncate(traced);
            self.unsent.truncate(unsent);
            self.sent.span = span;
        }
        self.rows.commit()?;
        self.namespaces.commit();
        self.queues.commit();
        self.subs.commit();
        self.consumers.commit();
        self.producers.commit();
        self.lanes.commit();
        done
    }

    /// Runs `work` with a budget of at most `rows` further rows.
    pub(crate) fn with_budget<T>(&mut self, rows: u64, work: impl FnOnce(&mut Self) -> T) -> T {
        let whole = self.budget.rows_max;
        self.budget.rows_max = whole.min(self.rows.touched() + rows);
        let done = work(self);
        self.budget.rows_max = whole;
        done
    }

    /// Runs `work` without the limit of the work budget, because its cost was reserved earlier.
    pub(crate) fn without_budget<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let whole = std::mem::replace(&mut self.budget.rows_max, u32::MAX.into());
        let done = work(self);
        self.budget.rows_max = whole;
        done
    }

    /// How many more items fit in the work budget if each touches `rows_each` rows. Always at least
    /// one, so that work progresses.
    pub(crate) fn budget_for(&self, rows_each: u64) -> u64 {
        self.budget.budget_for(self.rows.touched(), rows_each)
    }

    /// How many messages of a subscription can be processed individually within the remaining
    /// budget.
    pub(crate) fn message_budget(&mut self, sub: SubId) -> Result<u64, StoreError> {
        let keyed = self.sub(sub)?.is_keyed();
        Ok(self.budget_for(rows_per_message(keyed)))
    }

    /// How many messages of a queue can be processed individually, in every subscription, within
    /// the remaining budget.
    pub(crate) fn queue_message_budget(&mut self, queue: QueueId) -> Result<u64, StoreError> {
        let mut rows = 0;
        for at in 0..self.queue(queue)?.subs.len() {
            let sub = SubId {
                queue,
                sub: self.queue(queue)?.subs[at],
            };
            rows += rows_per_message(self.sub(sub)?.is_keyed());
        }
        Ok(self.budget_for(rows))
    }

    /// Records that background work of this kind was done for a subscription's messages
    /// `first..end`.
    pub(crate) fn record_step(&mut self, kind: Kind, id: SubId, first: u64, end: u64) {
        let SubId { queue, sub } = id;
        self.steps.push(Step {
            time_ms: self.now_ms,
            kind,
            queue: queue.queue,
            sub,
            first,
            end,
        });
    }

    /// The count of touched rows at which a task must stop. This is the Raft entry's work budget,
    /// or more if the task could otherwise not touch `rows_min` rows.
    pub(crate) fn row_limit(&self, rows_min: u64) -> u64 {
        self.budget.rows_max.max(self.rows.touched() + rows_min)
    }

    /// The count of touched rows at which a task must stop, like [`Tx::row_limit`]. The task's
    /// guaranteed minimum, `rows_min`, is first capped at the Raft entry's whole work budget.
    pub(crate) fn capped_row_limit(&self, rows_min: u64) -> u64 {
        self.row_limit(rows_min.min(self.budget.rows_max))
    }

    /// Whether the Raft entry's work budget is spent. Work that has not begun is then left to the
    /// next entry.
    pub(crate) fn is_full(&self) -> bool {
        self.rows.touched() >= self.budget.rows_max
    }

    /// Whether earlier Raft entries left messages to forward, or bodies of deleted messages that
    /// were kept for forwarding.
    pub(crate) fn has_unsent(&mut self) -> Result<bool, StoreError> {
        if let Some(known) = self.some_unsent {
            return Ok(known);
        }
        let found = self
            .rows
            .first(&key::all_unsent(), &key::all_garbage_bodies().end())?
            .is_some();
        self.some_unsent = Some(found);
        Ok(found)
    }

    /// Whether the queue may have dead letters or other copies that wait for their targets. Uses
    /// only cached rows, so it is true when unsure.
    pub(crate) fn may_have_pending(&self, id: QueueId) -> bool {
        self.queues.loaded(id).is_none_or(|queue| queue.pending > 0)
    }

    /// Whether the namespace may have message bodies that several queues share. Uses only cached
    /// rows, so it is true when unsure.
    pub(crate) fn may_have_links(&self, namespace: u32) -> bool {
        self.namespaces
            .loaded(namespace)
            .is_none_or(|row| row.pinned_bytes > 0)
    }

    /// The queue's row, if this Raft entry has already read it.
    pub(crate) fn loaded_queue(&self, id: QueueId) -> Option<&Queue> {
        self.queues.loaded(id)
    }

    /// Lists the subscriptions whose queue limits its ready messages. Includes only subscriptions
    /// and queues that this Raft entry has read.
    pub(crate) fn ready_limited_subs(&self) -> Vec<SubId> {
        let is_limited = |id: &SubId| {
            self.loaded_queue(id.queue)
                .is_some_and(|row| row.ready_limit.is_some())
        };
        self.subs
            .ids()
            .filter(|id| is_limited(id) && self.subs.loaded(*id).is_some())
            .collect()
    }

    /// In a fan-out: how many target queues get the message in the current Raft entry. The other
    /// queues get it in later entries.
    pub(crate) fn copies_per_entry_max(&self) -> usize {
        (self.budget.rows_max / ROWS_PER_COPY) as usize
    }

    /// The lowest position, lease token or KV version that may be issued. After a data loss, the
    /// lost log entries may already have issued lower ones. See
    /// [`BeginEpoch`](crate::command::BeginEpoch).
    pub(crate) fn numbers_from(&mut self) -> Result<u64, StoreError> {
        if let Some(known) = self.numbers_from {
            return Ok(known);
        }
        let from = row::get::<row::Ids>(&self.rows, &key::ids())?.map_or(0, |ids| ids.numbers_from);
        self.numbers_from = Some(from);
        Ok(from)
    }

    /// Invalidates the cached result of [`Tx::numbers_from`].
    pub(crate) fn invalidate_numbers_from(&mut self) {
        self.numbers_from = None;
    }

    /// The position that the next message of a queue gets.
    pub(crate) fn next_position(&mut self, queue: QueueId) -> Result<u64, StoreError> {
        Ok(self.numbers_from()?.max(self.queue(queue)?.next_position))
    }

    /// Encodes and writes a row directly, bypassing the caches of decoded rows.
    pub(crate) fn put_message(&mut self, key: &Key, row: &impl Message) -> Result<(), StoreError> {
        self.rows.put(key, row.encode_to_vec().into())
    }

    /// Marks a subscription, so that its ready messages are leased to consumers once the Raft
    /// entry's commands are applied.
    pub(crate) fn mark_for_assignment(&mut self, id: SubId) {
        self.dirty.insert(id);
    }

    /// Takes the subscriptions that may have messages to lease to consumers, in the order of their
    /// ids.
    pub(crate) fn take_dirty(&mut self) -> BTreeSet<SubId> {
        std::mem::take(&mut self.dirty)
    }

    /// The revision of the user with this id. Like [`crate::read::revision_of`], but cached.
    pub(crate) fn revision_of(&mut self, user: u64) -> Result<u64, StoreError> {
        if let Some((last, row)) = &self.last_caller
            && *last == user
        {
            return Ok(row.revision);
        }
        let row: Caller = row::get(&self.rows, &key::caller(user))?.unwrap_or_default();
        let revision = row.revision;
        self.last_caller = Some((user, row));
        Ok(revision)
    }

    /// The name of the current command's user; empty if there is none.
    pub(crate) fn user_name(&self) -> &str {
        match &self.last_caller {
            Some((user, row)) if *user == self.caller => &row.name,
            _ => "",
        }
    }

    /// Invalidates the cached user. Call this after changing any user.
    pub(crate) fn forget_callers(&mut self) {
        self.last_caller = None;
    }

    /// The subscription of this queue that was last found to still need a stored batch. The
    /// subscription may have been deleted since.
    pub(crate) fn last_needed_by(&self, queue: QueueId) -> Option<SubId> {
        self.last_needed_by.filter(|sub| sub.queue == queue)
    }

    /// Remembers that this subscription still needs a stored batch. See [`Tx::last_needed_by`].
    pub(crate) fn set_last_needed_by(&mut self, sub: SubId) {
        self.last_needed_by = Some(sub);
    }

    /// A namespace's usage and quotas; an empty row if it does not exist.
    pub(crate) fn namespace(&mut self, id: u32) -> Result<&mut Namespace, StoreError> {
        Ok(self
            .namespaces
            .load(&self.rows, id)?
            .get_or_insert_default())
    }

    pub(crate) fn find_queue(&mut self, id: QueueId) -> Result<&mut Option<Queue>, StoreError> {
        self.queues.load(&self.rows, id)
    }

    /// A queue that is known to exist.
    pub(crate) fn queue(&mut self, id: QueueId) -> Result<&mut Queue, StoreError> {
        self.find_queue(id)?
            .as_mut()
            .ok_or_else(|| StoreError(format!("{id:?} has no record")))
    }

    pub(crate) fn find_sub(&mut self, id: SubId) -> Result<&mut Option<Sub>, StoreError> {
        self.subs.load(&self.rows, id)
    }

    /// A subscription that is known to exist.
    pub(crate) fn sub(&mut self, id: SubId) -> Result<&mut Sub, StoreError> {
        self.find_sub(id)?
            .as_mut()
            .ok_or_else(|| StoreError(format!("{id:?} has no record")))
    }

    pub(crate) fn find_producer(&mut self, id: u64) -> Result<&mut Option<Producer>, StoreError> {
        self.producers.load(&self.rows, id)
    }

    /// The ordering state (lane) of a message key; an empty one if none is stored.
    pub(crate) fn lane(&mut self, id: LaneId) -> Result<&mut Lane, StoreError> {
        let read = |_: &Key| {
            self.rows.charge_rows(1); // one row in every version, however the lane is stored
            self.lane_store.get(self.rows.uncharged_store(), id)
        };
        Ok(self.lanes.load_with(id, read)?.get_or_insert_default())
    }

    /// Drops the cached per-key state of a subscription id that is no longer used. Its rows will be
    /// garbage-collected, and must not be written back.
    pub(crate) fn forget_lanes(&mut self, sub: SubId) {
        self.lanes.retain(|id| id.sub != sub);
        self.lane_store.forget(sub);
    }

    /// Maps a subscription's permanent id (`seat`) to its current internal id, which changes with
    /// each seek or purge.
    pub(crate) fn sub_by_seat(&mut self, seat: SubId) -> Result<Option<SubId>, StoreError> {
        let Some(queue) = self.find_queue(seat.queue)? else {
            return Ok(None);
        };
        Ok(queue.sub_by_seat(seat.sub).map(|sub| SubId { sub, ..seat }))
    }

    /// The current id of a consumer's subscription. `None` if the consumer does not exist or its
    /// subscription was deleted.
    pub(crate) fn sub_of(&mut self, consumer: u64) -> Result<Option<SubId>, StoreError> {
        let Some(row) = self.consumers.load(&self.rows, consumer)? else {
            return Ok(None);
        };
        let sub = row.sub_id();
        let seat = row.seat_id();
        match self.find_sub(sub)? {
            Some(_) => Ok(Some(sub)),
            None => self.sub_by_seat(seat),
        }
    }

    /// Looks up a consumer, unless its session has ended. Its subscription may have been deleted.
    pub(crate) fn find_consumer(&mut self, id: u64) -> Result<Option<&Consumer>, StoreError> {
        Ok(self.consumers.load(&self.rows, id)?.as_ref())
    }

    /// Looks up a consumer that is known to exist. Its subscription may have been deleted.
    pub(crate) fn consumer(&mut self, id: u64) -> Result<&Consumer, StoreError> {
        self.find_consumer(id)?
            .ok_or_else(|| StoreError(format!("consumer {id} has no record")))
    }

    /// Changes, adds or removes a consumer. All changes must go through here, because it maintains
    /// the index of consumers with free credit.
    pub(crate) fn set_consumer(
        &mut self,
        id: u64,
        change: impl FnOnce(&mut Option<Consumer>),
    ) -> Result<(), StoreError> {
        let waits = |row: &Option<Consumer>| {
            row.as_ref()
                .filter(|row| row.free_credit() > 0)
                .map(Consumer::sub_id)
        };
        let row = self.consumers.load(&self.rows, id)?;
        let before = waits(row);
        change(row);
        let after = waits(row);
        if before == after {
            return Ok(());
        }
        // After a seek or purge, a consumer may still be listed as waiting under the subscription's
        // old id. That id has no subscription row any more, so there is no counter to decrement.
        if let Some(sub) = before {
            self.rows.remove(&key::waiting(sub, id), &[])?;
            if let Some(sub) = self.find_sub(sub)? {
                sub.waiting = sub.waiting.saturating_sub(1);
            }
        }
        if let Some(sub) = after {
            self.rows.insert(&key::waiting(sub, id), Bytes::new())?;
            if let Some(sub) = self.find_sub(sub)? {
                sub.waiting = sub.waiting.saturating_add(1);
            }
        }
        Ok(())
    }
}
