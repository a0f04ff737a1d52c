//! Validates the settings of a workflow's queue. Refuses any setting that could lose a run, or
//! could let two runs with the same key execute at once.

use quorate_terms::workflows::{
    ATTEMPTS_DEFAULT, JOURNAL_BYTES_DEFAULT, JOURNAL_ENTRIES_DEFAULT, KEEP_RUNS_MS_DEFAULT,
};

use crate::command::{Filter, OnExhausted, OnFull, Order, QueueSettings, Settings};
use crate::error::Stop;
use crate::limits::{
    JOURNAL_BYTES_MAX, JOURNAL_BYTES_MIN, JOURNAL_ENTRIES_MAX, JOURNAL_ENTRIES_MIN,
    KEEP_RUNS_MS_MIN, TTL_MS_MAX,
};
use crate::reply::Refusal;
use crate::settings::{in_range, resolve};
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Queue};
use crate::tables::{QueueId, key};
use crate::tx::Tx;

const LIMIT: &str = "a limit on its backlog; use the namespace's byte quota";

/// A workflow's limits, with the defaults filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How long a finished workflow run is kept.
    pub keep_ms: u64,
    /// The maximum number of entries in a run's journal.
    pub entries: u64,
    /// The maximum size of a run's journal, in bytes.
    pub bytes: u64,
}

impl Limits {
    pub(crate) fn of(queue: &QueueSettings) -> Self {
        let or = |given: u64, default| if given == 0 { default } else { given };
        Self {
            keep_ms: or(queue.keep_runs_ms(), KEEP_RUNS_MS_DEFAULT),
            entries: or(queue.journal_entries(), JOURNAL_ENTRIES_DEFAULT),
            bytes: or(queue.journal_bytes(), JOURNAL_BYTES_DEFAULT),
        }
    }
}

/// Reads a queue's settings without charging the work budget, so that commands cost the same as in
/// earlier versions.
pub(crate) fn read_uncharged<S: Store>(
    tx: &Tx<'_, S>,
    id: QueueId,
) -> Result<QueueSettings, StoreError> {
    Ok(match tx.loaded_queue(id) {
        Some(queue) => queue.settings,
        None => {
            row::get::<Queue>(tx.rows.uncharged_store(), &key::queue(id))?
                .unwrap_or_default()
                .settings
        }
    })
}

pub(crate) fn unsupported_error(field: &'static str, what: &str) -> Refusal {
    Refusal::Invalid {
        field,
        problem: format!("a workflow does not support {what}").into(),
    }
}

/// Refuses the unsupported feature `what` if the queue is a workflow.
pub(crate) fn refuse_if_workflow(
    queue: &QueueSettings,
    field: &'static str,
    what: &str,
) -> Result<(), Refusal> {
    match queue.workflow() {
        true => Err(unsupported_error(field, what)),
        false => Ok(()),
    }
}

/// Refuses to remove a message if it is a workflow run. Removing it would skip the run's
/// compensation, and leave no audit record.
pub(crate) fn forbid_removal<S: Store>(tx: &Tx<'_, S>, id: QueueId) -> Result<(), Stop> {
    Ok(refuse_if_workflow(
        &read_uncharged(tx, id)?,
        "queue",
        "removing messages; use workflow cancel",
    )?)
}

fn refuse_first_unsupported<const N: usize>(
    all: [(bool, &'static str, &str); N],
) -> Result<(), Refusal> {
    let found = all.into_iter().find(|(is_given, ..)| *is_given);
    found.map_or(Ok(()), |(_, field, what)| {
        Err(unsupported_error(field, what))
    })
}

/// Checks that a workflow supports its queue's settings. For an update, call after merging in the
/// settings that the request omits.
pub(crate) fn check_queue(queue: &QueueSettings) -> Result<(), Refusal> {
    for (field, given, min, max) in [
        (
            "keep_runs_ms",
            queue.keep_runs_ms(),
            KEEP_RUNS_MS_MIN,
            TTL_MS_MAX,
        ),
        (
            "journal_entries",
            queue.journal_entries(),
            JOURNAL_ENTRIES_MIN,
            JOURNAL_ENTRIES_MAX,
        ),
        (
            "journal_bytes",
            queue.journal_bytes(),
            JOURNAL_BYTES_MIN,
            JOURNAL_BYTES_MAX,
        ),
    ] {
        if in_range(field, given, 0, min, max)? != 0 && !queue.workflow() {
            let problem = "applies only to a workflow".into();
            return Err(Refusal::Invalid { field, problem });
        }
    }
    if !queue.workflow() {
        return Ok(());
    }
    refuse_first_unsupported([
        (queue.ttl_ms != 0, "ttl_ms", "a time to live"),
        (queue.priorities, "priorities", "priorities"),
        // Refuse length limits. A new workflow run that waits for space would hold up the signals
        // and cancels relayed after it. Those messages could be the ones that end other runs and
        // free the space.
        (queue.max_length != 0, "max_length", LIMIT),
        (queue.max_bytes != 0, "max_bytes", LIMIT),
        (
            queue.on_full() == OnFull::DropOldest,
            "on_full",
            "dropping runs",
        ),
        (
            queue.retain.has_bounds(),
            "retain",
            "retention; use keep_runs",
        ),
    ])
}

/// Fills in the defaults of a subscription's settings, which differ if the queue is a workflow.
pub(crate) fn resolve_sub(
    queue: &QueueSettings,
    given: &Settings,
    filter: Option<&Filter>,
) -> Result<Settings, Refusal> {
    if !queue.workflow() {
        return resolve(given);
    }
    let gives_up = matches!(
        given.on_exhausted(),
        OnExhausted::Block | OnExhausted::Discard
    );
    refuse_first_unsupported([
        (
            given.order() == Order::Total,
            "order",
            "total order; give its runs the same key",
        ),
        (
            gives_up,
            "on_exhausted",
            "this policy, since a run parks with its key",
        ),
        (
            given.per_key_inflight > 1,
            "per_key_inflight",
            "several runs of a key at once",
        ),
        (given.auto_ack, "auto_ack", "automatic acknowledgement"),
        (
            given.on_lag() == OnFull::DropOldest,
            "on_lag",
            "dropping runs",
        ),
        (given.max_lag != 0, "max_lag", LIMIT),
        (filter.is_some(), "filter", "a filter"),
    ])?;
    resolve(&Settings {
        order: Order::Key.into(),
        on_exhausted: OnExhausted::ParkKey.into(),
        max_attempts: match given.max_attempts {
            0 => ATTEMPTS_DEFAULT,
            given => given,
        },
        ..*given
    })
}
