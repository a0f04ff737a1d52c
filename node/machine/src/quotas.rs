//! Enforces the namespace quotas that an administrator has set.

use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Namespace};

/// What a namespace has, and may have.
pub(crate) fn holds(rows: &impl Read, namespace: u32) -> Result<Namespace, StoreError> {
    Ok(row::get(rows, &key::namespace(namespace))?.unwrap_or_default())
}

/// Refuses what would be more than a quota; 0 is none.
pub(crate) fn check(what: &'static str, would_be: u64, quota: u64) -> Result<(), Refusal> {
    if quota == 0 || would_be <= quota { Ok(()) } else { Err(Refusal::QuotaReached { what, limit: quota }) }
}

/// The same of so many more bytes.
pub(crate) fn check_bytes(namespace: &Namespace, more: u64) -> Result<(), Refusal> {
    check_bytes_beyond(namespace, more, 0)
}

/// The same if they may exceed the quota by `allowance`.
pub(crate) fn check_bytes_beyond(namespace: &Namespace, more: u64, allowance: u64) -> Result<(), Refusal> {
    let would_be = namespace.stored_bytes().saturating_add(more).saturating_sub(allowance);
    if more == 0 { Ok(()) } else { check("bytes", would_be, namespace.quotas().bytes) }
}
