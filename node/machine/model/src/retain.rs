//! Message retention in the reference model.

use quorate_machine::command::{ForwardOn, Retain};
use quorate_machine::effect::Effect;
use quorate_machine::tables::EventKind;

use crate::naive::{At, Queue, Sub, Together};

impl Sub {
    /// Drops a message, even if it is leased or parked.
    pub(crate) fn drop_message(&mut self, position: u64, effects: &mut Vec<Effect>) {
        if matches!(self.row(position).at, At::Done | At::Unseen) {
            return;
        }
        if let At::Leased { consumer, .. } = self.row(position).at {
            effects.push(Effect::Revoked {
                consumer,
                lease: self.lease(position),
                is_removed: true,
            });
            self.row_mut(position).was_interrupted = true;
        }
        self.trace(position, EventKind::Dropped, "");
        self.trigger_forward(position, ForwardOn::Dropped);
        self.row_mut(position).at = At::Done;
        self.counts.dropped += 1;
    }
}

impl Queue {
    /// Whether a later message has the same key, in a queue that retains only the latest message
    /// per key.
    pub fn is_superseded(&self, position: u64) -> bool {
        let key = &self.message(position).content.key;
        let mut later = self.messages_from(position + 1).iter();
        self.settings.retain.latest_per_key && later.any(|message| message.content.key == *key)
    }

    /// Whether every configured retention limit keeps a batch. Without any limit, nothing is kept.
    pub fn is_within_bounds(&self, batch: &Together) -> bool {
        let Retain {
            for_ms,
            bytes,
            count,
            latest_per_key,
            ..
        } = self.settings.retain;
        let has_others = for_ms > 0 || bytes > 0 || count > 0;
        let is_latest = (batch.first..batch.end).any(|position| !self.is_superseded(position));
        (has_others || latest_per_key)
            && !(has_others && batch.is_past)
            && (is_latest || !latest_per_key)
    }

    /// The time at which a batch exceeds the retention's age limit, if there is one.
    pub fn too_old_ms(&self, batch: &Together) -> Option<u64> {
        let for_ms = self.settings.retain.for_ms;
        (for_ms > 0).then(|| batch.published_at_ms.saturating_add(for_ms))
    }

    /// Whether a batch exceeds a retention limit on size or count, or on age at the given time.
    pub(crate) fn exceeds_retention(&self, batch: &Together, time_ms: u64) -> bool {
        let Retain { bytes, count, .. } = self.settings.retain;
        let after = self.messages_from(batch.end);
        let bytes_after = || {
            after
                .iter()
                .map(|message| message.bytes.len() as u64)
                .sum::<u64>()
        };
        let published = || after.iter().filter(|message| !message.is_lost).count() as u64;
        count > 0 && published() >= count
            || bytes > 0 && bytes_after() >= bytes
            || self
                .too_old_ms(batch)
                .is_some_and(|too_old_ms| too_old_ms <= time_ms)
    }

    /// Marks the batches that exceed the retention limits. Without `until_done`, also drops their
    /// unfinished messages.
    pub(crate) fn apply_retention(&mut self, time_ms: u64, effects: &mut Vec<Effect>) {
        for at in 0..self.batches.len() {
            if self.exceeds_retention(&self.batches[at], time_ms) {
                self.batches[at].is_past = true;
            }
        }
        if self.settings.retain.until_done {
            return;
        }
        let is_wanted = |batch: &Together, position| {
            self.is_within_bounds(batch) && !self.is_superseded(position)
        };
        let unwanted: Vec<u64> = self
            .batches
            .iter()
            .flat_map(|batch| {
                (batch.first..batch.end).filter(move |position| !is_wanted(batch, *position))
            })
            .collect();
        for sub in self.subs.values_mut() {
            for position in &unwanted {
                sub.drop_message(*position, effects);
            }
        }
    }

    /// Re-evaluates all batches after the retention limits changed.
    pub(crate) fn reapply_retention(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        for batch in &mut self.batches {
            batch.is_past = false;
        }
        self.apply_retention(now_ms, effects);
    }
}
