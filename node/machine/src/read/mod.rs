//! Read-only queries of the state (guarantee P7). Results are exact and never need a scan of the
//! backlog. A query sees only what the given store holds, so the caller must choose a store that is
//! recent enough.

mod acts;
mod catalogue;
mod compression;
mod consumers;
mod differences;
mod error;
mod explain;
mod held;
mod joins;
mod kv;
mod leases;
mod limited;
mod log;
mod messages;
mod namespaces;
mod numbers;
mod onward;
mod overtaking;
mod peek;
mod producers;
mod queues;
mod routing;
mod rows;
mod rules;
mod run_list;
mod runs;
mod stat;
mod status;
mod summaries;
mod topology;
mod trace;
mod transit;
mod users;
mod warnings;

pub use acts::{Acts, acts};
pub use catalogue::{
    catalogue, catalogue_progress, layout, namespace_floor, partition_shards, placement,
};
pub use compression::compression;
pub use consumers::{ConsumerInfo, consumer, consumer_has_left, consumers, consumers_of};
pub use differences::differences;
pub use error::ReadError;
pub use explain::{Obstacle, explain};
pub use held::{Held, held, holder};
pub use joins::{
    Earlier, awaits_step, check_join, has_partitioned_queues, is_crowded_with_joins, join_home,
    joins_ahead, last_of_name, may_have_old_joins, step_outboxes,
};
pub(crate) use kv::disposable_keys;
pub use kv::{KvEntry, kept_keys, kv, kv_keys};
pub use leases::{Leased, lease_messages, lease_part};
pub use log::{
    AppenderInfo, LogBounds, LogInfo, Records, Stretch, Wanted, appenders, log, log_bytes, logs,
    offset_at, records, sub_identity,
};
pub use messages::{Page, Stored, messages};
pub use namespaces::{NamespaceInfo, namespace, namespaces};
pub use numbers::{NUMBERS_PER_MS, loss_time_ms, numbers_after_loss, numbers_from};
pub use onward::{Onward, avoided, first_parcel, made_of, onward, parcel_numbers};
pub use overtaking::{Queued, queued};
pub use peek::{Peeked, State, peek, peek_where};
pub use producers::{ProducerInfo, producers, receipt};
pub use queues::{QueueInfo, SubInfo, queue, queue_names, queues, subs};
pub use routing::{Routing, reached_queues, routing};
pub use rules::{QueueRule, has_rules, rule};
pub use run_list::{Endings, RunCounts, run_counts, runs};
pub use runs::{RunDetails, RunInfo, require_workflow, run, run_at};
pub use stat::{Counts, Readiness, Stat, readiness, stat};
pub use status::{Finished, Status, current_status, status, sub_options};
pub use summaries::{QueueSummary, SubSummary, summaries};
pub use topology::{
    Bindings, Declared, bindings, declared, exchange, exchanges, is_fanning_out, stopped_bindings,
};
pub use trace::{Trace, TraceEvent, trace};
pub use transit::{
    Outbound, Waiting, awaited_queue, check_target, defining, has_outbox, holds_other_partitions,
    in_transit, outboxes, partitions, relay, routed_to, waiting, waiting_from,
};
pub use users::{UserInfo, revision_of, user, user_by_id, users};
pub(crate) use warnings::forward_sources;
pub use warnings::{Warning, forwarded_from, warnings};

use crate::store::{Read, StoreError};
use crate::tables::row::{self, Ids};
use crate::tables::{Key, Table, key, time};

/// Replicated time, in milliseconds since 1970; 0 before the first entry. Fails only if the store
/// does.
pub fn now_ms(store: &impl Read) -> Result<u64, StoreError> {
    time::now_ms(store)
}

/// The checksum of the replicated state (guarantee P10), as maintained by [`crate::apply`]; zeros
/// before the first entry. Fails only if the store does.
pub fn digest(store: &impl Read) -> Result<[u8; 16], StoreError> {
    Ok(crate::digest::read_digest(store)?.to_be_bytes())
}

/// The active version of the entry format, which leaders may write: see [`crate::versions`]. Fails
/// only if the store does.
pub fn active_version(store: &impl Read) -> Result<u32, StoreError> {
    crate::versions::active(store)
}

/// How many times the cluster was recovered after losing its majority, and with it any data that
/// only the lost members had. Fails only if the store does.
pub fn data_loss_epoch(store: &impl Read) -> Result<u64, StoreError> {
    let ids: Option<Ids> = row::get(store, &key::ids())?;
    Ok(ids.unwrap_or_default().data_loss_epoch)
}

/// When the next tick has something to do, by replicated time in milliseconds: see
/// [`crate::Applied::next_deadline_ms`]. Fails only if the store does.
pub fn next_deadline(store: &impl Read) -> Result<Option<u64>, StoreError> {
    time::next_deadline_ms(store)
}

/// When the next retrying message, such as a waiting workflow run, becomes ready. It reads all
/// earlier timers, so it is meant for tests.
pub fn next_retry(store: &impl Read) -> Result<Option<u64>, StoreError> {
    next_timer(store, &[key::Due::Retry])
}

/// When the next delayed, scheduled or rate-limited message becomes ready. Like [`next_retry`], it
/// is meant for tests.
pub fn next_delayed(store: &impl Read) -> Result<Option<u64>, StoreError> {
    next_timer(store, &[key::Due::Delay, key::Due::Refill])
}

fn next_timer(store: &impl Read, kinds: &[key::Due]) -> Result<Option<u64>, StoreError> {
    let mut from = key::all(Table::Deadline);
    let end = from.end();
    while let Some((timer, _)) = store.first(&from, &end)? {
        if let (time_ms, Some(due)) = key::deadline(&timer)?
            && kinds.contains(&due)
        {
            return Ok(Some(time_ms));
        }
        from = Key::read(&timer)?.next();
    }
    Ok(None)
}
