//! Applies one Raft log entry to the queue state. It runs the entry's commands in order, then
//! forwards dead letters and the outcomes of workflow steps, then hands deliverable messages to
//! consumers.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use crate::command::{Actor, Caller, Command, Op, RecordAudit, Recorded};
use crate::effect::Effect;
use crate::error::Stop;
use crate::limits::ENTRY_ROWS;
use crate::ops::deferred::{self, Deferred};
use crate::reply::{Outcome, Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::subs::{assign, ready_limit, trace};
use crate::tables::time;
use crate::transit::Placing;
use crate::tx::{Finished, Tx};
use crate::versions::{self, ApplyError, Versions};
use crate::work::{Budget, Step};
use crate::{acts, ops, split, workflows};

/// The result of applying an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// One reply per command, in command order.
    pub replies: Vec<Outcome>,
    /// The side effects for the leader to perform, in order.
    pub effects: Vec<Effect>,
    /// The ids of the queues whose state or subscriptions this Raft entry may have changed.
    pub queues: Vec<u64>,
    /// The time at which a tick next has work to do, in milliseconds of replicated time. It is in
    /// the past if work is already due.
    pub next_deadline_ms: Option<u64>,
    /// The cluster's active format version, if the entry had a `RaiseVersion` command.
    pub version: Option<u32>,
    /// The background work that the entry performed, in order.
    pub steps: Vec<Step>,
    /// Background work that was rolled back because the command that performed it was refused,
    /// paired with that command's index. The work is reported because it may explain the refusal.
    pub undone: Vec<(usize, Step)>,
    /// The entry's cost: the number of stored rows that it read and wrote. A long row counts as
    /// several.
    pub rows: u64,
}

impl Applied {
    /// The steps of background work that the command with this index rolled back.
    pub fn undone_by(&self, command: usize) -> Vec<Step> {
        self.undone
            .iter()
            .filter(|(index, _)| *index == command)
            .map(|(_, step)| *step)
            .collect()
    }
}

/// Applies one Raft entry to the store. Calls [`apply_as`] with the format versions that this build
/// supports, [`Versions::OWN`].
pub fn apply<S: Store>(store: &mut S, entry: &Bytes) -> Result<Applied, ApplyError> {
    apply_as(Versions::OWN, store, entry)
}

/// Applies one entry, an encoded [`Batch`](crate::command::Batch), as a build that supports
/// `versions`. Never panics, whatever the bytes. See [`ApplyError`] for the state of the store
/// after an error.
pub fn apply_as<S: Store>(
    versions: Versions,
    store: &mut S,
    entry: &Bytes,
) -> Result<Applied, ApplyError> {
    apply_entry(
        versions,
        store,
        entry,
        quorate_simpoint::entry_rows(ENTRY_ROWS),
    )
}

/// Applies one entry with a work budget other than [`ENTRY_ROWS`], for tests. All replicas must use
/// the same budget.
pub fn apply_within<S: Store>(
    store: &mut S,
    entry: &Bytes,
    rows_max: u64,
) -> Result<Applied, ApplyError> {
    apply_entry(Versions::OWN, store, entry, rows_max)
}

