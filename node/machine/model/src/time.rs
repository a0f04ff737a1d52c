//! Timers in the reference model: message expiry, delays, retries and lease expiry.
//!
//! Due timers are sorted and processed one at a time. If the machine reports its progress
//! ([`Naive::told`]), the model does the same amount of work, and records any ordering mismatch in
//! [`Naive::wrong`].

use quorate_machine::command::{Away, ForwardOn, Reschedule};
use quorate_machine::effect::Effect;
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::tables::EventKind;
use quorate_machine::work::{Kind, Step};

use crate::naive::{At, Naive, Queue, Row, Sub, invalid, take_step};
use crate::order::Disposition;

/// The longest delay of a message.
pub(crate) const TEN_YEARS_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1000;
/// The failure reason of a message whose last attempt ended with an expired lease.
const LEASE_EXPIRED: &str = "lease expired";

/// A timer that is due. Sorts in execution order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    time_ms: u64,
    kind: Kind,
    /// The id of the namespace of the timer's queue. 0 means that the timer belongs to no queue.
    namespace: u32,
    queue: u64,
    sub: u32,
    /// What the timer concerns: a message's position, the id of a producer, job or outbox, or a KV
    /// key's index.
    first: u64,
}

impl Naive {
    pub(crate) fn tick(&mut self) -> Outcome {
        let due = self.due_timers();
        match self.told.is_some() {
            true => self.replay_tick(due),
            false => {
                self.refill_token_buckets(None);
                for one in due {
                    self.fire_timer(one);
                }
                for queue in self.queues.values_mut() {
                    queue.apply_retention(self.now_ms, &mut self.effects);
                }
            }
        }
        self.queues
            .values_mut()
            .for_each(|queue| queue.is_unswept = false);
        self.unswept = false;
        Ok(Reply::Done)
    }

    /// All timers that are due by now, in order.
    fn due_timers(&self) -> Vec<Due> {
        let now_ms = self.now_ms;
        let mut due: Vec<Due> = Vec::new();
        for queue in self.queues.values() {
            due.extend(
                queue
                    .declared
                    .expires_at_ms
                    .map(|time_ms| queue.timer(time_ms, Kind::Unused, 0)),
            );
            for sub in queue.subs.values() {
                due.extend(sub.open().filter_map(|row| sub.next_timer(row)));
            }
            for position in queue
                .batches
                .iter()
                .flat_map(|batch| batch.first..batch.end)
            {
                let message = queue.message(position);
                if let Some(time_ms) = message.expires_ms().filter(|_| message.expiry_is_ahead) {
                    due.push(queue.timer(time_ms, Kind::Expiry, position));
                }
            }
            due.extend(
                queue
                    .run_expiries()
                    .map(|time_ms| queue.timer(time_ms, Kind::Runs, 0)),
            );
            due.extend(queue.cut_check_ms.map(|at| queue.timer(at, Kind::Cut, 0)));
            for batch in queue.batches.iter().filter(|batch| !batch.is_past) {
                due.extend(
                    queue
                        .too_old_ms(batch)
                        .map(|time_ms| queue.timer(time_ms, Kind::Retain, 0)),
                );
            }
        }
        for (id, row) in &self.producers {
            let time_ms = row.look_at_ms;
            let kind = Kind::Producer;
            due.push(Due {
                time_ms,
                kind,
                namespace: 0,
                queue: 0,
                sub: 0,
                first: *id,
            });
        }
        for (id, job) in &self.jobs {
            due.push(Due {
                time_ms: job.due_ms,
                kind: Kind::Job,
                namespace: 0,
                queue: 0,
                sub: 0,
                first: *id,
            });
        }
        for (id, outbox) in self
            .outboxes
            .iter()
            .filter(|(id, _)| !self.due_outboxes.contains(id))
        {
            let time_ms = outbox.due_ms;
            let kind = Kind::Outbox;
            due.push(Due {
                time_ms,
                kind,
                namespace: 0,
                queue: 0,
                sub: 0,
                first: *id,
            });
        }
        for (number, kept) in (0..).zip(self.kv.values()) {
            let at = |time_ms| Due {
                time_ms,
                kind: Kind::Kv,
                namespace: 0,
                queue: 0,
                sub: 0,
                first: number,
            };
            due.extend(kept.expires_ms.map(at));
            due.extend(kept.join_due_ms().map(|time_ms| Due {
                kind: Kind::Join,
                ..at(time_ms)
            }));
        }
        due.retain(|one| one.time_ms <= now_ms);
        due.sort();
        due.dedup();
        due
    }

