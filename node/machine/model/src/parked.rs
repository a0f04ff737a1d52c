//! Messages that ran out of attempts, and parked (dead-lettered) messages, in the reference model.

use bytes::Bytes;
use quorate_machine::command::{Action, ForwardOn, OnExhausted, Selector, Unpark};
use quorate_machine::reply::{LeftHow, Outcome, Reply};
use quorate_machine::tables::{EventKind, Failure};
use quorate_machine::work::{Kind, Step, number_of_key};

use crate::job::Job;
use crate::naive::{At, Message, Naive, Row, Sub, take_step};
use crate::order::Disposition;
use crate::{fields, filter};

/// How many failures are kept per message.
const FAILURES_MAX: usize = 8;

impl Sub {
    /// Whether a message's key is parked.
    pub(crate) fn is_in_parked_key(&self, row: &Row) -> bool {
        self.parked_keys.contains(&row.key)
    }

    /// Whether a message would be ready if its key were not parked.
    fn is_parked_with_key(&self, row: &Row) -> bool {
        row.at == At::Ready && self.is_in_parked_key(row)
    }

    /// Whether a message counts as parked, individually or through its key.
    pub fn is_parked(&self, row: &Row) -> bool {
        matches!(row.at, At::Parked { .. }) || self.is_parked_with_key(row)
    }

    /// Records why a message failed, if a reason was given.
    pub(crate) fn record_reason(&mut self, position: u64, reason: &str, now_ms: u64) {
        self.record_failure(position, reason, "", now_ms);
    }

    /// Records a failure. A stack trace replaces any earlier one.
    pub(crate) fn record_failure(&mut self, position: u64, reason: &str, stack: &str, now_ms: u64) {
        if reason.is_empty() && stack.is_empty() {
            return;
        }
        let row = self.row_mut(position);
        row.failures
            .iter_mut()
            .filter(|_| !stack.is_empty())
            .for_each(|earlier| earlier.stack.clear());
        row.failures.push(Failure {
            time_ms: now_ms,
            attempt: row.attempt,
            reason: reason.into(),
            stack: stack.into(),
        });
        if row.failures.len() > FAILURES_MAX {
            row.failures.remove(0);
        }
    }

    /// Whether the message at `position` is on its last allowed attempt.
    pub(crate) fn is_on_last_attempt(&self, position: u64) -> bool {
        self.settings.max_attempts > 0 && self.row(position).attempt >= self.settings.max_attempts
    }

    /// Counts a failed attempt. Requeues the message, or gives up on it if no attempts are left.
    pub(crate) fn fail(&mut self, position: u64, to: At, now_ms: u64) -> Disposition {
        self.counts.failed += 1;
        if !self.is_on_last_attempt(position) {
            let row = self.row_mut(position);
            row.attempt = row.attempt.saturating_add(1);
            row.deaths = 0;
            return self.requeue(position, to, now_ms);
        }
        self.apply_on_exhausted(position, now_ms)
    }

    /// Counts the death of the consumer that held a message. Requeues the message, or gives up on
    /// it after `max_deaths` deaths.
    pub(crate) fn count_consumer_death(&mut self, position: u64, now_ms: u64) -> Disposition {
        if self.row(position).is_suspect() {
            self.record_reason(position, "its consumer died", now_ms);
        }
        self.row_mut(position).deaths += 1;
        if self.row(position).deaths < self.settings.max_deaths {
            return self.requeue(position, At::Ready, now_ms);
        }
        self.apply_on_exhausted(position, now_ms)
    }

    fn apply_on_exhausted(&mut self, position: u64, now_ms: u64) -> Disposition {
        let on_exhausted = self.settings.on_exhausted();
        let is_over = on_exhausted == OnExhausted::Block && self.row(position).is_expired(now_ms);
        if on_exhausted != OnExhausted::Discard && !is_over {
            self.trace(position, EventKind::Parked, "");
        }
        if !is_over {
            self.trigger_forward(position, ForwardOn::Exhausted);
        }
        match on_exhausted {
            OnExhausted::Park | OnExhausted::Unspecified => self.park(position, false),
            OnExhausted::ParkKey => self.park(position, true),
            OnExhausted::Block => {
                let disposition = self.requeue(position, At::Parked { blocks: true }, now_ms);
                self.row_mut(position).is_kept = true;
                if disposition == Disposition::Requeued {
                    Disposition::Blocked
                } else {
                    disposition
                }
            }
            OnExhausted::Discard => {
                self.discard(position);
                Disposition::Left(LeftHow::Discarded)
            }
        }
    }

    /// Parks a message at a consumer's request.
    pub(crate) fn park_on_demand(&mut self, position: u64, discards: bool) -> Disposition {
        self.counts.failed += 1;
        self.trigger_forward(position, ForwardOn::Parked);
        if (discards || self.dead_letters) && self.forward.parked.is_empty() {
            self.discard(position);
            return Disposition::Left(LeftHow::Discarded);
        }
        self.park(
            position,
            self.settings.on_exhausted() == OnExhausted::ParkKey,
        )
    }

