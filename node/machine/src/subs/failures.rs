//! Records the last few failure reasons of each message, for diagnosis.

use bytes::Bytes;
use prost::Message as _;

use super::runs::Run;
use crate::limits::{FAILURES_MAX, FAILURES_RESERVE_BYTES};
use crate::quotas;
use crate::store::{Read, Store, StoreError};
use crate::tables::{Failure, Failures, Key, SubId, key, row};
use crate::tx::Tx;
use crate::versions::JOINS;

/// The bytes charged to the quota for a row of failure reasons, in addition to its value.
const KEY_BYTES: u64 = 32;

/// Splits a failure into its reason and stack trace. Entries before version 6 have no stack traces.
pub(crate) fn split_stack_trace(version: u32, failure: &str) -> (&str, &str) {
    if version >= crate::versions::OUTBOXES {
        quorate_terms::failure::split(failure)
    } else {
        (failure, "")
    }
}

/// Records a failure reason for every message in the range `run`. The caller stores `run`
/// afterwards.
pub(crate) fn record<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &mut Run,
    reason: &str,
) -> Result<(), StoreError> {
    if reason.is_empty() {
        return Ok(());
    }
    run.noted = true;
    let (reason, stack) = split_stack_trace(tx.version, reason);
    let failure = Failure {
        time_ms: tx.now_ms,
        attempt: run.attempt,
        reason: reason.into(),
        stack: stack.into(),
    };
    for position in run.first..run.end() {
        let key = key::failures(sub, position);
        let old = tx.rows.get(&key)?;
        let mut row: Failures = match &old {
            Some(value) => row::decode(&key, value.clone())?,
            None => Failures::default(),
        };
        if row.failures.len() >= FAILURES_MAX {
            row.failures.remove(0);
        }
        row.failures
            .iter_mut()
            .filter(|_| !stack.is_empty())
            .for_each(|earlier| earlier.stack.clear());
        row.failures.push(failure.clone());
        if try_charge_quota(tx, sub, &mut row)? {
            tx.rows
                .replace(&key, old.as_deref(), row.encode_to_vec().into())?;
        }
    }
    Ok(())
}

/// Charges a message's changed row of failure reasons to the byte quota. If the row does not fit,
/// returns false instead of a refusal, because settling must work even at the quota.
pub(crate) fn try_charge_quota<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    row: &mut Failures,
) -> Result<bool, StoreError> {
    if tx.version < JOINS {
        return Ok(true);
    }
    let before = std::mem::take(&mut row.counted_bytes);
    row.counted_bytes = row.encoded_len() as u64 + KEY_BYTES;
    let counts = tx.namespace(sub.queue.namespace)?;
    let total = counts.failure_bytes.saturating_sub(before) + row.counted_bytes;
    let fits = total <= FAILURES_RESERVE_BYTES
        || quotas::check_bytes(counts, row.counted_bytes.saturating_sub(before)).is_ok();
    if fits {
        counts.failure_bytes = total;
    }
    Ok(fits)
}

/// Adds a stored failure row to its namespace's byte count, or subtracts it.
pub(crate) fn update_byte_count<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &[u8],
    value: &Bytes,
    by: fn(u64, u64) -> u64,
) -> Result<(), StoreError> {
    let Failures { counted_bytes, .. } = row::decode(place, value.clone())?;
    if counted_bytes > 0 {
        let counts = tx.namespace(key::leading_sub(place)?.queue.namespace)?;
        counts.failure_bytes = by(counts.failure_bytes, counted_bytes);
    }
    Ok(())
}

/// Deletes the failure reasons of the messages `from..to`.
pub(crate) fn remove<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let end = key::failures(sub, to);
    while let Some((row, value)) = tx.rows.first(&key::failures(sub, from), &end)? {
        update_byte_count(tx, &row, &value, u64::saturating_sub)?;
        tx.rows.remove(&Key::read(&row)?, &value)?;
    }
    Ok(())
}

/// Copies the failure reasons of the messages `from..to` to a subscription's new internal id.
pub(crate) fn migrate<S: Store>(
    tx: &mut Tx<'_, S>,
    old: SubId,
    new: SubId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    for position in from..to {
        if let Some(row) = tx.rows.get(&key::failures(old, position))? {
            update_byte_count(tx, &key::failures(new, position), &row, u64::saturating_add)?;
            tx.rows.insert(&key::failures(new, position), row)?;
        }
    }
    Ok(())
}
