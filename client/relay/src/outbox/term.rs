//! The work of the active relay.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use quorate_client::{Client, Error as ClusterError, Reason};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Metrics;
use super::batch::{Batch, Scope};
use super::marker::{KEY_PREFIX, Marker};
use super::pass::{Page, Pass, Progress};
use super::row::{FRESH, KEY_LISTS, List, Part, QUEUE_LISTS, Row};
use super::table::{LISTS_MAX, ROWS_MAX, Table};
use crate::Error;
use crate::postgres::Connection;

/// The first poll interval after any activity. The interval doubles up to `POLL_LAST`, after which
/// the configured interval applies again. These extra polls are needed because concurrent commits
/// send only one notification.
const POLL_FIRST: Duration = Duration::from_millis(2);
const POLL_LAST: Duration = Duration::from_millis(128);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest pause between two checks of the locked rows.
const RELEASE_PAUSE: Duration = Duration::from_millis(200);
/// How long to search for a signal's workflow run. It limits how long an unavailable partition
/// delays the batch.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(1);
/// A transaction with more rows than this rereads the rate quota first, in case it has changed.
const UNCHECKED_ROWS_MAX: usize = 64;
/// How often the rate quota is read while a transaction is pending.
const QUOTA_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// An estimate of the bytes that a message takes besides its body and headers.
const ROW_OVERHEAD: usize = 1024;

pub(super) struct Term<'a> {
    client: &'a Client,
    metrics: &'a Metrics,
    table: Table<'a>,
    marker: Marker,
    /// One retry scan for the per-queue lists and one for the per-key lists. Any number of keys may
    /// be held back forever, and they must not delay the per-queue retries.
    passes: [Pass; 2],
    /// Maximum rows per transaction: what the rate quota allows in half a second, at most
    /// [`ROWS_MAX`].
    rows_max: usize,
    /// Rows per transaction at the end of the last batch of new rows. Under a rate quota, the next
    /// batch starts with this size.
    new_rows_size: usize,
    /// Per-key retry lists whose rows are being accepted again. These lists are retried on every
    /// loop iteration. Under a rate quota, the regular scan may be too slow to clear them.
    recovering: Option<Range<List>>,
}

impl<'a> Term<'a> {
    pub(super) async fn begin(
        client: &'a Client,
        metrics: &'a Metrics,
        mut table: Table<'a>,
        outbox: &str,
    ) -> Result<Self, Error> {
        table.check_visibility().await?;
        Ok(Self {
            marker: Marker::recover(client, &mut table, outbox).await?,
            client,
            metrics,
            table,
            passes: [QUEUE_LISTS, KEY_LISTS].map(Pass::new),
            rows_max: ROWS_MAX,
            new_rows_size: ROWS_MAX,
            recovering: None,
        })
    }