    fn park(&mut self, position: u64, with_key: bool) -> Disposition {
        let row = self.row_mut(position);
        row.at = At::Parked { blocks: false };
        row.is_kept = true;
        let key = row.key.clone();
        if !with_key || key.is_empty() {
            return Disposition::Left(LeftHow::Parked);
        }
        self.parked_keys.insert(key);
        Disposition::LeftWithKey
    }

    fn discard(&mut self, position: u64) {
        self.trace(position, EventKind::Discarded, "");
        self.row_mut(position).at = At::Done;
        self.counts.discarded += 1;
    }

    /// The parked messages and parked keys that a selector matches.
    fn matching_parked(&self, selector: &Selector, messages: &[Message]) -> (Vec<u64>, Vec<Bytes>) {
        let from = selector.from_position;
        let to = selector.to_position;
        let filter = selector.filter.as_ref();
        let is_of_key = |key: &Bytes| selector.key.as_ref().is_none_or(|wanted| key == wanted);
        let mut positions = Vec::new();
        for row in self
            .open()
            .filter(|row| matches!(row.at, At::Parked { .. }))
        {
            let is_within = row.position >= from && (to == 0 || row.position <= to);
            let is_taken = filter::matches_filter(
                filter,
                &messages[(row.position - 1 - self.before) as usize].content,
            );
            if is_within && is_taken && is_of_key(&row.key) {
                positions.push(row.position);
            }
        }
        // Do not select whole keys in a workflow. There, a key is parked exactly while its run is
        // parked, so selecting the run is enough.
        let of_whole_keys = from == 0 && to == 0 && filter.is_none() && !self.is_workflow;
        let keys = self
            .parked_keys
            .iter()
            .filter(|key| of_whole_keys && is_of_key(key));
        (positions, keys.cloned().collect())
    }

    /// The messages that are parked with one of these keys.
    fn positions_parked_with_keys(&self, keys: &[Bytes]) -> Vec<u64> {
        let is_with = |row: &&Row| self.is_parked_with_key(row) && keys.contains(&row.key);
        self.open()
            .filter(is_with)
            .map(|row| row.position)
            .collect()
    }

    /// Redrives parked messages and keys. Returns how many messages are deliverable again,
    /// including those that were held back only by a parked key.
    pub(crate) fn redrive(&mut self, positions: &[u64], mut keys: Vec<Bytes>) -> usize {
        keys.extend(
            positions
                .iter()
                .map(|position| self.row(*position).key.clone()),
        );
        let freed = positions.len() + self.positions_parked_with_keys(&keys).len();
        self.parked_keys.retain(|key| !keys.contains(key));
        for position in positions {
            self.trace(*position, EventKind::Redriven, "");
            let row = self.row_mut(*position);
            row.at = At::Ready;
            row.attempt = 1;
            row.deaths = 0;
        }
        freed
    }

    /// Discards an individually parked message, and unparks its key. Returns false if there is no
    /// such message.
    pub(crate) fn take_parked(&mut self, position: u64) -> bool {
        let found = self
            .find(position)
            .filter(|row| matches!(row.at, At::Parked { .. }));
        let Some(key) = found.map(|row| row.key.clone()) else {
            return false;
        };
        self.discard(position);
        self.parked_keys.remove(&key);
        true
    }

    /// Discards parked messages, and returns how many. The keys in `keys` are discarded as a whole
    /// and unparked. Other keys stay parked.
    fn discard_parked(&mut self, mut positions: Vec<u64>, keys: &[Bytes], end: u64) -> usize {
        positions.extend(
            self.positions_parked_with_keys(keys)
                .into_iter()
                .filter(|position| *position < end),
        );
        for position in &positions {
            self.discard(*position);
        }
        self.parked_keys.retain(|key| !keys.contains(key));
        positions.len()
    }
}

impl Naive {
    pub(crate) fn unpark(&mut self, command: &Unpark) -> Outcome {
        let queue = self.queue(&command.namespace, &command.queue)?;
        let id = queue.id;
        let end = queue.next_position();
        let sub = queue.sub(&command.subscription)?.id;
        let action = fields::parse_action(command.action)?;
        fields::require(
            !queue.settings.workflow() || action != Action::Discard,
            "queue",
        )?;
        let selector = fields::resolve_selector(&command.selector)?;
        let is_overtaken = self.sub_of(id, sub).has_overtaken_parked(&selector);
        fields::require(action != Action::Redrive || !is_overtaken, "selector")?;
        let mut job = Job {
            queue: id,
            sub,
            action,
            selector,
            end,
            next: 0,
            due_ms: 0,
            keys: Vec::new(),
        };
        job.keys = self.remaining_for_job(&job).1;
        if self.told.is_none() {
            let (positions, keys) = self.remaining_for_job(&job);
            let count = self.apply_job_action(&job, positions, keys);
            return Ok(Reply::Unparked {
                messages: count as u64,
                job: 0,
            });
        }
        take_step(&mut self.told, |step| step.kind == Kind::Unpark);
        let messages = self.replay_job_steps(&mut job);
        let job = self.save_unfinished_job(job);
        Ok(Reply::Unparked { messages, job })
    }

