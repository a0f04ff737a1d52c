//! Refuses to raise a queue's partition count while that would break running workers.
//!
//! A transaction that settles a lease in one partition can use only that partition's KV keys and
//! messages. If a worker uses others, each of its transactions would fail after the worker has
//! performed its side effects, until the message is parked. To detect such workers, the leader of
//! partition 0 remembers each queue whose leases were settled together with KV keys or cancels.

use std::time::Duration;

use quorate_machine::command::{Condition, IDEMPOTENCY_PREFIX, SettleLease, Transact};
use quorate_machine::read::{self, ConsumerInfo, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;
use quorate_terms::partitions::{REPLY_PREFIX, bind, split};

use super::last_use::LastUse;
use crate::shards::Shard;

const REMEMBERED_FOR: Duration = Duration::from_secs(7 * 86_400);
pub(super) const ADAPT_WORKERS: &str = "With partitions, such uses fail or see another KV store. Change \
    shared state from an unpartitioned queue. Or drain this queue, stop its workers, copy each key to its \
    partition, and use job.local()";

/// For each queue, when a transaction last settled one of its leases and also used KV keys or
/// cancelled a message.
#[derive(Default)]
pub(crate) struct KeyUse(pub(super) LastUse);

impl KeyUse {
    pub(crate) fn record(&self, transaction: &Transact) {
        if transaction.settle.is_empty() || !depends_on_partition(transaction) {
            return;
        }
        for SettleLease { queue, .. } in &transaction.settle {
            self.0.record(&transaction.namespace, queue);
        }
    }

    /// Returns a refusal if this partition count would break attached consumers.
    pub(crate) fn check(
        &self,
        shard: &Shard,
        state: &impl Read,
        namespace: &str,
        queue: &str,
        partitions: u32,
    ) -> Result<Option<Refusal>, ReadError> {
        let noted = self.0.used_within(namespace, REMEMBERED_FOR);
        let first = bind(namespace, 0);
        let before = read::partitions(state, &first, queue)?;
        let refuse = |problem: String| {
            Ok(Some(Refusal::Invalid {
                field: "partitions",
                problem: problem.into(),
            }))
        };
        if before == 0 {
            let consumers = queue_consumers(state, &first, queue)?;
            if noted.iter().any(|it| it == queue) && !consumers.is_empty() {
                return refuse(format!(
                    "the running workers of {queue:?} use KV keys, requirements or cancels in their transactions. \
                     {ADAPT_WORKERS}"
                ));
            }
            if consumers.iter().any(|it| is_inherited(it, shard))
                && read::namespace(state, split(&first).0)?.keys > 0
            {
                return refuse(format!(
                    "the workers of {queue:?} have run since before a leader change or a split, so it is unknown \
                     whether they use KV keys in their transactions. If they do not, restart them. {ADAPT_WORKERS}"
                ));
            }
            return Ok(None);
        }
        for other in noted.iter().filter(|other| *other != queue) {
            let Ok(count @ 2..) = read::partitions(state, &first, other) else {
                continue;
            };
            let loses_keys = count != partitions && (before == count || before == partitions);
            if loses_keys && !queue_consumers(state, &first, other)?.is_empty() {
                return refuse(format!(
                    "only queues with {partitions} partitions could then use local keys, but the running workers \
                     of {other:?}, which has {count}, use them too. Stop those first, and raise both queues"
                ));
            }
        }
        Ok(None)
    }
}

/// Whether the transaction depends on data in its own partition: messages other than its leases, or
/// KV keys other than reply and idempotency keys.
fn depends_on_partition(transaction: &Transact) -> bool {
    let is_own = |key: &str| !key.starts_with(REPLY_PREFIX) && !key.starts_with(IDEMPOTENCY_PREFIX);
    let mut conditions = transaction
        .require
        .iter()
        .filter_map(|one| one.condition.as_ref());
    !transaction.cancel.is_empty()
        || !transaction.take_parked.is_empty()
        || transaction.put.iter().any(|put| is_own(&put.key))
        || conditions.any(|condition| match condition {
            Condition::Version(version) => is_own(&version.key),
            Condition::Held(_) => false,
            _ => true,
        })
}

/// Whether the consumer may have been attached to an earlier leader. This node would not have seen
/// the transactions that the consumer sent there.
fn is_inherited(consumer: &ConsumerInfo, shard: &Shard) -> bool {
    consumer.generation > 1 || !shard.hub.was_here(consumer.consumer)
}

pub(super) fn queue_consumers(
    state: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Vec<ConsumerInfo>, ReadError> {
    let mut all = Vec::new();
    for sub in read::subs(state, namespace, queue)? {
        all.extend(read::consumers_of(state, namespace, queue, &sub.name)?);
    }
    Ok(all)
}
