//! A message's delivery state in a subscription, in JSON.

use quorate_machine::read::{self, Peeked};
use serde::{Deserialize, Serialize};

use super::lease::Lease;
use super::values::{Time, unless_default};

#[derive(Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum State {
    Ready,
    Leased,
    Delayed,
    Retrying,
    Parked,
    Done,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Failure {
    at: Time,
    attempt: u32,
    reason: String,
    /// Only the latest stack trace of a message is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    stack: Option<String>,
}

/// Where a message stands in one subscription.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Progress {
    subscription: String,
    state: State,
    /// Its failures so far, plus one. 0 for a done message, except in a status lookup.
    attempt: u32,
    /// It is parked only because an earlier message with its key is.
    with_key: bool,
    /// The consumer that holds its lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<Lease>,
    /// When it is due, when it is retried, or when its lease ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Time>,
    /// Its last eight failures that had a reason, oldest first.
    failures: Vec<Failure>,
}

pub fn progress(
    queue: &str,
    subscription: &str,
    partition: Option<u32>,
    peeked: Peeked,
) -> Progress {
    let lease = Lease {
        queue: queue.into(),
        subscription: subscription.into(),
        partition,
        position: peeked.position,
        token: peeked.token,
    };
    let failures = peeked.failures.into_iter();
    Progress {
        subscription: subscription.into(),
        state: match peeked.state {
            read::State::Ready => State::Ready,
            read::State::Leased => State::Leased,
            read::State::Delayed => State::Delayed,
            read::State::Retrying => State::Retrying,
            read::State::Parked => State::Parked,
            read::State::Done => State::Done,
        },
        attempt: peeked.attempt,
        with_key: peeked.with_key,
        consumer: unless_default(peeked.consumer),
        lease: (peeked.token != 0).then_some(lease),
        due_at: Time::unless_zero(peeked.due_at_ms),
        failures: failures
            .map(|it| Failure {
                at: Time(it.time_ms),
                attempt: it.attempt,
                reason: it.reason,
                stack: unless_default(it.stack),
            })
            .collect(),
    }
}