    /// Continues a redrive or discard job in a tick.
    pub(crate) fn continue_job(&mut self, id: u64) {
        let Some(mut job) = self.jobs.remove(&id) else {
            return self.record_mismatch(format!("there is no job {id}"));
        };
        let queue = self.queues.values().find(|queue| queue.id == job.queue);
        if queue.is_some_and(|queue| queue.subs.values().any(|sub| sub.id == job.sub)) {
            self.replay_job_steps(&mut job);
            self.save_unfinished_job(job);
        }
    }

    /// Replays the progress that the real state machine reported for a redrive or discard job.
    /// Returns how many messages it affected.
    fn replay_job_steps(&mut self, job: &mut Job) -> u64 {
        let mut messages = 0;
        let is_of_job = |step: &Step| {
            matches!(
                step.kind,
                Kind::Unparked | Kind::DiscardedInKey | Kind::UnparkedKey
            )
        };
        while let Some(step) = take_step(&mut self.told, is_of_job) {
            let (mut positions, mut keys) = self.remaining_for_job(job);
            keys.retain(|key| number_of_key(key) == step.first);
            if step.kind == Kind::Unparked {
                if positions.iter().any(|position| *position < step.first) {
                    self.record_mismatch(format!(
                        "{step:?}, and of {positions:?} nothing was done"
                    ));
                }
                positions.retain(|position| (step.first..step.end).contains(position));
                messages += self.apply_job_action(job, positions, Vec::new()) as u64;
                job.next = step.end;
                continue;
            }
            if !positions.is_empty() || keys.is_empty() {
                self.record_mismatch(format!(
                    "{step:?} of {keys:?}, and {positions:?} come first"
                ));
            }
            messages += match step.kind {
                Kind::DiscardedInKey => self.discard_in_keys(job, &keys, step.end),
                _ => {
                    job.keys.retain(|key| !keys.contains(key));
                    self.apply_job_action(job, Vec::new(), keys) as u64
                }
            };
        }
        messages
    }

    /// Saves the rest of a redrive or discard job for a later tick, if the real state machine left
    /// it unfinished. Returns the job's id, or else 0.
    fn save_unfinished_job(&mut self, job: Job) -> u64 {
        match take_step(&mut self.told, |step| step.kind == Kind::JobLeft) {
            Some(step) => {
                self.jobs.insert(
                    step.first,
                    Job {
                        due_ms: step.time_ms,
                        ..job
                    },
                );
                step.first
            }
            None => {
                let mut left = self.remaining_for_job(&job);
                left.1.retain(|key| job.keys.contains(key));
                if left != (Vec::new(), Vec::new()) {
                    self.record_mismatch(format!("a job is over, and {left:?} is left"));
                }
                0
            }
        }
    }

    /// The parked messages and keys that a job still has to process.
    fn remaining_for_job(&mut self, job: &Job) -> (Vec<u64>, Vec<Bytes>) {
        let Some(queue) = self.queues.values().find(|queue| queue.id == job.queue) else {
            return (Vec::new(), Vec::new());
        };
        let sub = queue.subs.values().find(|sub| sub.id == job.sub);
        let (mut positions, keys) = sub
            .map(|sub| sub.matching_parked(&job.selector, &queue.messages))
            .unwrap_or_default();
        let from = match (sub, job.action) {
            (Some(sub), Action::Redrive) => job.next.max(sub.cut.checked),
            _ => job.next,
        };
        positions.retain(|position| (from..job.end).contains(position));
        (positions, keys)
    }

    fn apply_job_action(&mut self, job: &Job, positions: Vec<u64>, keys: Vec<Bytes>) -> usize {
        let sub = self.sub_of(job.queue, job.sub);
        match job.action {
            Action::Discard if sub.is_workflow => positions
                .into_iter()
                .filter(|at| sub.take_parked(*at))
                .count(),
            Action::Discard => sub.discard_parked(positions, &keys, job.end),
            _ => sub.redrive(&positions, keys),
        }
    }

    /// Discards the first `count` messages that are parked with these keys.
    fn discard_in_keys(&mut self, job: &Job, keys: &[Bytes], count: u64) -> u64 {
        let sub = self.sub_of(job.queue, job.sub);
        let mut positions = sub.positions_parked_with_keys(keys);
        positions.retain(|position| *position < job.end);
        positions.truncate(count as usize);
        sub.discard_parked(positions, &[], job.end) as u64
    }
}
