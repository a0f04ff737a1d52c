//! Durable workflows: their limits, the states of runs, and the order in which runs are listed.

use std::fmt;
use std::str::FromStr;

/// The header that names a run, as `WORKFLOW/ID`. Step messages and unread signals carry it.
pub const RUN_HEADER: &str = "quorate-run";
/// A worker releases a workflow run with this delay to signal that it never executed the run. The
/// next worker then need not assume that a step was interrupted.
pub const UNOPENED_DELAY_MS: u64 = 1;
/// The header that names the step that a message belongs to, such as `bank#1`.
pub const STEP_HEADER: &str = "quorate-step";
/// The header with a workflow step's id. It is set if the step's message starts a child run, or has
/// an id other than the step's. A child run derives its step ids and random values from this
/// header.
pub const SEED_HEADER: &str = "quorate-seed";
/// The header with the destination of a step's message, `QUEUE/ID/SUBSCRIPTION`. It tells the
/// step's own message apart from copies of it, such as forwarded ones.
pub const TARGET_HEADER: &str = "quorate-target";
/// The header that holds the event name of an unread signal.
pub const SIGNAL_HEADER: &str = "quorate-signal";

/// The words by which `quorate chaos` recognizes that a run does not match its journal.
pub const MISMATCH: &str = ": the journal has ";

/// The prefix of a step's error if its message was removed without a handler settling it.
pub const UNHANDLED_PREFIX: &str = "its message ";

/// Maximum size of an input, a result or a signal's value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Longest name of a step, an event or a patch, in bytes.
pub const STEP_NAME_BYTES_MAX: usize = 256;
/// Longest text in a journal entry, or description of what a run waits for, in bytes.
pub const TEXT_BYTES_MAX: usize = 512;
/// Maximum entries that one transaction appends to a journal.
pub const RECORD_ENTRIES_MAX: usize = 256;
/// Maximum total size of the entries that one transaction appends, in bytes.
pub const RECORD_BYTES_MAX: u64 = 8 << 20;
/// Maximum runs or journal entries in one page.
pub const PAGE_MAX: u32 = 1000;
/// The default limit on a journal's entries.
pub const JOURNAL_ENTRIES_DEFAULT: u64 = 25_000;
/// The default limit on a journal's size.
pub const JOURNAL_BYTES_DEFAULT: u64 = 64 << 20;
/// Bytes charged to the limits and the quota per journal entry, in addition to its contents.
pub const ENTRY_OVERHEAD_BYTES: u64 = 64;
/// How long a finished run is kept by default.
pub const KEEP_RUNS_MS_DEFAULT: u64 = 7 * 86_400_000;
/// The default number of failures after which a run parks.
pub const ATTEMPTS_DEFAULT: u32 = 10;

/// Whether `id` has the form of a step's id, which is a UUID.
#[must_use]
pub fn is_step_id(id: &[u8]) -> bool {
    id.len() == 36 && id.iter().all(|it| it.is_ascii_hexdigit() || *it == b'-')
}

/// Whether a header could make its message pass for a workflow step, and so take that step's
/// idempotency key. The server removes such headers from messages that are not steps. Headers with
/// the same names but other values are kept.
#[must_use]
pub fn identifies_step(name: &str, value: &[u8]) -> bool {
    match name {
        SEED_HEADER => is_step_id(value),
        TARGET_HEADER => value.split(|it| *it == b'/').skip(1).any(is_step_id),
        _ => false,
    }
}

/// The state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum RunState {
    /// It waits for a worker, or for an earlier run with its key.
    Queued,
    /// A worker executes it.
    Running,
    /// It waits for a time, an event, a step on a queue or a retry. It occupies no worker.
    Waiting,
    /// It cannot continue until it is resumed or cancelled. It holds up later runs with its key.
    Parked,
    /// It ended with an error, after its steps were undone.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// It returned a result.
    Completed,
}