    /// Repeats the work that the real state machine reports for its tick, and checks that it
    /// skipped no earlier timer.
    fn replay_tick(&mut self, due: Vec<Due>) {
        if take_step(&mut self.told, |step| step.kind == Kind::Tick).is_none() {
            self.record_mismatch("a tick does not say that it began".into());
        }
        let released = self.release_ended_leases() && self.continue_migrations();
        let behind = self
            .queues
            .values()
            .filter(|queue| queue.subs.values().any(|sub| sub.is_behind()));
        let behind: Vec<_> = behind.map(|queue| queue.id).collect();
        let mut rest = &due[..];
        let mut steps = 0;
        while let Some(step) = take_step(&mut self.told, |step| {
            matches!(step.kind, Kind::Join | Kind::Runs | Kind::Cut)
                || (Kind::Lease..=Kind::Refill).contains(&step.kind)
        }) {
            steps += 1;
            if matches!(step.kind, Kind::Status | Kind::Refill) {
                self.refill_token_buckets(Some(step));
                continue;
            }
            let given = Due {
                time_ms: step.time_ms,
                kind: step.kind,
                namespace: self
                    .queues
                    .values()
                    .find(|one| one.id == step.queue)
                    .map_or(0, |one| one.namespace),
                queue: step.queue,
                sub: step.sub,
                first: if matches!(step.kind, Kind::Retain | Kind::Kv | Kind::Join | Kind::Runs) {
                    0
                } else {
                    step.first
                },
            };
            let before = rest.partition_point(|one| *one < given);
            if let Some(skipped) = rest[..before].iter().find(|one| self.is_pending(**one)) {
                self.record_mismatch(format!("{step:?} came before {skipped:?}"));
            }
            rest = &rest[before..];
            rest = &rest[self.replay_step(step, rest)..];
        }
        if let Some(left) = rest
            .iter()
            .find(|one| released && steps == 0 && self.is_pending(**one))
        {
            self.record_mismatch(format!("a tick did nothing, and {left:?} was due"));
        }
        // Remove unneeded batches first, because the real state machine cannot scan messages that
        // it has removed.
        self.queues
            .values_mut()
            .for_each(Queue::remove_unneeded_batches);
        let mut scans = 0;
        while let Some(step) = take_step(&mut self.told, |step| step.kind == Kind::Seen) {
            self.continue_scan(step);
            scans += 1;
        }
        // If subscriptions have unscanned messages, a tick must scan some, unless their queues
        // expired in this tick.
        if scans == 0 && self.queues.values().any(|queue| behind.contains(&queue.id)) {
            self.record_mismatch("no subscription looked at what it had not seen".into());
        }
    }

    /// Fires the timers covered by `step`, which is one unit of work that the real state machine
    /// reported for its tick. Returns how many timers are finished.
    fn replay_step(&mut self, step: Step, due: &[Due]) -> usize {
        let is_in = |one: &&Due| {
            (one.time_ms, one.kind, one.queue, one.sub)
                == (step.time_ms, step.kind, step.queue, step.sub)
        };
        let some = match step.kind {
            Kind::Retain => {
                self.expire_batches(step);
                return 0; // the same timer may have more steps
            }
            Kind::Runs => {
                let queue = self
                    .queues
                    .values_mut()
                    .find(|queue| queue.id == step.queue);
                let is_valid = queue.is_some_and(|queue| match step.first == step.end {
                    true => queue.postpone_run_expiry(step.first, self.now_ms),
                    false => queue.expire_runs(step.time_ms, Some(step.first)),
                });
                if !is_valid {
                    self.record_mismatch(format!("{step:?} expires no run"));
                }
                return 0; // other runs may have ended at the same time
            }
            Kind::Job => {
                self.continue_job(step.first);
                return due.iter().take(1).take_while(is_in).count();
            }
            Kind::Kv | Kind::Join => due.iter().take(1).take_while(is_in).count(),
            _ => due
                .iter()
                .take_while(is_in)
                .take_while(|one| one.first < step.end)
                .count(),
        };
        due[..some].iter().for_each(|one| self.fire_timer(*one));
        some
    }

