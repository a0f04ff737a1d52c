//! Lists queues with the statistics of all their subscriptions, and without their settings.

use super::error::ReadError;
use super::queues::read_page;
use super::rows::{queue_row, sub_row};
use super::stat::{self, Stat};
use crate::command::Order;
use crate::lookup;
use crate::store::{Read, StoreError};

/// A queue with the statistics of each of its subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSummary {
    /// The queue's name.
    pub name: String,
    /// The queue's subscriptions, sorted by name.
    pub subs: Vec<SubSummary>,
    /// The number of partitions; 0 if the queue is not partitioned. The statistics cover only one
    /// partition.
    pub partitions: u32,
    /// Whether the queue's messages are workflow runs.
    pub is_workflow: bool,
}

/// A subscription's statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubSummary {
    /// The subscription's name.
    pub name: String,
    /// The subscription's delivery order.
    pub order: Order,
    /// Whether the subscription is paused.
    pub paused: bool,
    /// The subscription's statistics.
    pub stat: Stat,
}

/// Lists a page of queue summaries. Paging works as in [`super::queues()`].
pub fn summaries(
    store: &impl Read,
    namespace: &str,
    after: &str,
    limit: u32,
) -> Result<(Vec<QueueSummary>, bool), ReadError> {
    read_page(store, namespace, after, limit, |id, name| {
        let queue = queue_row(store, id)?;
        let subs = lookup::subs(store, id)?.into_iter().map(|(name, sub)| {
            let row = sub_row(store, sub)?;
            let stat = stat::compute_stat(store, sub, &queue, &row)?;
            Ok(SubSummary {
                name,
                order: row.settings.order(),
                paused: row.paused,
                stat,
            })
        });
        let subs = subs.collect::<Result<_, StoreError>>()?;
        Ok(QueueSummary {
            name: name.into(),
            subs,
            partitions: queue.partitions(),
            is_workflow: queue.settings.workflow(),
        })
    })
}
