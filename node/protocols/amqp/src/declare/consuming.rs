//! The queue and consumer arguments that the gateway enforces itself, rather than the cluster.

use std::time::Duration;

use quorate_client::{DeclaredQueue, Outcome};
use quorate_terms::routing::{ON_REJECT_LABEL, parks_rejects};

use super::arguments::{Argument, Arguments};
use super::vhost::{DURABLE_LABEL, POLICY_PREFIX};
use crate::exception::Result;
use crate::limits::CONSUMER_TIMEOUT;

/// The shortest backoff that a subscription can have.
pub(super) const NO_BACKOFF: Duration = Duration::from_millis(1);

#[derive(Clone, Default)]
pub(crate) struct Consuming {
    pub(crate) timeout: Duration,
    pub(crate) with_lease: bool,
    pub(crate) priority: i32,
    /// Whether a requeue counts as a failed attempt.
    pub(crate) counts_requeues: bool,
    pub(crate) is_quorum: bool,
    has_backoff: bool,
    /// The value of `x-quorate-on-reject`: true to discard, false to park.
    on_reject: Option<bool>,
    /// The queue parks rejected messages, even for a consumer that asks to discard them.
    queue_parks: bool,
    is_amqp_queue: bool,
    has_dead_letter_exchange: bool,
    own: Arguments,
}

impl Consuming {
    /// Derives the rules from the queue's labels and the consumer's own arguments.
    pub(crate) fn of(queue: &DeclaredQueue, own: &Arguments) -> Result<Self> {
        let sub = queue.info.default_subscription.as_ref();
        let mut all = Self {
            timeout: CONSUMER_TIMEOUT,
            counts_requeues: sub.is_some_and(|sub| sub.max_attempts.is_some()),
            has_backoff: sub
                .and_then(|sub| sub.backoff)
                .is_none_or(|(_, longest)| longest > NO_BACKOFF),
            is_amqp_queue: queue.options.labels.contains_key(DURABLE_LABEL),
            queue_parks: parks_rejects(
                queue
                    .options
                    .labels
                    .iter()
                    .map(|(name, value)| (&**name, &**value)),
            ),
            has_dead_letter_exchange: queue.options.dead_letter.is_some(),
            own: own.clone(),
            ..Self::default()
        };
        // The labels are visited in name order, and a policy's labels sort first. So the queue's
        // own arguments override the policy's.
        for (name, value) in &queue.options.labels {
            let name = name.strip_prefix(POLICY_PREFIX).unwrap_or(name);
            all.is_quorum |= name == "x-queue-type" && value == "quorum";
            all.counts_requeues |= all.is_quorum || name == "x-quorate-backoff";
            all.apply(Argument { name, value })?;
        }
        for one in own.iter() {
            if one.name == "x-priority" {
                let priority = one.number(i64::MIN, i64::MAX)?;
                all.priority = priority.clamp(i32::MIN.into(), i32::MAX.into()) as i32;
            } else if !all.apply(one)? {
                one.reject_unknown_extension()?;
            }
        }
        Ok(all)
    }

    /// Updates the rules after a change of the queue's policy or settings.
    pub(crate) fn refresh(&mut self, queue: &DeclaredQueue) {
        if let Ok(new) = Self::of(queue, &self.own) {
            *self = new;
        }
    }

    /// The outcome for a requeue that counts as a failed attempt.
    pub(crate) fn retry_outcome(&self) -> Outcome {
        if self.has_backoff {
            Outcome::retry()
        } else {
            Outcome::retry_after(Duration::ZERO)
        }
    }

    /// Whether a rejected message is dropped instead of parked, when no dead-letter exchange takes
    /// it.
    pub(crate) fn discards_rejects(&self) -> bool {
        self.on_reject.unwrap_or(self.is_amqp_queue) && !self.queue_parks
    }

    /// Whether the gateway must drop a rejected message itself, by acknowledging it. The cluster
    /// cannot drop the message before format version 6, or when a consumer overrides its queue's
    /// setting.
    pub(crate) fn acknowledges_rejects(&self) -> bool {
        self.on_reject == Some(true) && !self.has_dead_letter_exchange
    }

    /// Applies one argument. Returns false if it is not a consumer argument.
    pub(super) fn apply(&mut self, one: Argument<'_>) -> Result<bool> {
        match one.name {
            "x-consumer-timeout" => self.timeout = one.millis(1)?,
            "x-quorate-lease-headers" => self.with_lease = one.boolean()?,
            ON_REJECT_LABEL => {
                self.on_reject = Some(one.one_of(&[("park", false), ("discard", true)])?)
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
