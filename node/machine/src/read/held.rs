//! Lists a consumer's leases, which are needed when it reconnects and resumes its session.

use super::error::ReadError;
use super::rows::{current_sub, sub_row};
use crate::effect::Lease;
use crate::lookup;
use crate::store::{Read, StoreError};
use crate::subs::runs;
use crate::tables::key;
use crate::tables::row::{self, Consumer};

/// The leases of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Whether the consumer's session exists.
    pub is_session: bool,
    /// The leases in the order in which they were granted, which is mostly by priority and then by
    /// position.
    pub leases: Vec<Lease>,
    /// The subscription's next lease token when the state was read. Any lease of this consumer with
    /// an earlier token is either in `leases` or no longer held.
    pub next_token: u64,
}

impl Held {
    /// Whether the consumer may hold the lease with this token: either it did at the time of this
    /// read, or the token had not been issued yet.
    pub fn may_hold(&self, token: u64) -> bool {
        let within = |lease: &Lease| {
            (lease.first_token..lease.first_token + u64::from(lease.count)).contains(&token)
        };
        token >= self.next_token || self.leases.iter().any(within)
    }
}

/// The leases that `consumer` holds; empty if there is no such session. Fails only if the store
/// does.
pub fn held(store: &impl Read, consumer: u64) -> Result<Held, StoreError> {
    let Some(row) = row::get::<Consumer>(store, &key::consumer(consumer))? else {
        return Ok(Held::default());
    };
    let Some(sub) = current_sub(store, &row)? else {
        return Ok(Held::default());
    };
    let runs = runs::held_by(store, sub, consumer, 0, u64::MAX)?;
    let leases = runs
        .iter()
        .filter_map(|run| run.lease(sub))
        .map(|(_, lease)| lease);
    let mut leases: Vec<Lease> = leases.collect();
    leases.sort_by_key(|lease| lease.first_token);
    Ok(Held {
        is_session: true,
        leases,
        next_token: sub_row(store, sub)?.next_token,
    })
}

/// The consumer that holds a message under this token. Refused if there is no such subscription.
pub fn holder(
    store: &impl Read,
    namespace: &str,
    (queue, sub): (&str, &str),
    (position, token): (u64, u64),
) -> Result<Option<u64>, ReadError> {
    let sub = lookup::sub(store, lookup::queue(store, namespace, queue)?, sub)?;
    let lease = runs::at(store, sub, position)?.and_then(|run| run.lease(sub));
    let current =
        lease.filter(|(_, lease)| lease.first_token + (position - lease.first_position) == token);
    Ok(current.map(|(consumer, _)| consumer))
}