impl RunState {
    /// Every state, in the order of lists.
    pub const ALL: [Self; 7] = [
        Self::Queued,
        Self::Running,
        Self::Waiting,
        Self::Parked,
        Self::Failed,
        Self::Cancelled,
        Self::Completed,
    ];

    /// The state's name in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Parked => "parked",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Completed => "completed",
        }
    }

    /// The state's number in gRPC.
    pub fn number(self) -> i32 {
        self as i32 + 1
    }

    /// The reverse of [`Self::number`].
    pub fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.number() == number)
    }

    /// Whether the run has ended.
    pub fn is_finished(self) -> bool {
        self.section() > 0
    }

    /// The section of a run list that holds this state. All unfinished runs share the first
    /// section.
    pub fn section(self) -> u8 {
        (self as u8).saturating_sub(Self::Parked as u8)
    }
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for RunState {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|state| state.as_str() == text);
        found.ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            format!("{text:?} is not one of {known}")
        })
    }
}

macro_rules! entry_kinds {
    ($($(#[doc = $doc:literal])* $variant:ident = $number:literal, $name:literal;)*) => {
        /// The kinds of journal entry, as timelines show them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum EntryKind {
            $($(#[doc = $doc])* $variant,)*
            /// A kind that this version does not know.
            Other,
        }

        impl EntryKind {
            /// The kind with this number in gRPC.
            pub fn from_number(number: i32) -> Self {
                match number {
                    $($number => Self::$variant,)*
                    _ => Self::Other,
                }
            }

            /// The kind's name in every interface.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Other => "other",
                }
            }
        }
    };
}

entry_kinds! {
    /// The run began or restarted.
    Started = 1, "started";
    /// An event was signalled.
    Signal = 2, "signal";
    /// The run was asked to cancel.
    Cancel = 3, "cancel";
    /// The run was resumed.
    Resume = 4, "resume";
    /// A step's message was acknowledged, or a child has completed.
    Returned = 5, "returned";
    /// A step's message or a child has ended in another way.
    Rejected = 6, "rejected";
    /// A step's message was purged, or its subscription was moved or deleted.
    Missing = 7, "missing";
    /// The run returned a result.
    Completed = 8, "completed";
    /// The run ended with an error.
    Failed = 9, "failed";
    /// The run ended because it was cancelled.
    Cancelled = 10, "cancelled";
    /// A local step returned a result.
    StepDone = 32, "step_done";
    /// An attempt failed, and the step is tried again.
    StepRetry = 33, "step_retry";
    /// A step failed for good.
    StepFailed = 34, "step_failed";
    /// A step was not started or retried, because the run is ending.
    StepCancelled = 35, "step_cancelled";
    /// A step's message was published, or a child was started.
    Called = 36, "called";
    /// A sleep or a wait for an event began.
    Waiting = 37, "waiting";
    /// A wait consumed a signal.
    Received = 38, "received";
    /// A wait reached its deadline.
    Elapsed = 39, "elapsed";
    /// A wait was no longer needed.
    Withdrawn = 40, "withdrawn";
    /// The run took the new branch of a patch.
    Patched = 41, "patched";
    /// The run began to undo its steps.
    Compensating = 42, "compensating";
    /// A child was asked to cancel.
    CancelSent = 43, "cancel_sent";
    /// The run parked.
    Parked = 44, "parked";
}

/// The id of a run whose message has none.
pub fn implicit_id(partition: u32, position: u64) -> String {
    format!("@{partition}.{position}")
}

/// The partition and position in an [`implicit_id`].
pub fn parse_implicit_id(id: &str) -> Option<(u32, u64)> {
    let (partition, position) = id.strip_prefix('@')?.split_once('.')?;
    Some((partition.parse().ok()?, position.parse().ok()?))
}

/// The partition that has a run, unless it was started with a key or an explicit partition.
pub fn likely_partition(id: &str, partitions: u32) -> u32 {
    let implicit = parse_implicit_id(id).map(|(partition, _)| partition);
    let implicit = implicit.filter(|partition| *partition < partitions);
    implicit
        .or_else(|| crate::partitions::of_message(b"", id, partitions))
        .unwrap_or(0)
}

/// A run's place in the merged list of all partitions' runs. Unfinished runs come first, oldest
/// first. The runs of each finished state follow, newest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    /// See [`RunState::section`].
    pub section: u8,
    /// The sort key: the start time or, for a finished run, the bitwise complement of its end time,
    /// so that the newest come first.
    pub order: u64,
    /// The run's partition.
    pub partition: u32,
    /// The position of the run's message.
    pub position: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            section,
            order,
            partition,
            position,
        } = self;
        write!(f, "{section}.{order}.{partition}.{position}")
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let mut parts = text.splitn(4, '.');
            Some(Self {
                section: parts.next()?.parse().ok()?,
                order: parts.next()?.parse().ok()?,
                partition: parts.next()?.parse().ok()?,
                position: parts.next()?.parse().ok()?,
            })
        };
        parse().ok_or_else(|| "is not the cursor of an earlier page".into())
    }
}