    pub(super) async fn run(
        mut self,
        listener: &Connection,
        poll: Duration,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let mut pause = POLL_FIRST;
        let mut refresh_due = Instant::now();
        let mut release_due = Instant::now();
        let mut handled = 0;
        while !stop.is_cancelled() {
            if refresh_due <= Instant::now() {
                self.refresh_metrics_and_quota().await?;
                refresh_due = Instant::now() + REFRESH_INTERVAL;
            }
            let begun = Instant::now();
            if self.table.has_notes && release_due <= begun {
                release_due = match self.table.release_unlocked().await? {
                    true => begun,
                    false => Instant::now() + RELEASE_PAUSE + 4 * begun.elapsed(),
                };
            }
            // A read may fetch more rows than one transaction allows. Rows that are only moved to a
            // retry list do not use the rate quota.
            let wanted = usize::clamp(2 * handled, self.rows_max, ROWS_MAX);
            let rows = self.table.read(&[(FRESH, wanted)]).await?;
            let is_idle = rows.is_empty();
            handled = self.relay(rows, true).await?.handled;
            self.retry_held_rows().await?;
            if !is_idle || self.recovering.is_some() {
                pause = POLL_FIRST;
                continue;
            }
            let polled = Instant::now() + pause.min(poll);
            let due = self
                .passes
                .iter()
                .filter_map(|pass| pass.due)
                .chain(self.table.has_notes.then_some(release_due))
                .fold(polled, Instant::min);
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = listener.notified() => pause = POLL_FIRST,
                () = sleep_until(due) => pause = if pause < POLL_LAST { 2 * pause } else { poll },
            }
        }
        Ok(())
    }

    /// Updates the metrics, and reads the namespace's rate limit.
    async fn refresh_metrics_and_quota(&mut self) -> Result<(), Error> {
        let backlog = self.table.backlog().await?;
        self.metrics.set_backlog(&backlog);
        // Restart the retry scans: an operator may have put a held row back into the table.
        if backlog.held > 0 {
            self.passes.iter_mut().for_each(Pass::ensure_scheduled);
        }
        match read_rows_max(self.client).await? {
            Some(rows_max) => self.rows_max = rows_max,
            // Check the connection to the cluster. An idle relay would otherwise not notice that
            // the cluster is unusable.
            None => self.marker.check_readable(self.client).await?,
        }
        Ok(())
    }

    fn is_rate_limited(&self) -> bool {
        self.rows_max < ROWS_MAX
    }

    /// Retries held rows: one page of each scan that is due, then the lists in `recovering`.
    async fn retry_held_rows(&mut self) -> Result<(), Error> {
        for index in 0..self.passes.len() {
            let Some(lists) = self.passes[index].remaining_if_due() else {
                continue;
            };
            let rows_per_list = self.passes[index].rows_per_list;
            let page = self.retry_page(lists.clone(), rows_per_list).await?;
            let mut pause = Duration::ZERO;
            if KEY_LISTS.contains(&lists.start) && self.is_rate_limited() {
                if page.progress.is_recovery() {
                    let end = page.last.map_or(lists.end, |last| last + 1);
                    self.recovering = Some(lists.start..end);
                } else if !page.progress.has_published {
                    // Refused rows count against the rate quota too. Pause so that refused rows use
                    // at most a quarter of the quota.
                    let transactions = page.progress.refused as f64 / self.rows_max as f64;
                    pause = Duration::from_secs_f64(2.0 * transactions);
                }
            }
            self.passes[index].advance(&page, pause);
        }
        if let Some(lists) = self.recovering.take() {
            let page = self.retry_page(lists.clone(), self.rows_max).await?;
            self.recovering = page.progress.is_recovery().then_some(lists);
        }
        Ok(())
    }

    async fn retry_page(
        &mut self,
        lists: Range<List>,
        rows_per_list: usize,
    ) -> Result<Page, Error> {
        let is_of_keys = KEY_LISTS.contains(&lists.start);
        let heads = self.table.list_heads(lists).await?;
        let due = heads.iter().filter(|head| head.is_due);
        let due = Vec::from_iter(due.take(self.rows_max));
        let mut page = Page {
            is_empty: heads.is_empty(),
            had_due_rows: !due.is_empty(),
            progress: Progress::default(),
            last: heads.get(LISTS_MAX - 1).map(|head| head.list),
        };
        let Some(last_due) = due.last() else {
            return Ok(page);
        };
        if due.len() == self.rows_max && heads.last().is_some_and(|it| it.list > last_due.list) {
            page.last = Some(last_due.list);
        }
        let wanted = due.iter().map(|head| match head.has_failed {
            true => (head.list, 1),
            false => (
                head.list,
                rows_per_list.min(self.rows_max / due.len()).max(1),
            ),
        });
        let mut rows = self.table.read(&Vec::from_iter(wanted)).await?;
        // The read's byte limit may have cut the page short, so resume after the last list that was
        // read.
        if let Some(row) = rows.last().filter(|row| row.list < last_due.list) {
            page.last = Some(row.list);
        }
        // Only per-key lists stop at a locked row. A per-queue list mixes many keys, so its locked
        // rows are recorded in `quorate_outbox_locked` instead.
        if is_of_keys {
            rows = self.table.without_locked(rows).await?;
        }
        page.progress = self.relay(rows, false).await?;
        Ok(page)
    }

    /// Publishes or holds each row. Under a rate quota, new rows beyond one transaction's worth are
    /// left for the next read, so that retries get their turn.
    async fn relay(&mut self, rows: Vec<Row>, are_new: bool) -> Result<Progress, Error> {
        let count = rows.len();
        let may_stop = are_new && self.is_rate_limited();
        let existing = self.lists_ahead_of(&rows).await?;
        let overdue = Box::pin(await_locate_timeout(self.client)).shared();
        let prepared = rows
            .into_iter()
            .map(|row| build_part(self.client, row, overdue.clone()));
        let rows = join_all(prepared).await;
        let mut batch = Batch::new(rows, existing, self.rows_max);
        if self.is_rate_limited() {
            batch.conserve_rate_quota(if are_new {
                self.new_rows_size
            } else {
                ROWS_MAX
            });
        }
        let mut published = 0;
        let mut refused = 0;
        let mut is_searching = false;
        while !may_stop || is_searching || published + refused < self.rows_max {
            let rows = batch.take_next_rows();
            if rows.is_empty() {
                break;
            }
            match (self.publish(&rows).await, &rows[..]) {
                // A row was edited or locked, or the quota was lowered. The next read starts
                // afresh, and skips locked rows.
                (Ok(false), _) => break,
                (Ok(true), _) => {
                    published += rows.len();
                    is_searching = false;
                    batch.double_size();
                }
                (Err(Error::Cluster(error)), [(row, _)]) if is_refusal(&error) => {
                    refused += 1;
                    is_searching = false;
                    self.hold_refused_row(&mut batch, row, &error).await;
                }
                (Err(Error::Cluster(error)), _) if is_refusal(&error) => {
                    refused += rows.len();
                    is_searching = true;
                    batch.requeue_and_halve(rows);
                }
                (Err(error), _) => return Err(error),
            }
        }
        if are_new {
            self.new_rows_size = batch.size;
        }
        self.hold(&batch).await?;
        Ok(Progress {
            handled: count - batch.rows_left(),
            refused,
            has_published: published > 0,
            has_new_failure: batch.holds.iter().any(|hold| hold.attempts == 1),
        })
    }

    async fn lists_ahead_of(&self, rows: &[Row]) -> Result<HashSet<List>, Error> {
        if self.passes.iter().all(|pass| pass.due.is_none()) || rows.is_empty() {
            return Ok(HashSet::new());
        }
        let lists = rows
            .iter()
            .flat_map(|row| [row.queue_list(), Some(row.key_list())]);
        let lists = Vec::from_iter(HashSet::<List>::from_iter(lists.flatten()));
        self.table.non_empty_lists(&lists).await
    }

    /// Publishes the rows in one transaction. Returns false if one is locked or has changed, or if
    /// they exceed a newly lowered rate quota.
    async fn publish(&mut self, rows: &[(Row, Part)]) -> Result<bool, Error> {
        // Group the rows by queue: a transaction may have only a limited number of batches, and
        // each batch is for one queue. The stable sort keeps each queue's order.
        let mut sorted = Vec::from_iter(rows);
        sorted.sort_by_key(|(row, _)| &row.queue);
        let all = sorted
            .into_iter()
            .fold(self.client.transaction(), |all, (row, part)| {
                row.add_to(all, self.client, part)
            });
        let ids = Vec::from_iter(rows.iter().map(|(row, _)| row.id));
        let claimed = Vec::from_iter(rows.iter().map(|(row, _)| row));
        if !self.table.claim(&claimed).await? {
            return Ok(false);
        }
        let commit = async {
            if ids.len() > UNCHECKED_ROWS_MAX {
                self.rows_max = read_rows_max(self.client).await?.unwrap_or(self.rows_max);
            }
            if ids.len() > self.rows_max {
                return Ok(false);
            }
            self.rows_max = tokio::select! {
                biased;
                done = self.marker.commit(all, &ids) => return done.map(|()| true),
                rows_max = Box::pin(await_lower_quota(self.client, ids.len())) => rows_max,
            };
            self.marker.fence(self.client).await.map(|()| false)
        };
        let published = tokio::select! {
            biased;
            published = commit => published,
            error = self.table.keep_claim() => return Err(error),
        };
        let is_published = matches!(published, Ok(true));
        if is_published {
            self.metrics.published.inc_by(ids.len() as u64);
        }
        let ended = self.table.end_claim(is_published).await;
        published.and(ended).map(|()| is_published)
    }

    /// Holds back a refused row for a retry. Also holds back the batch's other rows that would be
    /// refused for the same reason.
    async fn hold_refused_row(&self, batch: &mut Batch, row: &Row, error: &ClusterError) {
        let text = format_error(error);
        if matches!(
            error.reason(),
            Some(Reason::UnknownQueue | Reason::PermissionDenied)
        ) {
            return batch
                .hold_failed_and_alike(row, Scope::Queue, &text, |other| other.queue == row.queue);
        }
        let quota = byte_quota(error).unwrap_or(usize::MAX);
        let never_fits = row.body_size + row.headers_size + ROW_OVERHEAD > quota;
        if !error.is_backpressure() && !error.retryable() || never_fits || row.is_signal() {
            return batch.hold_failed_row(row, Scope::Row, text);
        }
        match self.client.queues().partitions(&row.queue).await {
            Ok(0) | Err(_) => batch.hold_failed_row(row, Scope::Queue, text),
            // Hold back only the rows for the same partition, because other partitions may have
            // space.
            Ok(count) => batch.hold_failed_and_alike(row, Scope::Key, &text, |other| {
                let may_fit = other.attempts > 0 && other.body_size < row.body_size;
                other.queue == row.queue
                    && !may_fit
                    && !other.is_signal()
                    && other.partition(count) == row.partition(count)
            }),
        }
    }

    async fn hold(&mut self, batch: &Batch) -> Result<(), Error> {
        if batch.holds.is_empty() {
            return Ok(());
        }
        self.passes.iter_mut().for_each(Pass::ensure_scheduled);
        self.table.hold(&batch.holds).await?;
        let failed = batch.holds.iter().filter(|hold| hold.attempts > 0);
        self.metrics.failures.inc_by(failed.clone().count() as u64);
        let mut new = failed.filter(|hold| hold.attempts == 1);
        if let Some(first) = new.next() {
            let others = new.count();
            tracing::warn!(
                serial = first.serial,
                others,
                "a row is held: {}",
                first.error
            );
        }
        Ok(())
    }
}

