//! Statuses, results and cancellation by id in the reference model.

use bytes::Bytes;
use quorate_machine::command::{Cancel, Outcome as To, SettleRange};
use quorate_machine::effect::Effect;
use quorate_machine::read::{Finished, Peeked, State, Status};
use quorate_machine::reply::Refusal;
use quorate_machine::tables::EventKind;

use crate::naive::{At, Naive, Queue, Row, Sub};
use crate::view;

/// The status that is kept for a finished message.
#[derive(Clone, Debug)]
pub struct Record {
    /// The message's delivery state at the moment it finished.
    pub row: Row,
    /// How the message finished.
    pub outcome: EventKind,
    /// When the message finished. Set at the end of the Raft entry that finishes it.
    pub at_ms: Option<u64>,
    /// How long the status is kept after the message finished.
    pub keep_ms: u64,
    /// The result sent with the acknowledgement.
    pub result: Bytes,
}

impl Sub {
    fn keeps_status(&self, position: u64) -> bool {
        self.options.keep_status_ms > 0 && !self.row(position).id.is_empty()
    }

    pub(crate) fn record_outcome(&mut self, position: u64, outcome: EventKind) {
        use EventKind::{Acknowledged, Cancelled, Discarded, Dropped, Expired};
        if !matches!(
            outcome,
            Acknowledged | Cancelled | Discarded | Dropped | Expired
        ) {
            return;
        }
        self.row_mut(position).outcome = Some(outcome);
        if self.keeps_status(position) {
            let row = self.row(position).clone();
            let keep_ms = self.options.keep_status_ms;
            self.statuses.insert(
                row.id.clone(),
                Record {
                    row,
                    outcome,
                    at_ms: None,
                    keep_ms,
                    result: Bytes::new(),
                },
            );
        }
    }

    /// Stores the result or progress that a consumer sent with a settle. Call after the range was
    /// settled.
    pub(crate) fn store_result_or_progress(&mut self, range: &SettleRange, value: &Bytes) {
        let position = range.first_position;
        if !self.keeps_status(position) {
            return;
        }
        let id = self.row(position).id.clone();
        match range.outcome() {
            To::Ack => self.statuses.get_mut(&id).expect("it has just left").result = value.clone(),
            _ => self.row_mut(position).progress = value.clone(),
        }
    }
}

impl Naive {
    /// At the end of a Raft entry, timestamps the new message statuses and removes the expired
    /// ones.
    pub(crate) fn timestamp_statuses(&mut self) {
        let now_ms = self.now_ms;
        for sub in self
            .queues
            .values_mut()
            .flat_map(|queue| queue.subs.values_mut())
        {
            sub.statuses
                .retain(|_, one| *one.at_ms.get_or_insert(now_ms) + one.keep_ms > now_ms);
        }
    }

    /// The status of the latest message with an id.
    pub fn status(&self, (queue, sub): (&Queue, &Sub), id: &str) -> Option<Status> {
        let latest = sub
            .rows
            .iter()
            .rfind(|row| row.id == id)
            .filter(|row| row.at != At::Done);
        if let Some(row) = latest {
            let message = Peeked {
                message: Bytes::new(),
                ..view::to_peeked(self, queue, sub, row)
            };
            return Some(Status {
                message,
                progress: row.progress.clone(),
                finished: None,
            });
        }
        let Record {
            row,
            outcome,
            at_ms,
            result,
            ..
        } = sub.statuses.get(id)?.clone();
        let done = view::to_peeked(
            self,
            queue,
            sub,
            &Row {
                at: At::Done,
                ..row.clone()
            },
        );
        let message = Peeked {
            state: State::Done,
            message: Bytes::new(),
            ..done
        };
        Some(Status {
            message,
            progress: row.progress,
            finished: Some(Finished {
                outcome,
                at_ms: at_ms?,
                result,
            }),
        })
    }

    pub(crate) fn cancel_in_any_state(
        &mut self,
        namespace: &str,
        one: &Cancel,
    ) -> Result<(), Refusal> {
        let queue = self.queue(namespace, &one.queue)?;
        let mut effects = Vec::new();
        let position = match one.id.as_str() {
            "" => one.position,
            id => queue
                .find_id(id)
                .ok_or_else(|| Refusal::UnknownId(id.into()))?,
        };
        let at = |sub: &Sub| sub.find(position).map_or(At::Done, |row| row.at);
        if queue.subs.values().any(|sub| at(sub) == At::Unseen) {
            let what = "a subscription that has not scanned the message yet";
            return Err(Refusal::InUse {
                name: one.queue.clone(),
                what,
            });
        }
        if queue.subs.values().all(|sub| at(sub) == At::Done) {
            return Err(Refusal::UnknownMessage(position));
        }
        for sub in queue.subs.values_mut().filter(|sub| at(sub) != At::Done) {
            match at(sub) {
                At::Leased { consumer, .. } => {
                    let lease = sub.lease(position);
                    effects.push(Effect::Revoked {
                        consumer,
                        lease,
                        is_removed: true,
                    });
                    sub.row_mut(position).was_interrupted = true;
                }
                At::Parked { .. } => drop(sub.parked_keys.remove(&sub.row(position).key.clone())),
                _ => {}
            }
            sub.trace(position, EventKind::Cancelled, "");
            sub.row_mut(position).at = At::Done;
        }
        self.effects.extend(effects);
        Ok(())
    }
}
