//! Refuses to partition a queue if the way it is used would then break message order. Order is
//! normally kept by holding back the new partitions until the older messages are done.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::{OnFull, Order, Settings, Transact};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;
use tokio::time::Instant;

use super::key_use::{ADAPT_WORKERS, KeyUse};
use super::last_use::LastUse;
use crate::shards::Shard;

/// How long a Kafka client's use of a queue is remembered: twice the default interval at which such
/// clients look for new partitions.
const KAFKA_MEMORY: Duration = Duration::from_secs(600);
const MEMORY: Duration = Duration::from_secs(30);

/// The recent uses of each queue that make it unsafe to partition without breaking order.
#[derive(Default)]
pub(crate) struct OrderHazards {
    /// Uses by Kafka clients, which choose partitions and offsets themselves.
    pub(crate) kafka: LastUse,
    /// Publishes that were relayed from another partition. Such a publish could arrive after the
    /// queue is partitioned, and be overtaken by later messages from the same source partition.
    pub(crate) passed_on: LastUse,
    /// Uses by handlers that publish to their own queue. New partitions are held back until the
    /// older messages are done. If a new partition fills up meanwhile, the handlers of those older
    /// messages could wait forever to publish to it.
    feeds_itself: LastUse,
    /// The last leader change or split import. This node may not have seen the queue uses from
    /// before then, because they went to another node.
    handover: Mutex<Option<Handover>>,
}

#[derive(Clone, Copy)]
struct Handover {
    at: Instant,
    /// The replicated time of the handover.
    clock_ms: u64,
}

/// The properties of a queue that can be read from the replicated state.
struct Traits {
    is_keyed: bool,
    is_limited: bool,
}

impl OrderHazards {
    /// Records whether the transaction publishes to the queue of its first settled lease.
    pub(crate) fn record(&self, transaction: &Transact) {
        let Some(lease) = transaction.settle.first() else {
            return;
        };
        if transaction.publish.iter().any(|it| it.queue == lease.queue) {
            self.feeds_itself
                .record(&transaction.namespace, &lease.queue);
        }
    }

    /// Records the time of each leader change, and of the end of a split's import into this shard.
    /// Runs until the replica stops.
    pub(crate) async fn track_handovers(&self, shard: &Shard, mut is_importing: bool) {
        let mut leadership = shard.leadership.clone();
        let mut moves = shard.hub.moves();
        loop {
            *self.handover.lock() = Some(Handover {
                at: Instant::now(),
                clock_ms: read::now_ms(&shard.state().read()).unwrap_or(u64::MAX),
            });
            let changed = tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = moves.changed(), if is_importing => {
                    is_importing = false;
                    changed
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns a refusal if a recent use of an unpartitioned queue makes it unsafe to partition, or
    /// if an earlier leader may have seen such a use.
    pub(crate) fn check(
        &self,
        key_use: &KeyUse,
        state: &impl Read,
        namespace: &str,
        queue: &str,
        serves_kafka: bool,
    ) -> Result<Option<Refusal>, ReadError> {
        let has = |uses: &LastUse, period| {
            let recent = uses.used_within(namespace, period);
            recent.iter().any(|it| it == queue)
        };
        let traits = Traits::read(state, namespace, queue)?;
        let problem = if has(&self.kafka, KAFKA_MEMORY) {
            "Kafka clients have used it within 10 minutes. They find new partitions late, so they would \
             reorder or skip messages. Stop them for that long, or accept it with remap-keys"
                .into()
        } else if traits.is_keyed && has(&self.passed_on, MEMORY) {
            "other partitions have published to it within 30 s, and their later messages would overtake \
             those in transit. Pause their subscriptions for that long, or accept it with remap-keys"
                .into()
        } else if traits.is_keyed && traits.is_limited && has(&self.feeds_itself, MEMORY) {
            "its workers publish to it, so they could wait forever for a new partition that is full. \
             Remove its length, byte and lag limits, and its namespace's byte quota, until the older \
             messages are finished"
                .into()
        } else if has(&key_use.0, MEMORY) {
            // Recent use counts even without a consumer, because workers that use HTTP have no
            // session between their requests.
            format!(
                "its workers have used KV keys, requirements or cancels within 30 s. {ADAPT_WORKERS}"
            )
        } else if let Some(wait) =
            self.observation_time_left(state, namespace, queue, &traits, serves_kafka)?
        {
            format!(
                "after a leader change or a split, it is not yet known whether its clients can use \
                 partitions. Retry in {} s",
                wait.as_secs() + 1
            )
        } else {
            return Ok(None);
        };
        Ok(Some(Refusal::Invalid {
            field: "partitions",
            problem: problem.into(),
        }))
    }

    /// How much longer a new leader must observe the queue before it can rule out the uses that
    /// make partitioning unsafe.
    fn observation_time_left(
        &self,
        state: &impl Read,
        namespace: &str,
        queue: &str,
        traits: &Traits,
        serves_kafka: bool,
    ) -> Result<Option<Duration>, ReadError> {
        let info = read::queue(state, namespace, queue)?;
        let handover = *self.handover.lock();
        let Some(handover) = handover.filter(|it| info.created_at_ms <= it.clock_ms) else {
            return Ok(None);
        };
        let period = if serves_kafka
            && (info.is_log || !read::appenders(state, namespace, queue, None)?.is_empty())
        {
            KAFKA_MEMORY
        } else if serves_kafka
            || read::namespace(state, namespace)?.keys > 0
            || traits.is_keyed
                && (traits.is_limited || read::has_partitioned_queues(state, namespace)?)
        {
            MEMORY
        } else {
            return Ok(None);
        };
        Ok(period.checked_sub(handover.at.elapsed()))
    }
}

impl Traits {
    fn read(state: &impl Read, namespace: &str, queue: &str) -> Result<Self, ReadError> {
        let subs = read::subs(state, namespace, queue)?;
        let settings = read::queue(state, namespace, queue)?.queue;
        let limits_lag = |it: &Settings| it.max_lag != 0 && it.on_lag() != OnFull::DropOldest;
        Ok(Self {
            is_keyed: subs.iter().any(|it| it.settings.order() == Order::Key),
            is_limited: settings.max_length != 0
                || settings.max_bytes != 0
                || subs.iter().any(|it| limits_lag(&it.settings))
                || read::namespace(state, namespace)?.quotas.bytes != 0,
        })
    }
}