/// Reads how many rows per transaction the rate quota allows; `None` if it cannot be read. A larger
/// transaction would overdraw the quota, and slow other publishers until it recovers.
async fn read_rows_max(client: &Client) -> Result<Option<usize>, Error> {
    let first = format!("{}@0", client.namespace());
    let namespaces = client.with_timeout(REFRESH_INTERVAL).namespaces();
    match Box::pin(namespaces.show(&first)).await {
        Ok(namespace) => Ok(Some(match namespace.quotas.messages_per_second {
            0 => ROWS_MAX,
            rate => rate.div_ceil(2).min(ROWS_MAX as u64) as usize,
        })),
        Err(error) if error.reason() == Some(&Reason::Unauthenticated) => Err(error.into()),
        Err(_) => Ok(None),
    }
}

/// Polls the rate quota until it allows fewer than `rows` per transaction, and returns the new
/// limit. Under the lower quota, a pending transaction of `rows` rows might be throttled for a long
/// time.
async fn await_lower_quota(client: &Client, rows: usize) -> usize {
    loop {
        sleep(QUOTA_CHECK_INTERVAL).await;
        if let Ok(Some(rows_max)) = read_rows_max(client).await
            && rows > rows_max
        {
            return rows_max;
        }
    }
}

/// Builds a row's message or signal. A signal fails here if the partition of its workflow run does
/// not answer. Otherwise the whole transaction would wait for that partition.
async fn build_part(
    client: &Client,
    mut row: Row,
    overdue: impl Future<Output = ()>,
) -> (Row, Result<Part, String>) {
    let mut part = row.take_part();
    if !row.namespace.is_empty() && row.namespace != client.namespace() {
        part = Err(format!(
            "it is for the namespace {:?}, which this outbox does not serve",
            row.namespace
        ));
    }
    if let Ok(Part::Signal(_)) = part {
        let workflow = client.workflow_ref::<(), ()>(&row.queue);
        let signal_id = row.message_id.clone();
        let located = Box::pin(workflow.locate(row.run_id(), &signal_id));
        tokio::select! {
            biased;
            located = located => match located {
                Ok(run) => row.located = Some(run),
                Err(error) if is_refusal(&error) => {}
                Err(error) => part = Err(format_error(&error)),
            },
            () = overdue => part = Err("a partition that may have the run does not answer".into()),
        }
    }
    (row, part)
}

