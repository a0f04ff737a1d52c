//! The statistics of a namespace's queues, summed over their partitions.

use std::collections::BTreeMap;

use axum::http::Method;
use axum::response::Response;
use futures::StreamExt as _;
use futures::future::join_all;
use quorate_machine::read::QueueSummary;
use quorate_service::Context;
use quorate_service::error::QueryError;
use quorate_terms::partitions::split;
use serde::{Deserialize, Serialize};

use super::Partial;
use crate::extract::{Caller, Query};
use crate::json::settings::Order;
use crate::json::stats::Stats;
use crate::problem::Result;

/// A page ends with the queue that reaches this many subscriptions.
const PAGE_SUBSCRIPTIONS: usize = 2000;

#[derive(Serialize, Deserialize)]
pub struct Summary {
    pub name: String,
    /// 0 if it is not partitioned.
    pub partitions: u32,
    /// Partitions that the statistics leave out.
    pub unavailable: Vec<u32>,
    /// Sorted by name.
    pub subs: Vec<Sub>,
}

#[derive(Serialize, Deserialize)]
pub struct Sub {
    pub name: String,
    pub order: Option<Order>,
    pub paused: bool,
    pub stats: Stats,
    /// The number of positions that it has not scanned yet.
    pub unseen: u64,
}

/// Which of the visible queues to read.
pub struct Selection<'a> {
    pub after: String,
    pub names: &'a (dyn Fn(&str) -> bool + Sync),
    /// The most queues to read per page, for a caller that needs only a few.
    pub page_size: usize,
}

impl Selection<'_> {
    pub fn after(after: String) -> Self {
        Self {
            after,
            names: &|_| true,
            page_size: usize::MAX,
        }
    }
}

/// Calls `each` for the queues in order of name, until it returns false.
pub async fn walk(
    caller: &Caller,
    context: &Context,
    mut wanted: Selection<'_>,
    partial: Partial,
    each: &mut (dyn FnMut(Summary) -> bool + Send),
) -> Result<()> {
    loop {
        let (mut page, more) = read_page(caller, context, &wanted).await?;
        add_in_transit(caller, context, &mut page).await?;
        if split(context.namespace()).1.is_none() {
            add_other_partitions(caller, context, &wanted.after, &mut page, partial).await?;
        }
        wanted.after = page.last().map_or(wanted.after, |last| last.name.clone());
        if !page.into_iter().all(&mut *each) || !more {
            return Ok(());
        }
    }
}

/// The visible partitioned queues in a range of names, with their partition counts. Empty if the
/// request names a partition.
pub async fn partitioned_queues(
    caller: &Caller,
    after: &str,
    last: Option<&str>,
) -> Result<BTreeMap<String, u32>> {
    let mut found = BTreeMap::new();
    let add = |QueueSummary {
                   name, partitions, ..
               }| {
        let is_within = last.is_none_or(|last| *name <= *last);
        found.extend((is_within && partitions > 0).then_some((name, partitions)));
        is_within
    };
    if caller.partition().is_none() {
        caller
            .service()
            .summaries(&caller.context, after, add)
            .await?;
    }
    Ok(found)
}

/// Reads a page of queues with the statistics of the context's partition. Also returns whether
/// there may be more.
async fn read_page(
    caller: &Caller,
    context: &Context,
    wanted: &Selection<'_>,
) -> Result<(Vec<Summary>, bool)> {
    let rates = caller.service().current_rates(context);
    let mut page = Vec::new();
    let mut count = 0;
    let add = |queue: QueueSummary| {
        if (wanted.names)(&queue.name) {
            count += queue.subs.len();
            let subs = queue.subs.into_iter().map(|sub| Sub {
                stats: Stats::new(&sub.stat, rates.of(&queue.name, &sub.name)),
                name: sub.name,
                order: Order::of(sub.order),
                paused: sub.paused,
                unseen: sub.stat.unseen,
            });
            let subs = subs.collect();
            page.push(Summary {
                name: queue.name,
                partitions: queue.partitions,
                unavailable: Vec::new(),
                subs,
            });
        }
        count < PAGE_SUBSCRIPTIONS && page.len() < wanted.page_size
    };
    caller
        .service()
        .summaries(context, &wanted.after, add)
        .await?;
    let more = count >= PAGE_SUBSCRIPTIONS || page.len() >= wanted.page_size;
    Ok((page, more))
}

async fn add_in_transit(caller: &Caller, context: &Context, page: &mut [Summary]) -> Result<()> {
    let mut reads = Vec::new();
    for queue in page.iter_mut().filter(|queue| queue.partitions > 0) {
        reads.push(async {
            let count = match caller.service().in_transit(context, &queue.name).await {
                Err(QueryError::Refused(_)) => 0, // deleted meanwhile
                count => count?,
            };
            queue
                .subs
                .iter_mut()
                .for_each(|sub| sub.stats.in_transit = Some(count));
            Ok(())
        });
    }
    join_all(reads).await.into_iter().collect()
}

async fn add_other_partitions(
    caller: &Caller,
    context: &Context,
    after: &str,
    page: &mut [Summary],
    partial: Partial,
) -> Result<()> {
    let mut queues: Vec<_> = page
        .iter_mut()
        .filter(|queue| queue.partitions > 0)
        .collect();
    let Some(last) = queues.last().map(|queue| queue.name.clone()) else {
        return Ok(());
    };
    let partitions = queues
        .iter()
        .map(|queue| queue.partitions)
        .max()
        .unwrap_or(0);
    let ask = caller.subrequest(Method::GET, "/internal/summaries".into());
    let ask = ask
        .with_query("namespace", context.namespace())
        .with_query("after", after)
        .with_query("last", last);
    let mut answers = ask.each::<Vec<Summary>>(1..partitions);
    while let Some((partition, answer)) = answers.next().await {
        let answer = partial.accept(answer)?;
        for queue in queues
            .iter_mut()
            .filter(|queue| partition < queue.partitions)
        {
            match &answer {
                None => queue.unavailable.push(partition),
                Some(found) => match found.binary_search_by(|it| it.name.cmp(&queue.name)) {
                    Ok(at) => found[at].subs.iter().for_each(|part| queue.add(part)),
                    // The queue has not reached the partition yet, or a restore has lost it there.
                    Err(_) => queue.unavailable.push(partition),
                },
            }
        }
    }
    Ok(())
}

impl Summary {
    fn add(&mut self, part: &Sub) {
        if let Ok(at) = self.subs.binary_search_by(|sub| sub.name.cmp(&part.name)) {
            let sub = &mut self.subs[at];
            sub.stats = sub.stats.plus_partition(part.stats);
            sub.unseen += part.unseen;
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Names {
    after: String,
    last: String,
}

/// The queues of one partition in a range of names.
pub(super) async fn partition_summaries(
    caller: Caller,
    Query(Names { after, last }): Query<Names>,
) -> Result<Response> {
    let mut found = Vec::new();
    let mut add = |queue| {
        found.push(queue);
        true
    };
    let wanted = Selection {
        after,
        names: &|name| *name <= *last,
        page_size: usize::MAX,
    };
    walk(&caller, &caller.context, wanted, Partial::NO, &mut add).await?;
    caller.json_response(&found)
}
