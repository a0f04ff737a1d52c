//! Outcomes for settling a message: acknowledge, retry, release or park.

use std::time::Duration;

use quorate_proto::v1;
use quorate_terms::failure;

use crate::error::Error;

/// The outcome with which a leased message is settled. Reasons are truncated to 256 bytes, stored
/// with the message and shown by [`crate::Queues::peek`].
///
/// ```
/// use std::time::Duration;
/// use quorate_client::Outcome;
///
/// let busy = Outcome::retry_after(Duration::from_secs(5)).because("the bank does not answer");
/// let early = Outcome::snooze(Duration::from_secs(3600)); // the bank is closed: no failure
/// let hopeless = Outcome::park("no such customer");
/// # let _ = (busy, early, hopeless);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledges the message as processed.
    Ack,
    /// Reports a failure: counts an attempt and redelivers the message after `after`, or after the
    /// subscription's backoff if `None`.
    Retry {
        /// Redelivery delay, with millisecond precision. 1 ms or less redelivers immediately.
        after: Option<Duration>,
        /// Failure reason; may be empty.
        reason: String,
    },
    /// Requeues the message without counting an attempt, after `after`, or immediately if `None`.
    /// In an ordered subscription, later messages wait for it.
    Release {
        /// Redelivery delay, with millisecond precision; at least 1 ms.
        after: Option<Duration>,
    },
    /// Parks (dead-letters) the message until it is redriven or discarded. With
    /// [`crate::OnExhausted::ParkKey`], later messages with the same key are parked too.
    Park {
        /// Failure reason; may be empty.
        reason: String,
    },
}

impl Outcome {
    /// [`Outcome::Retry`] after the subscription's backoff.
    pub fn retry() -> Self {
        Self::Retry {
            after: None,
            reason: String::new(),
        }
    }

    /// [`Outcome::Retry`] after a custom delay.
    pub fn retry_after(after: Duration) -> Self {
        Self::Retry {
            after: Some(after),
            reason: String::new(),
        }
    }

    /// [`Outcome::Release`] for immediate redelivery.
    pub fn release() -> Self {
        Self::Release { after: None }
    }

    /// [`Outcome::Release`] after a delay, to postpone a message that has not failed.
    pub fn snooze(after: Duration) -> Self {
        Self::Release { after: Some(after) }
    }

    /// [`Outcome::Park`] with a reason.
    pub fn park(reason: impl Into<String>) -> Self {
        Self::Park {
            reason: reason.into(),
        }
    }

    /// Sets the reason of an [`Outcome::Retry`] or [`Outcome::Park`]. Has no effect on other
    /// outcomes.
    #[must_use]
    pub fn because(self, why: impl Into<String>) -> Self {
        match self {
            Self::Retry { after, .. } => Self::Retry {
                after,
                reason: why.into(),
            },
            Self::Park { .. } => Self::Park { reason: why.into() },
            other => other,
        }
    }

    /// Adds a stack trace to the reason of an [`Outcome::Retry`] or [`Outcome::Park`]. It is
    /// truncated to 4096 bytes, and shown by [`crate::MessageStatus`] and the console. Set the
    /// reason first.
    #[must_use]
    pub fn with_stack(mut self, stack: &str) -> Self {
        if let Self::Retry { reason, .. } | Self::Park { reason } = &mut self {
            *reason = failure::join(reason, stack);
        }
        self
    }
}

/// A background settle that failed.
///
/// ```no_run
/// # use quorate_client::{Consumer, Error, Json};
/// # async fn example(consumer: Consumer<u64, Json>) -> Result<(), Error> {
/// for failed in consumer.settled().await? {
///     eprintln!("message {} will be delivered again: {}", failed.position, failed.error);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct FailedSettle {
    /// Position of the message.
    pub position: u64,
    /// Lease token.
    pub token: u64,
    /// Cause of the failure.
    pub error: Error,
}

/// The wire fields of a settle.
pub(super) struct SettleAction {
    pub(super) outcome: v1::Outcome,
    pub(super) delay_ms: u64,
    pub(super) reason: String,
}

impl SettleAction {
    /// Extends the lease to `by` from now, or by the subscription's lease duration.
    pub(super) fn extend(by: Option<Duration>) -> Self {
        Self {
            outcome: v1::Outcome::Extend,
            delay_ms: delay_ms(by),
            reason: String::new(),
        }
    }
}

impl From<Outcome> for SettleAction {
    fn from(outcome: Outcome) -> Self {
        let plain = |outcome| Self {
            outcome,
            delay_ms: 0,
            reason: String::new(),
        };
        match outcome {
            Outcome::Ack => plain(v1::Outcome::Ack),
            Outcome::Release { after } => Self {
                delay_ms: delay_ms(after),
                ..plain(v1::Outcome::Release)
            },
            Outcome::Retry { after, reason } => Self {
                outcome: v1::Outcome::Retry,
                delay_ms: delay_ms(after),
                reason: truncate_reason(reason),
            },
            Outcome::Park { reason } => Self {
                outcome: v1::Outcome::Park,
                delay_ms: 0,
                reason: truncate_reason(reason),
            },
        }
    }
}

/// Zero means the subscription's default on the wire, so an explicit delay is at least 1 ms.
fn delay_ms(delay: Option<Duration>) -> u64 {
    delay.map_or(0, |delay| {
        u64::try_from(delay.as_millis()).unwrap_or(u64::MAX).max(1)
    })
}

/// Truncates an overlong reason, so that it cannot make the settle fail.
fn truncate_reason(joined: String) -> String {
    let (reason, stack) = failure::split(&joined);
    failure::join(failure::cut_reason(reason), stack)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reasons_are_truncated_at_a_character_boundary() {
        let how = SettleAction::from(Outcome::park("ä".repeat(200)));
        assert_eq!(how.reason, "ä".repeat(128));
        let how = SettleAction::from(Outcome::retry().because(format!("x{}", "ä".repeat(200))));
        assert_eq!(how.reason.len(), 255);
    }

    #[test]
    fn sub_millisecond_retry_delay_rounds_up_to_1_ms() {
        assert_eq!(
            SettleAction::from(Outcome::snooze(Duration::from_micros(3))).delay_ms,
            1
        );
        assert_eq!(
            SettleAction::from(Outcome::retry_after(Duration::from_micros(3))).delay_ms,
            1
        );
        assert_eq!(SettleAction::from(Outcome::retry()).delay_ms, 0);
    }
}