/// Resolves when the search for a workflow run's partition should time out. The timeout grows with
/// the cluster's latency, measured by a read in partition 0.
async fn await_locate_timeout(client: &Client) {
    sleep(LOCATE_TIMEOUT / 2).await;
    let begun = Instant::now();
    // This read only measures the cluster's latency.
    let _ = client.kv().get(KEY_PREFIX).await;
    sleep(LOCATE_TIMEOUT / 2 + 4 * begun.elapsed()).await;
}

/// Whether the cluster refused the transaction, possibly because of its rows. Nothing was applied
/// in that case.
fn is_refusal(error: &ClusterError) -> bool {
    match error {
        ClusterError::Refused(refusal) => !matches!(
            refusal.reason,
            Reason::Unauthenticated | Reason::UnknownNamespace
        ),
        ClusterError::Config(_) | ClusterError::Encode(_) => true,
        _ => false,
    }
}

/// The limit, in bytes, if the error is a refusal by a byte quota.
fn byte_quota(error: &ClusterError) -> Option<usize> {
    let details = error.details()?;
    let is_of_bytes = details.get("what")?.contains("bytes");
    let limit = details.get("limit")?.parse().ok();
    limit.filter(|_| is_of_bytes && error.reason() == Some(&Reason::QuotaReached))
}

fn format_error(error: &ClusterError) -> String {
    match error.reason() {
        Some(reason) => format!("{error} ({reason})"),
        None => error.to_string(),
    }
}
