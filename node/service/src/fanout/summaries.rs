//! The statistics of a namespace's queues, summed over their partitions.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use futures::future::join_all;
use quorate_machine::command::Order;
use quorate_machine::read::QueueSummary;
use quorate_terms::partitions::split;

use super::stats::Stats;
use super::{AskError, IfUnavailable, Question};
use crate::error::QueryError;
use crate::{Context, Service};

/// A page of queue summaries ends once its queues have this many subscriptions in total.
const PAGE_SUBSCRIPTIONS: usize = 2000;

/// A queue with the statistics of its subscriptions.
pub struct Summary {
    /// The queue's name.
    pub name: String,
    /// The number of partitions. 0 means that the queue is not partitioned.
    pub partitions: u32,
    /// Whether the queue's messages are workflow runs.
    pub is_workflow: bool,
    /// The partitions that are missing from the statistics, because they were unavailable.
    pub unavailable: Vec<u32>,
    /// The queue's subscriptions, sorted by name.
    pub subs: Vec<Sub>,
}

/// A subscription in a [`Summary`].
pub struct Sub {
    /// The subscription's name.
    pub name: String,
    /// The subscription's delivery order.
    pub order: Order,
    /// Whether the subscription is paused.
    pub paused: bool,
    /// The subscription's backlog and throughput.
    pub stats: Stats,
}

/// Filters a queue listing. Queues that the caller may not see are always left out.
pub struct Selection<'a> {
    /// Only queues whose names sort after this one are listed.
    pub after: String,
    /// Returns true for the names of the queues to list.
    pub names: &'a (dyn Fn(&str) -> bool + Sync),
    /// The most queues to read per page, for a caller that needs only a few.
    pub page_size: usize,
}

impl Selection<'_> {
    /// Selects all queues whose names sort after `after`.
    pub fn after(after: String) -> Self {
        Self {
            after,
            names: &|_| true,
            page_size: usize::MAX,
        }
    }
}

/// A range of queue names.
#[derive(Clone)]
pub struct Names {
    /// The queue name after which the range starts.
    pub after: String,
    /// The last queue name in the range, inclusive.
    pub last: String,
}

/// Queue listings. Each partition answers the request with [`Service::partition_summaries`].
impl<E: AskError> Question<Names, Vec<Summary>, E> {
    /// Calls `each` for the queues in order of name, until it returns false.
    ///
    /// # Errors
    /// The context's partition failed, or another partition failed and may not be skipped.
    pub async fn walk(
        &self,
        context: &Context,
        mut wanted: Selection<'_>,
        if_unavailable: IfUnavailable,
        each: &mut (dyn FnMut(Summary) -> bool + Send),
    ) -> Result<(), E> {
        loop {
            let (mut page, more) = self.service.summary_page(context, &wanted).await?;
            if split(context.namespace()).1.is_none() {
                self.add_other_partitions(&wanted.after, &mut page, if_unavailable)
                    .await?;
            }
            wanted.after = page.last().map_or(wanted.after, |last| last.name.clone());
            if !page.into_iter().all(&mut *each) || !more {
                return Ok(());
            }
        }
    }

    async fn add_other_partitions(
        &self,
        after: &str,
        page: &mut [Summary],
        if_unavailable: IfUnavailable,
    ) -> Result<(), E> {
        let Some(last) = page.iter().rfind(|queue| queue.partitions > 0) else {
            return Ok(());
        };
        let names = Names {
            after: after.into(),
            last: last.name.clone(),
        };
        let partitions = page.iter().map(|queue| queue.partitions).max();
        let mut answers = self.ask_each(1..partitions.unwrap_or(0), names);
        while let Some((partition, answer)) = answers.next().await {
            let found = if_unavailable.skip_or_fail(answer)?.unwrap_or_default();
            for queue in page.iter_mut().filter(|queue| partition < queue.partitions) {
                match found.binary_search_by(|it| it.name.cmp(&queue.name)) {
                    Ok(at) => found[at].subs.iter().for_each(|part| queue.add(part)),
                    // Leave the partition out. Either it is down, or it lacks the queue because the
                    // queue is new or was lost in a restore.
                    Err(_) => queue.unavailable.push(partition),
                }
            }
        }
        Ok(())
    }
}

