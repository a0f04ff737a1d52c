//! Applies a worker's journal update for a workflow run in the reference model.

use quorate_machine::command::{Entry, EntryKind, Outcome, Record, RunRef, SettleRange, Then};
use quorate_machine::reply::{Journaled, Refusal};
use quorate_terms::partitions::bind;

use super::calls::child_result;
use super::{Run, journal_limits};
use crate::fields::require;
use crate::naive::{At, Naive, invalid};
use crate::partitions::partition;
use crate::time::TEN_YEARS_MS;

impl Naive {
    pub(crate) fn update_run_journal(
        &mut self,
        namespace: &str,
        record: &Record,
    ) -> Result<(RunRef, Journaled), Refusal> {
        let now_ms = self.now_ms;
        let position = record.position;
        let context = self.settle_context();
        let leaving = self.leaving.clone();
        let queue = self.queue(namespace, &record.workflow)?;
        require(queue.settings.workflow(), "workflow")?;
        let is_held = match queue.default_sub_mut().find(position).map(|row| row.at) {
            Some(At::Leased {
                consumer, token, ..
            }) => token == record.token && !leaving.contains_key(&consumer),
            _ => false,
        };
        if !is_held || queue.run_mut(position).records != record.sequence {
            return Err(Refusal::StaleLease);
        }
        let row = queue.default_sub_mut().row_mut(position);
        if record.then() != Then::Retry {
            row.attempt = 1;
            row.deaths = 0;
        }
        if record.then() != Then::Continue {
            row.leases = 0;
        }
        let (entries, bytes) = journal_limits(&queue.settings);
        let run = queue.run_mut(position);
        if !record.entries.is_empty()
            && matches!(
                record.then(),
                Then::Continue | Then::Suspend | Then::Park | Then::Retry
            )
        {
            run.check_capacity(
                EntryKind::is_recorded,
                4 * entries + 1024,
                4 * bytes + (64 << 20),
            )?;
        }
        let first = run.entries.len() as u64;
        let settlement = run.apply_record(record, now_ms)?;
        let report = run.ending().map(child_result);
        let sub = queue.default_sub_mut();
        let mut effects = Vec::new();
        if let Some((outcome, delay_ms)) = settlement {
            let range = SettleRange {
                outcome: outcome.into(),
                delay_ms,
                first_token: record.token,
                ..SettleRange::default()
            };
            sub.settle_range(
                &range,
                &[position],
                &record.text,
                &context,
                now_ms,
                &mut effects,
            );
        }
        let (queue, sub) = sub.ids();
        self.effects.extend(effects);
        if let Some(report) = report {
            self.report_step(queue, sub, position, report);
        }
        let caller = RunRef {
            namespace: bind(namespace, partition(namespace)),
            workflow: record.workflow.clone(),
            position,
        };
        Ok((
            caller,
            Journaled {
                replays: false,
                first,
                time_ms: now_ms,
            },
        ))
    }
}

impl Run {
    /// Applies a worker's journal update to its workflow run. Returns the outcome with which the
    /// run's lease is settled, and the delay.
    fn apply_record(
        &mut self,
        record: &Record,
        now_ms: u64,
    ) -> Result<Option<(Outcome, u64)>, Refusal> {
        let unseen = self.entries.get(record.seen as usize..).unwrap_or_default();
        let has_unseen = !unseen.is_empty();
        let has_command = unseen
            .iter()
            .any(|it| matches!(it.kind(), EntryKind::Cancel | EntryKind::Resume));
        self.records += 1;
        for entry in &record.entries {
            let number = self.entries.len() as u64;
            if entry.kind() == EntryKind::Received {
                let signal = self
                    .entries
                    .get_mut(entry.link as usize)
                    .filter(|it| it.is_unread());
                signal.ok_or_else(|| invalid("entries"))?.link = number;
            }
            self.push(entry.clone(), now_ms);
        }
        let ending = match record.then() {
            Then::Continue => return Ok(None),
            Then::Suspend => {
                self.waiting = (record.text.clone(), record.until_ms);
                let until_ms = Some(record.until_ms)
                    .filter(|it| *it > 0)
                    .unwrap_or(u64::MAX);
                let delay_ms = until_ms.saturating_sub(now_ms).min(TEN_YEARS_MS);
                return Ok(Some((
                    Outcome::Release,
                    if has_unseen { 0 } else { delay_ms },
                )));
            }
            Then::Park | Then::Retry if has_command => return Ok(Some((Outcome::Release, 0))),
            Then::Complete | Then::Restart if has_command && self.has_entry(EntryKind::Cancel) => {
                return Ok(Some((Outcome::Release, 0)));
            }
            Then::Retry => return Ok(Some((Outcome::Retry, 0))),
            Then::Park => return Ok(Some((Outcome::Park, 0))),
            Then::Restart => {
                let started = Entry {
                    name: self.entries[0].name.clone(),
                    value: record.value.clone(),
                    id: record.text.clone(),
                    ..Entry::of(EntryKind::Started)
                };
                self.push(started, now_ms);
                if self.has_entry(EntryKind::Cancel) {
                    self.push(Entry::of(EntryKind::Cancel), now_ms);
                }
                return Ok(Some((Outcome::Release, 0)));
            }
            Then::Complete => EntryKind::Completed,
            Then::Fail => EntryKind::Failed,
            Then::Cancel => EntryKind::Cancelled,
        };
        let last = Entry {
            value: record.value.clone(),
            error: record.text.clone(),
            ..Entry::of(ending)
        };
        self.end(last, now_ms);
        Ok(Some((Outcome::Ack, 0)))
    }
}