    /// Removes the batches that exceed the retention's age limit, as far as the real state machine
    /// got in `step`.
    fn expire_batches(&mut self, step: Step) {
        let Some(queue) = self
            .queues
            .values_mut()
            .find(|queue| queue.id == step.queue)
        else {
            return;
        };
        let wrong = queue
            .expire_batches(step.time_ms, step.first, step.end, &mut self.effects)
            .err();
        wrong
            .into_iter()
            .for_each(|wrong| self.record_mismatch(format!("{step:?}: {wrong}")));
    }

    /// Continues to scan the messages that a subscription has not examined yet, as far as `step`
    /// reports.
    fn continue_scan(&mut self, step: Step) {
        self.check_scan_fairness((step.queue, step.sub));
        let now_ms = self.now_ms;
        let Some(queue) = self
            .queues
            .values_mut()
            .find(|queue| queue.id == step.queue)
        else {
            return;
        };
        let Some(name) = queue
            .subs
            .iter()
            .find(|(_, sub)| sub.id == step.sub)
            .map(|(name, _)| name.clone())
        else {
            return;
        };
        let Some(mut sub) = queue.subs.remove(&name) else {
            return;
        };
        let next = sub
            .open()
            .find(|row| row.at == At::Unseen)
            .map(|row| row.position);
        queue.scan_up_to(&mut sub, step.end, now_ms);
        queue.subs.insert(name, sub);
        let is_first = |next| (step.first..next).all(|between| queue.message(between).is_lost);
        if next.is_some_and(|next| next < step.first || !is_first(next)) {
            self.record_mismatch(format!(
                "{step:?}, and {next:?} is the first that it has not looked at"
            ));
        }
    }

    /// Checks that subscriptions take turns at scanning: none gets a second turn while another
    /// still waits for its first.
    fn check_scan_fairness(&mut self, of: (u64, u32)) {
        let before = std::mem::take(&mut self.passed_over);
        let subs = self
            .queues
            .values()
            .flat_map(|queue| queue.subs.values().map(|sub| (queue.id, sub)));
        let behind = subs
            .filter(|(_, sub)| sub.is_behind())
            .map(|(queue, sub)| (queue, sub.id));
        for waiting in behind.filter(|id| *id != of).collect::<Vec<_>>() {
            let first = before.get(&waiting).copied();
            if first == Some(of) {
                self.record_mismatch(format!(
                    "{of:?} examines messages again, and {waiting:?} has had no turn"
                ));
            }
            self.passed_over.insert(waiting, first.unwrap_or(of));
        }
    }

    /// Whether firing this timer would still have an effect.
    fn is_pending(&self, due: Due) -> bool {
        let queue = self.queues.values().find(|queue| queue.id == due.queue);
        match due.kind {
            Kind::Producer => self
                .producers
                .get(&due.first)
                .is_some_and(|row| row.look_at_ms == due.time_ms),
            Kind::Unused | Kind::Cut => queue.is_some(),
            Kind::Runs => {
                queue.is_some_and(|queue| queue.run_expiries().any(|it| it == due.time_ms))
            }
            Kind::Kv | Kind::Outbox | Kind::Join => true, // nothing else removes them in a tick
            Kind::Job => self
                .jobs
                .get(&due.first)
                .is_some_and(|job| job.due_ms == due.time_ms),
            Kind::Expiry => queue.is_some_and(|queue| {
                let is_left = |sub: &Sub| !matches!(sub.row(due.first).at, At::Done | At::Unseen);
                queue.message(due.first).expiry_is_ahead && queue.subs.values().any(is_left)
            }),
            Kind::Retain => queue.is_some_and(|queue| {
                // Check that the timer's batch is still needed. Earlier work in this tick may have
                // finished the batch's last message.
                let mut within = queue
                    .batches
                    .iter()
                    .filter(|batch| !batch.is_past && queue.is_needed(batch));
                within.any(|batch| queue.too_old_ms(batch) == Some(due.time_ms))
            }),
            _ => {
                let sub = queue.and_then(|queue| queue.subs.values().find(|sub| sub.id == due.sub));
                sub.is_some_and(|sub| sub.next_timer(sub.row(due.first)) == Some(due))
            }
        }
    }

