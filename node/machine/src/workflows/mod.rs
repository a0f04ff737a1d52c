//! Durable workflows (guarantee P16). Since version 7.
//!
//! A workflow is a queue with order `key`. A run is one of its messages, plus a [`journal`]. The
//! worker that leases the message may execute the run. A suspended run is stored as a retrying
//! message, so it blocks later runs of its key without occupying a worker. Workers replay the
//! journal. The state machine does not know a workflow's code.
//!
//! `ops/workflows/` applies the parts of a transaction that concern workflow runs.

pub(crate) mod cleanup;
pub(crate) mod end;
pub(crate) mod journal;
pub(crate) mod outcomes;
pub(crate) mod settings;

use crate::limits::WORKFLOW_ROWS_MIN;
use crate::store::{Store, StoreError};
use crate::tables::row::Workflow;
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;

/// The workflow state in a queue's row. The caller must know that the queue is a workflow.
pub(crate) fn state<'t, S: Store>(
    tx: &'t mut Tx<'_, S>,
    id: QueueId,
) -> Result<&'t mut Workflow, StoreError> {
    let found = tx.queue(id)?.workflow.as_deref_mut();
    found.ok_or_else(|| StoreError(format!("{id:?} is not a workflow")))
}

/// The id of a workflow's only subscription. That subscription cannot be moved or replaced, so it
/// keeps its first id.
pub(crate) fn sub_of(queue: QueueId) -> SubId {
    SubId { queue, sub: 1 }
}

/// During a tick, resumes the delivery of step outcomes and the cleanup of journals, if earlier
/// entries left such work. The lookup is not charged to the work budget, so that ticks cost no more
/// than before in a shard without workflows.
pub(crate) fn resume<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let from = key::all_undelivered_outcomes();
    let to = key::all_garbage_journals().end();
    if !tx.rows.is_garbage_empty(&from, &to)? {
        tx.has_workflow_work |= tx.rows.uncharged_store().first(&from, &to)?.is_some();
    }
    Ok(())
}

/// Delivers the outcomes of workflow steps and cleans up journals, after a Raft entry's commands.
/// Ticks continue what exceeds the work budget.
pub(crate) fn finish_entry<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    if !tx.has_workflow_work {
        return Ok(());
    }
    // Deliver the outcomes of workflow steps only after all commands. Delivery changes a
    // subscription, and the command that caused an outcome could still be iterating over that
    // subscription.
    outcomes::deliver(tx, tx.capped_row_limit(WORKFLOW_ROWS_MIN))?;
    cleanup::clean_journals(tx, tx.rows.touched() + WORKFLOW_ROWS_MIN)
}