impl Summary {
    fn add(&mut self, part: &Sub) {
        if let Ok(at) = self.subs.binary_search_by(|sub| sub.name.cmp(&part.name)) {
            self.subs[at].stats = self.subs[at].stats.plus_partition(part.stats);
        }
    }
}

impl Service {
    /// The queues of the context's partition in a range of names.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn partition_summaries(
        &self,
        context: &Context,
        Names { after, last }: Names,
    ) -> Result<Vec<Summary>, QueryError> {
        let mut wanted = Selection {
            after,
            names: &|name| *name <= *last,
            page_size: usize::MAX,
        };
        let mut found = Vec::new();
        loop {
            let (page, more) = self.summary_page(context, &wanted).await?;
            found.extend(page);
            match found.last() {
                Some(Summary { name, .. }) if more => wanted.after.clone_from(name),
                _ => return Ok(found),
            }
        }
    }

    /// The visible partitioned queues in a range of names, with their partition counts. Empty if
    /// the context names a partition.
    pub(super) async fn partitioned_queues(
        &self,
        context: &Context,
        after: &str,
        last: Option<&str>,
    ) -> Result<BTreeMap<String, u32>, QueryError> {
        let mut found = BTreeMap::new();
        let add = |queue: QueueSummary| {
            let is_within = last.is_none_or(|last| *queue.name <= *last);
            if is_within && queue.partitions > 0 {
                found.insert(queue.name, queue.partitions);
            }
            is_within
        };
        if split(context.namespace()).1.is_none() {
            self.summaries(context, after, add).await?;
        }
        Ok(found)
    }

    /// Reads a page of queues with the statistics of the context's partition. Also returns whether
    /// there may be more.
    async fn summary_page(
        &self,
        context: &Context,
        wanted: &Selection<'_>,
    ) -> Result<(Vec<Summary>, bool), QueryError> {
        let rates = self.current_rates(context);
        let mut page = Vec::new();
        let mut count = 0;
        let add = |queue: QueueSummary| {
            if (wanted.names)(&queue.name) {
                count += queue.subs.len();
                let subs = queue.subs.into_iter().map(|sub| Sub {
                    stats: Stats::new(&sub.stat, rates.of(&queue.name, &sub.name)),
                    name: sub.name,
                    order: sub.order,
                    paused: sub.paused,
                });
                let subs = subs.collect();
                page.push(Summary {
                    is_workflow: queue.is_workflow,
                    name: queue.name,
                    partitions: queue.partitions,
                    unavailable: Vec::new(),
                    subs,
                });
            }
            count < PAGE_SUBSCRIPTIONS && page.len() < wanted.page_size
        };
        self.summaries(context, &wanted.after, add).await?;
        self.add_in_transit(context, &mut page).await?;
        let more = count >= PAGE_SUBSCRIPTIONS || page.len() >= wanted.page_size;
        Ok((page, more))
    }

    async fn add_in_transit(
        &self,
        context: &Context,
        page: &mut [Summary],
    ) -> Result<(), QueryError> {
        let mut reads = Vec::new();
        for queue in page.iter_mut().filter(|queue| queue.partitions > 0) {
            reads.push(async {
                let count = match self.in_transit(context, &queue.name).await {
                    Err(QueryError::Refused(_)) => 0, // deleted meanwhile
                    count => count?,
                };
                for sub in &mut queue.subs {
                    sub.stats.in_transit = Some(count);
                }
                Ok(())
            });
        }
        join_all(reads).await.into_iter().collect()
    }
}