    /// Fires a timer, unless an earlier one has made it obsolete.
    fn fire_timer(&mut self, due: Due) {
        let now_ms = self.now_ms;
        let is_pending = self.is_pending(due);
        match due.kind {
            Kind::Producer => {
                if let Some(row) = self.producers.get_mut(&due.first) {
                    row.look_at_ms = row.used_at_ms + row.ttl_ms;
                }
                self.producers
                    .retain(|id, row| *id != due.first || row.look_at_ms > now_ms);
            }
            Kind::Unused => self.delete_unused(due.queue),
            Kind::Outbox => self.due_outboxes.push(due.first),
            Kind::Cut => self.check_cut(due.queue),
            Kind::Kv => self.expire_key(due.time_ms),
            Kind::Join => self.time_out_join(due.time_ms),
            _ => {}
        }
        let Some(queue) = self.queues.values_mut().find(|queue| queue.id == due.queue) else {
            return;
        };
        if due.kind == Kind::Expiry {
            queue.messages[(due.first - 1 - queue.before) as usize].expiry_is_ahead = false;
            queue
                .subs
                .values_mut()
                .for_each(|sub| sub.expire(due.first, due.time_ms));
        }
        if due.kind == Kind::Runs {
            queue.expire_runs(due.time_ms, None);
        }
        if due.kind == Kind::Retain {
            let next = queue.next_position();
            // This range covers the whole queue, so it may include batches that are still within
            // the retention limits. Ignore the error that reports them.
            let _ = queue.expire_batches(due.time_ms, 0, next, &mut self.effects);
        }
        let Some(sub) = queue
            .subs
            .values_mut()
            .find(|sub| sub.id == due.sub && is_pending)
        else {
            return;
        };
        match due.kind {
            Kind::Lease => {
                let At::Leased { consumer, .. } = sub.row(due.first).at else {
                    return;
                };
                let holder = self
                    .consumers
                    .get(&consumer)
                    .map_or(Away::Unheard, |row| row.away);
                sub.expire_lease(due.first, holder, now_ms, &mut self.effects);
            }
            Kind::Retry | Kind::Delay => sub.row_mut(due.first).at = At::Ready,
            _ => {}
        }
    }

    pub(crate) fn record_mismatch(&mut self, wrong: String) {
        self.wrong.get_or_insert(wrong);
    }

    pub(crate) fn reschedule(&mut self, command: &Reschedule) -> Outcome {
        let now_ms = self.now_ms;
        self.queue(&command.namespace, &command.queue)?;
        if command.deliver_at_ms > now_ms + TEN_YEARS_MS {
            return Err(invalid("deliver_at_ms"));
        }
        if command.position == 0
            && self.reschedule_untimed(
                &command.namespace,
                &command.queue,
                &command.id,
                command.deliver_at_ms,
            )?
        {
            return Ok(Reply::Done);
        }
        let queue = self.queue(&command.namespace, &command.queue)?;
        let mut position = command.position;
        let id = &command.id;
        if !id.is_empty() {
            if position > 0 {
                return Err(invalid("id"));
            }
            position = queue
                .find_id(id)
                .ok_or_else(|| Refusal::UnknownId(id.clone()))?;
        }
        let has = |sub: &&mut Sub| sub.find(position).is_some_and(|row| row.at != At::Done);
        let subs: Vec<&mut Sub> = queue.subs.values_mut().filter(has).collect();
        if subs.is_empty() {
            return Err(Refusal::UnknownMessage(position));
        }
        if subs.iter().any(|sub| sub.row(position).at != At::Delayed) {
            return Err(Refusal::NotDelayed(position));
        }
        if command.deliver_at_ms == 0 {
            for sub in subs {
                sub.trace(position, EventKind::Cancelled, "");
                sub.row_mut(position).at = At::Done;
            }
            return Ok(Reply::Done);
        }
        let id = queue.message(position).content.id.clone();
        let due_ms =
            self.move_timeout(command, &id, position, command.deliver_at_ms.max(now_ms))?;
        let queue = self.queue(&command.namespace, &command.queue)?;
        let mut subs: Vec<&mut Sub> = queue.subs.values_mut().filter(has).collect();
        let message = &mut queue.messages[(position - 1 - queue.before) as usize];
        message.due_ms = due_ms;
        message.expiry_is_ahead = message.ttl_ms > 0;
        for sub in &mut subs {
            let row = sub.row_mut(position);
            row.due_ms = message.due_ms;
            row.expires_ms = message.expires_ms();
            if row.due_ms <= now_ms {
                row.at = At::Ready;
            }
        }
        Ok(Reply::Done)
    }
}

