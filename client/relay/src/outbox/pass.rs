//! Schedules the retries of held rows.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::row::List;
use super::table::ROWS_MAX;

/// The pause before the retry lists are scanned again, after a scan that published nothing.
const PASS_PAUSE: Duration = Duration::from_millis(200);
const PAGE_PAUSE: Duration = Duration::from_millis(20);

/// A scan over a range of retry lists, one page at a time. The relay alternates between these pages
/// and new rows, so that neither starves.
pub(super) struct Pass {
    range: Range<List>,
    /// The retry list at which the next page begins.
    from: List,
    /// When the next page is due; `None` while the range has no rows.
    pub(super) due: Option<Instant>,
    has_published: bool,
    /// How many rows to read from a retry list whose first row has not failed. The number starts at
    /// 1, and doubles while rows are published. It starts low because a full queue may accept only
    /// a few rows, and the database must roll back the deletion of each refused row.
    pub(super) rows_per_list: usize,
}

/// The outcome of relaying one batch of outbox rows.
#[derive(Default)]
pub(super) struct Progress {
    /// The number of rows published or held back for a retry.
    pub(super) handled: usize,
    /// The number of rows in transactions that the cluster refused.
    pub(super) refused: usize,
    pub(super) has_published: bool,
    /// Whether a row has failed for the first time.
    pub(super) has_new_failure: bool,
}

impl Progress {
    pub(super) fn is_recovery(&self) -> bool {
        self.has_published && !self.has_new_failure
    }
}

/// The result of retrying one page of retry lists.
pub(super) struct Page {
    pub(super) is_empty: bool,
    pub(super) had_due_rows: bool,
    pub(super) progress: Progress,
    /// The page's last list; `None` if the page reaches the end of the range.
    pub(super) last: Option<List>,
}

impl Pass {
    pub(super) fn new(range: Range<List>) -> Self {
        Self {
            from: range.start,
            range,
            due: Some(Instant::now()),
            has_published: false,
            rows_per_list: 1,
        }
    }

    /// Schedules a scan of the retry lists, unless one is already scheduled. Call it when the lists
    /// may have new rows.
    pub(super) fn ensure_scheduled(&mut self) {
        self.due.get_or_insert_with(|| Instant::now() + PASS_PAUSE);
    }

    /// The retry lists that this scan has yet to visit, if its next page is due.
    pub(super) fn remaining_if_due(&self) -> Option<Range<List>> {
        let is_due = self.due? <= Instant::now();
        is_due.then_some(self.from..self.range.end)
    }

    pub(super) fn advance(&mut self, page: &Page, pause_min: Duration) {
        self.has_published |= page.progress.has_published;
        if page.progress.has_new_failure {
            self.rows_per_list = 1;
        } else if page.progress.has_published {
            self.rows_per_list = ROWS_MAX.min(2 * self.rows_per_list);
        }
        let pause = match page.last {
            None if page.is_empty && self.from == self.range.start => None,
            Some(_) if !page.had_due_rows => Some(PAGE_PAUSE),
            None if !std::mem::take(&mut self.has_published) => Some(PASS_PAUSE),
            _ => Some(Duration::ZERO),
        };
        self.from = page.last.map_or(self.range.start, |last| last + 1);
        self.due = pause.map(|pause| Instant::now() + pause.max(pause_min));
    }
}
