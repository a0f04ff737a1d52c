//! Decides which of the rows that were read are published together, and which are held back for a
//! retry.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use super::row::{FRESH, List, Part, Row};
use super::table::Hold;

const RETRY_FIRST: Duration = Duration::from_millis(100);
const BEHIND: &str = "waits for an earlier row that has failed";

/// Which outbox rows are held back when one fails to publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All rows for the failed row's queue, which is missing or full.
    Queue,
    /// All rows with the failed row's key; the cause is usually temporary.
    Key,
    /// Only the failed row. Later rows with its key wait, to keep their order.
    Row,
}

impl Scope {
    fn max_retry_delay(self) -> Duration {
        Duration::from_secs(match self {
            Self::Queue => 1,
            Self::Key => 5,
            Self::Row => 30,
        })
    }
}

pub(super) struct Batch {
    /// The remaining rows, each with its message or the reason why none could be built.
    rows: VecDeque<(Row, Result<Part, String>)>,
    /// The retry lists that already contain rows. A row of this batch must wait behind those rows
    /// if it has the same queue or key.
    existing: HashSet<List>,
    /// The retry lists in which a row has failed during this batch. Their later rows must wait.
    stopped: HashSet<List>,
    /// Maximum rows per transaction. Halved after a rejection, to find the row that causes it.
    pub(super) size: usize,
    size_max: usize,
    /// Whether each row that has failed before gets a transaction of its own.
    isolates_retries: bool,
    pub(super) holds: Vec<Hold>,
}

impl Batch {
    pub(super) fn new(
        rows: Vec<(Row, Result<Part, String>)>,
        existing: HashSet<List>,
        size_max: usize,
    ) -> Self {
        Self {
            size: size_max,
            size_max,
            isolates_retries: false,
            rows: rows.into(),
            existing,
            stopped: HashSet::new(),
            holds: Vec::new(),
        }
    }

    /// Makes the batch use less of the rate quota, since refused transactions count against it too.
    /// The batch starts with `size` rows per transaction, and retries each previously failed row
    /// alone.
    pub(super) fn conserve_rate_quota(&mut self, size: usize) {
        self.size = size.clamp(1, self.size_max);
        self.isolates_retries = true;
    }

    /// Takes the rows for the next transaction; empty when the batch is finished.
    pub(super) fn take_next_rows(&mut self) -> Vec<(Row, Part)> {
        let mut taken = Vec::new();
        while taken.len() < self.size
            && let Some((row, part)) = self.rows.pop_front()
        {
            match (self.list_ahead_of(&row), part) {
                (Some(list), _) => self.hold_behind(&row, list),
                (None, Ok(part)) if !self.isolates_retries || row.attempts == 0 => {
                    taken.push((row, part));
                }
                (None, Ok(part)) if taken.is_empty() => return vec![(row, part)],
                (None, Err(problem)) if taken.is_empty() => {
                    self.hold_failed_row(&row, Scope::Row, problem)
                }
                // End the transaction before this row. An invalid row must not start a retry list
                // yet, because earlier rows with its key may still fail and must come first.
                (None, part) => {
                    self.rows.push_front((row, part));
                    break;
                }
            }
        }
        taken
    }

    pub(super) fn rows_left(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn double_size(&mut self) {
        self.size = self.size_max.min(2 * self.size);
    }

    /// Requeues the rows of a rejected transaction, and halves the transaction size.
    pub(super) fn requeue_and_halve(&mut self, refused: Vec<(Row, Part)>) {
        self.size = refused.len() / 2;
        for (row, part) in refused.into_iter().rev() {
            self.rows.push_front((row, Ok(part)));
        }
    }

    /// Holds a failed row back for a retry. All earlier rows must already be published or held.
    pub(super) fn hold_failed_row(&mut self, row: &Row, scope: Scope, error: String) {
        let list = match row.queue_list() {
            Some(list) if scope == Scope::Queue && row.list != row.key_list() => list,
            _ => row.key_list(),
        };
        self.existing.insert(list);
        self.stopped.insert(list);
        let delay = RETRY_FIRST * (1 << row.attempts.clamp(0, 16));
        self.holds.push(Hold {
            serial: row.id.serial,
            target: row.target,
            list,
            error,
            attempts: row.attempts.saturating_add(1),
            delay: Some(delay.min(scope.max_retry_delay())),
        });
    }

    /// Holds back a failed row. Also holds back the later rows that match `alike`, without trying
    /// to publish them. `alike` must give the same answer for all rows with the same key.
    pub(super) fn hold_failed_and_alike(
        &mut self,
        row: &Row,
        scope: Scope,
        error: &str,
        alike: impl Fn(&Row) -> bool,
    ) {
        self.hold_failed_row(row, scope, error.into());
        for (other, part) in std::mem::take(&mut self.rows) {
            match self.list_ahead_of(&other) {
                _ if !alike(&other) => self.rows.push_back((other, part)),
                Some(list) => self.hold_behind(&other, list),
                None => self.hold_failed_row(&other, scope, error.into()),
            }
        }
    }

    /// The retry list that `row` must wait in, behind earlier rows of its queue or key; `None` if
    /// it can be published now.
    fn list_ahead_of(&self, row: &Row) -> Option<List> {
        let of_queue = row.queue_list().filter(|_| row.list == FRESH);
        let of_key = Some(row.key_list()).filter(|list| *list != row.list);
        let own = Some(row.list).filter(|list| self.stopped.contains(list));
        own.or_else(|| {
            let mut later = of_queue.into_iter().chain(of_key);
            later.find(|list| self.existing.contains(list))
        })
    }

    fn hold_behind(&mut self, row: &Row, list: List) {
        if list != row.list {
            self.holds.push(Hold {
                serial: row.id.serial,
                target: row.target,
                list,
                error: BEHIND.into(),
                attempts: 0,
                delay: None,
            });
        }
    }
}

#[cfg(test)]
#[path = "batch_test.rs"]
mod tests;
