//! Handles a wait for an event when the wait's timeout is not stored as a delayed message.

use quorate_machine::command::{Op, Retain};
use quorate_machine::limits::TIMERS_WITHDRAWN_MAX;
use quorate_machine::reply::Refusal;

use super::Home;
use super::record::Record;
use crate::naive::Naive;
use crate::namespaces::{parts, path};

impl Naive {
    /// Reschedules a wait for an event, or cancels the wait if `due_ms` is 0. Applies only if the
    /// wait's timeout is not stored as a delayed message. Returns whether it found such a wait.
    pub(crate) fn reschedule_untimed(
        &mut self,
        namespace: &str,
        queue: &str,
        id: &str,
        due_ms: u64,
    ) -> Result<bool, Refusal> {
        let Some(Record { mut kind, mut body }) = self.join_record_at(namespace, id) else {
            return Ok(false);
        };
        let home = Home::new(namespace, true);
        if kind != "waiting_without_timer"
            || body["queue"] != queue
            || self.untimed_waiter_message(&home, &body).is_none()
        {
            return Ok(false);
        }
        body["due_ms"] = due_ms.max(self.now_ms).into();
        if due_ms == 0 {
            kind = "waiting".into();
            body["due_ms"] = 0.into();
            body["cancelled_ms"] = self.now_ms.into();
        }
        let waits_ms = due_ms.saturating_sub(self.now_ms);
        self.write_record(&home, id, &Record { kind, body }, waits_ms, false)
            .map(|_| true)
    }

    /// Removes a queue's delayed messages that only serve as event timers for other partitions.
    /// Call this before setting limits on the queue. Returns whether all are removed.
    pub(crate) fn withdraw_timers(
        &mut self,
        namespace: &str,
        queue: &str,
        op: &Op,
    ) -> Result<bool, Refusal> {
        let limits = match op {
            Op::UpdateQueue(one) => {
                let Retain {
                    for_ms,
                    bytes,
                    count,
                    latest_per_key,
                    ..
                } = one.queue.retain;
                one.queue.max_length
                    | one.queue.max_bytes
                    | for_ms
                    | bytes
                    | count
                    | u64::from(latest_per_key)
            }
            Op::CreateSub(one) => one.settings.max_lag,
            Op::UpdateSub(one) => one.settings.max_lag,
            Op::UpdateLog(_) => 1,
            _ => 0,
        };
        let prefix = path(namespace, "event/");
        let timed = self
            .kv
            .iter()
            .filter(|(path, _)| limits != 0 && path.starts_with(&prefix));
        let mut waiters: Vec<_> = timed
            .filter_map(|(path, kept)| {
                Some((
                    parts(path).1.to_owned(),
                    kept.join_due_ms()?,
                    Record::of(kept)?,
                ))
            })
            .filter(|(.., record)| record.kind == "waiting" && record.body["queue"] == queue)
            .collect();
        let limit = TIMERS_WITHDRAWN_MAX.div_ceil(
            self.queue_in_any_partition(namespace, queue)?
                .subs
                .len()
                .max(1),
        );
        let home = Home::new(namespace, true);
        for (key, due_ms, mut record) in waiters.drain(..limit.min(waiters.len())) {
            if self.cancel_timer(&home, &record.body, &key)?.is_some() {
                record.kind = "waiting_without_timer".into();
                record.body["epoch"] = self.queue_epoch(&home, queue);
                record
                    .body
                    .as_object_mut()
                    .and_then(|fields| fields.remove("timer"));
            } else {
                record.body["due_ms"] = 0.into();
            }
            self.write_record(
                &home,
                &key,
                &record,
                due_ms.saturating_sub(self.now_ms),
                false,
            )?;
        }
        Ok(waiters.is_empty())
    }
}