fn apply_entry<S: Store>(
    versions: Versions,
    store: &mut S,
    entry: &Bytes,
    rows_max: u64,
) -> Result<Applied, ApplyError> {
    let batch = match versions::read_stored(versions, entry) {
        Ok(batch) => batch,
        Err(_) if planted(Bug::UnreadableSkipped) => return Ok(skipped_entry(store)?),
        Err(unreadable) => return Err(unreadable.into()),
    };
    let mut tx = Tx::begin(store, batch.time_ms, Budget { rows_max })?;
    tx.version = batch.format_version;
    tx.deferred = Deferred::of(entry);
    // Skip background work during a shard split. A target shard that is still importing has only
    // some of the rows. In the source shard, `EndSplit` must see exactly the state that was copied.
    let is_release = matches!(
        batch.commands[..],
        [Command {
            op: Some(Op::EndSplit(_)),
            ..
        }]
    );
    let is_frozen = tx.role.is_importing() && !planted(Bug::ImporterTicks);
    tx.is_state_unchanged = is_release;
    if !is_frozen && !is_release {
        ready_limit::trim_marked(&mut tx)?;
    }
    let mut replies = Vec::with_capacity(batch.commands.len());
    let mut version = None;
    let mut undone = Vec::new();
    // Every command has an operation; otherwise reading the batch would have failed.
    for Command { op, caller, by } in batch.commands {
        let Some(op) = op else { continue };
        let act = audit_record(by, &op, tx.version);
        tx.caller = caller.map_or(0, |caller| caller.user);
        let outcome = match is_caller_unchanged(&mut tx, caller)? {
            true => apply_command(&mut tx, op)?,
            false => Err(Refusal::AccessChanged),
        };
        if let Some(act) = act {
            acts::record(&mut tx, act, &outcome)?;
        }
        if let Ok(Reply::VersionActive(active)) = &outcome {
            version = Some(*active);
        }
        undone.extend(tx.undone.drain(..).map(|step| (replies.len(), step)));
        replies.push(outcome);
    }
    tx.caller = 0;
    tx.placing = Placing::default();
    if !is_frozen {
        finish_commands(&mut tx)?;
    }
    let Finished {
        rows,
        queues,
        effects,
        steps,
        next_deadline_ms,
    } = tx.finish()?;
    Ok(Applied {
        replies,
        effects,
        next_deadline_ms,
        version,
        steps,
        undone,
        rows,
        queues,
    })
}

/// Ends the command phase of a Raft entry: performs the buffered writes, then the background work
/// that the commands caused.
fn finish_commands<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    deferred::write(tx)?;
    ops::forward(tx)?;
    workflows::finish_entry(tx)?;
    assign::assign_all(tx)?;
    ops::clear_single_poll_credit(tx)?;
    ready_limit::mark_over_limit(tx)?;
    trace::write(tx)
}

/// Builds a command's audit record, without the time and outcome. An invalid command gets no
/// record, because its names have not passed the length limits.
fn audit_record(by: Option<Actor>, op: &Op, version: u32) -> Option<Recorded> {
    let by = by?;
    let (act, namespace, subject) = op.audit()?;
    validate(op, version).ok()?;
    let done = !matches!(op, Op::RecordAudit(RecordAudit { done: false, .. }));
    Some(Recorded {
        time_ms: 0,
        by,
        act: act.into(),
        namespace: namespace.into(),
        subject,
        done,
    })
}

/// Whether the calling user's record still has the revision against which the command was
/// authorized.
fn is_caller_unchanged<S: Store>(
    tx: &mut Tx<'_, S>,
    caller: Option<Caller>,
) -> Result<bool, StoreError> {
    match caller {
        Some(_) if planted(Bug::CallerNotHeld) => Ok(true),
        // Only the anonymous user (id 0) can have revision 0.
        Some(Caller { user, revision: 0 }) if user != 0 => Ok(false),
        Some(Caller { user, revision }) => Ok(tx.revision_of(user)? == revision),
        None => Ok(true),
    }
}

/// The result of skipping an unreadable Raft entry. Used only when the simulator injects the
/// deliberate bug [`Bug::UnreadableSkipped`].
fn skipped_entry(store: &impl Read) -> Result<Applied, StoreError> {
    let next_deadline_ms = time::next_deadline_ms(store)?;
    let replies = Vec::new();
    let effects = Vec::new();
    let steps = Vec::new();
    Ok(Applied {
        replies,
        effects,
        next_deadline_ms,
        version: None,
        steps,
        undone: Vec::new(),
        rows: 0,
        queues: Vec::new(),
    })
}

fn validate(op: &Op, version: u32) -> Result<(), Refusal> {
    op.validate()?;
    if version < versions::EXCHANGES {
        op.check_before_exchanges()?;
    }
    if version < versions::OUTBOXES {
        op.check_before_outboxes()?;
    }
    if version < versions::JOINS {
        op.check_before_joins()
    } else {
        Ok(())
    }
}

fn apply_command<S: Store>(tx: &mut Tx<'_, S>, op: Op) -> Result<Outcome, StoreError> {
    if let Err(refusal) = validate(&op, tx.version) {
        return Ok(Err(refusal));
    }
    if split::belongs_to_other_shard(tx, &op)? {
        return Ok(Err(Refusal::Moved));
    }
    tx.placing = Placing::of(&op);
    tx.sent.begin_command();
    match deferred::apply(tx, op) {
        Ok(reply) => Ok(Ok(reply)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Store(error)) => Err(error),
    }
}