/// Part of a list of runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The runs, in order.
    pub runs: Vec<(Cursor, T)>,
    /// Where the list continues; `None` at its end. A page may be short, or even empty.
    pub next: Option<Cursor>,
}

impl<T> Page<T> {
    /// Merges one page from each of a workflow's partitions. The result stops at the lowest `next`
    /// cursor of those pages. Beyond that cursor, one partition may have runs that it has not
    /// returned yet, so the merged list could have gaps.
    pub fn merge(pages: impl IntoIterator<Item = Self>, limit: usize) -> Self {
        let mut runs = Vec::new();
        let mut next: Option<Cursor> = None;
        for page in pages {
            runs.extend(page.runs);
            next = next.into_iter().chain(page.next).min();
        }
        runs.retain(|(cursor, _)| next.is_none_or(|next| *cursor <= next));
        runs.sort_by_key(|(cursor, _)| *cursor);
        if runs.len() > limit {
            runs.truncate(limit);
            next = runs.last().map(|(cursor, _)| *cursor);
        }
        Self { runs, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_headers_with_a_step_id_identify_a_step() {
        let id = "0b6e7d52-8a41-8c3f-9d20-5f1e6a7b8c9d";
        let target = format!("orders/{id}/default");
        for (name, value, expected) in [
            (SEED_HEADER, id, true),
            (TARGET_HEADER, &target, true),
            (SEED_HEADER, "42", false),
            (TARGET_HEADER, id, false),
            (TARGET_HEADER, "https://example.com/orders/7", false),
            (RUN_HEADER, id, false),
        ] {
            let found = identifies_step(name, value.as_bytes());
            assert_eq!(found, expected, "{name}: {value}");
        }
    }

    fn cursor_at(order: u64) -> Cursor {
        Cursor {
            order,
            ..Cursor::default()
        }
    }

    fn page(orders: &[u64], next: Option<u64>) -> Page<()> {
        Page {
            runs: orders.iter().map(|order| (cursor_at(*order), ())).collect(),
            next: next.map(cursor_at),
        }
    }

    #[test]
    fn merged_page_skips_no_run_of_a_partition_that_stopped_early() {
        let merge = |limit| Page::merge([page(&[1, 7], None), page(&[2, 3], Some(5))], limit);
        assert_eq!(merge(10), page(&[1, 2, 3], Some(5)));
        assert_eq!(merge(2), page(&[1, 2], Some(2)));
    }

    #[test]
    fn cursors_states_and_implicit_ids_survive_their_text_form() {
        assert_eq!(
            cursor_at(u64::MAX).to_string().parse(),
            Ok(cursor_at(u64::MAX))
        );
        assert!("1.2.3".parse::<Cursor>().is_err());
        assert_eq!(parse_implicit_id(&implicit_id(3, 17)), Some((3, 17)));
        for state in RunState::ALL {
            assert_eq!(state.as_str().parse(), Ok(state));
        }
        assert_eq!(RunState::ALL.map(RunState::section), [0, 0, 0, 0, 1, 2, 3]);
    }
}