impl Queue {
    fn timer(&self, time_ms: u64, kind: Kind, first: u64) -> Due {
        Due {
            time_ms,
            kind,
            namespace: self.namespace,
            queue: self.id,
            sub: 0,
            first,
        }
    }

    /// Applies retention to the batches that overlap the positions `from..to`, but drops no message
    /// at or after `to`. Returns an error if any of those batches is still within the retention
    /// limits at `time_ms`.
    fn expire_batches(
        &mut self,
        time_ms: u64,
        from: u64,
        to: u64,
        effects: &mut Vec<Effect>,
    ) -> Result<(), String> {
        let waits = self.settings.retain.until_done;
        let mut wrong = Ok(());
        for at in 0..self.batches.len() {
            let first = self.batches[at].first;
            let end = self.batches[at].end;
            if end <= from || first >= to {
                continue;
            }
            if !self.exceeds_retention(&self.batches[at], time_ms) {
                wrong = Err(format!("the batch at {first} is within the bounds"));
                continue;
            }
            for sub in self.subs.values_mut().filter(|_| !waits) {
                (first..end.min(to)).for_each(|position| sub.drop_message(position, effects));
            }
            if end <= to {
                self.batches[at].is_past = true;
            }
        }
        wrong
    }
}

impl Sub {
    /// The next timer of a message in this subscription, other than its TTL expiry.
    fn next_timer(&self, row: &Row) -> Option<Due> {
        let (time_ms, kind) = match row.at {
            At::Leased { deadline_ms, .. } => (deadline_ms, Kind::Lease),
            At::Retrying { at_ms } => (at_ms, Kind::Retry),
            At::Delayed => (row.due_ms, Kind::Delay),
            At::Ready | At::Parked { .. } | At::Done | At::Unseen => return None,
        };
        let namespace = self.namespace;
        let queue = self.queue;
        let sub = self.id;
        Some(Due {
            time_ms,
            kind,
            namespace,
            queue,
            sub,
            first: row.position,
        })
    }

    /// Expires a lease. If the message is requeued or its key is parked, the leases of the messages
    /// ordered after it end too. Each of those later leases expires if its own deadline has passed,
    /// and is revoked otherwise.
    fn expire_lease(
        &mut self,
        position: u64,
        holder: Away,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        if !self
            .end_lease(position, holder, now_ms, effects)
            .revokes_later_leases()
        {
            return;
        }
        let is_over =
            |row: &&Row| matches!(row.at, At::Leased { deadline_ms, .. } if deadline_ms <= now_ms);
        let behind = |row: &&Row| self.is_behind_any(row, &[position]);
        let over: Vec<u64> = self
            .open()
            .filter(is_over)
            .filter(behind)
            .map(|row| row.position)
            .collect();
        for position in over {
            self.end_lease(position, holder, now_ms, effects);
        }
        self.revoke_leases_ordered_after(&[position], now_ms, effects);
    }

    fn end_lease(
        &mut self,
        position: u64,
        holder: Away,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Disposition {
        if let At::Leased { consumer, .. } = self.row(position).at {
            effects.push(Effect::Revoked {
                consumer,
                lease: self.lease(position),
                is_removed: false,
            });
        }
        self.trace(position, EventKind::LeaseExpired, "");
        match holder {
            Away::No => {}
            Away::Lost => return self.count_consumer_death(position, now_ms),
            Away::Unheard => return self.requeue(position, At::Ready, now_ms),
        }
        if self.is_on_last_attempt(position) {
            self.record_reason(position, LEASE_EXPIRED, now_ms);
        }
        self.fail(position, At::Ready, now_ms)
    }

    /// Handles a message whose TTL has run out.
    fn expire(&mut self, position: u64, time_ms: u64) {
        let row = self.row(position);
        if !row.is_expired(time_ms) || matches!(row.at, At::Leased { .. } | At::Done | At::Unseen) {
            return;
        }
        if self.is_parked(row) {
            self.row_mut(position).is_kept = true;
        } else {
            self.trace(position, EventKind::Expired, "");
            self.trigger_forward(position, ForwardOn::Expired);
            self.row_mut(position).at = At::Done;
            self.counts.expired += 1;
        }
    }
}
