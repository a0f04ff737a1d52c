//! Refuses to partition a queue in order while it is used in a way that the hold cannot cover.

use std::time::Duration;

use quorate_machine::command::{OnFull, Order, Settings, Transact};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;

use super::key_use::{ADAPT_WORKERS, KeyUse};
use super::last_use::LastUse;

/// Twice the default time after which Kafka clients look for new partitions.
const KAFKA_MEMORY: Duration = Duration::from_secs(600);
const MEMORY: Duration = Duration::from_secs(30);

/// The recent uses of each queue that rule it out.
#[derive(Default)]
pub(crate) struct OrderHazards {
    /// Kafka clients choose partitions and offsets themselves.
    pub(crate) kafka: LastUse,
    /// Messages that another partition passes on would arrive after the cut, and its later ones
    /// would overtake them.
    pub(crate) passed_on: LastUse,
    /// If a held partition is full, the older messages' steps could wait for it forever.
    feeds_itself: LastUse,
}

impl OrderHazards {
    pub(crate) fn record(&self, transaction: &Transact) {
        let Some(lease) = transaction.settle.first() else {
            return;
        };
        if transaction.publish.iter().any(|it| it.queue == lease.queue) {
            self.feeds_itself
                .record(&transaction.namespace, &lease.queue);
        }
    }

    /// Returns a refusal if an unpartitioned queue has such a use.
    pub(crate) fn check(
        &self,
        key_use: &KeyUse,
        state: &impl Read,
        namespace: &str,
        queue: &str,
    ) -> Result<Option<Refusal>, ReadError> {
        let has = |uses: &LastUse, period| {
            let recent = uses.used_within(namespace, period);
            recent.iter().any(|it| it == queue)
        };
        let subs = read::subs(state, namespace, queue)?;
        let is_keyed = subs.iter().any(|it| it.settings.order() == Order::Key);
        let settings = read::queue(state, namespace, queue)?.queue;
        let limits_lag = |it: &Settings| it.max_lag != 0 && it.on_lag() != OnFull::DropOldest;
        let is_limited = settings.max_length != 0
            || settings.max_bytes != 0
            || subs.iter().any(|it| limits_lag(&it.settings))
            || read::namespace(state, namespace)?.quotas.bytes != 0;
        let problem = if has(&self.kafka, KAFKA_MEMORY) {
            "Kafka clients have used it within 10 minutes. They find new partitions late, so they would \
             reorder or skip messages. Stop them for that long, or accept it with remap-keys"
                .into()
        } else if is_keyed && has(&self.passed_on, MEMORY) {
            "other partitions have published to it within 30 s, and their later messages would overtake \
             those in transit. Pause their subscriptions for that long, or accept it with remap-keys"
                .into()
        } else if is_keyed && is_limited && has(&self.feeds_itself, MEMORY) {
            "its workers publish to it, so they could wait forever for a new partition that is full. \
             Remove its length, byte and lag limits, and its namespace's byte quota, until the older \
             messages are finished"
                .into()
        } else if has(&key_use.0, MEMORY) {
            // Workers that use HTTP have no session between their requests.
            format!(
                "its workers have used KV keys, requirements or cancels within 30 s. {ADAPT_WORKERS}"
            )
        } else {
            return Ok(None);
        };
        Ok(Some(Refusal::Invalid {
            field: "partitions",
            problem: problem.into(),
        }))
    }
}
