//! Statistics across the queues of a namespace: the list, the totals and the history of rates.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use axum::Json;
use axum::response::Response;
use quorate_machine::reply::Refusal;
use quorate_service::fanout::Effect;
use quorate_service::fanout::stats::{self, rounded};
use quorate_service::fanout::summaries::{Selection, Summary};
use quorate_service::rates;
use serde::{Deserialize, Serialize};

use super::subscriptions::Source;
use crate::extract::{Caller, Path, Query};
use crate::forward::LeaderRequest;
use crate::json::settings::Order;
use crate::json::stats::Stats;
use crate::json::values::{Time, unless_default};
use crate::partitions::{Partial, summaries};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_queues, overview, namespace_rates, subscription_rates];

const QUEUES_DEFAULT: usize = 1000;
const QUEUES_MAX: usize = 10_000;
const ATTENTION_MAX: usize = 50;
/// Thresholds for reporting a subscription as having no consumer, and as stalled. In both cases,
/// its oldest message must be at least this old, and nothing is being acknowledged.
const UNCONSUMED_AFTER_MS: u64 = 10_000;
const STALLED_AFTER_MS: u64 = 60_000;

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Sort {
    #[default]
    Name,
    Length,
    Ready,
    Leased,
    Parked,
    Bytes,
    OldestAgeMs,
    Consumers,
    PublishedPerSecond,
    AcknowledgedPerSecond,
}

impl Sort {
    fn value(self, stats: &Stats) -> u64 {
        match self {
            Self::Name => 0,
            Self::Length => stats.length,
            Self::Ready => stats.ready,
            Self::Leased => stats.leased,
            Self::Parked => stats.parked,
            Self::Bytes => stats.bytes,
            Self::OldestAgeMs => stats.oldest_age_ms,
            Self::Consumers => stats.consumers,
            Self::PublishedPerSecond => (stats.published_per_second * 100.0) as u64,
            Self::AcknowledgedPerSecond => (stats.acknowledged_per_second * 100.0) as u64,
        }
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Listing {
    /// Only queues whose names contain this text, in any case.
    contains: Option<String>,
    /// By name, or by a statistic with the largest first.
    #[cfg_attr(test, param(inline))]
    sort: Option<Sort>,
    /// Only queues whose names come after this one.
    after: Option<String>,
    /// Default: 1000.
    #[cfg_attr(test, param(minimum = 1, maximum = 10000))]
    limit: Option<usize>,
}

/// A queue with the sums over its subscriptions.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct QueueRow {
    name: String,
    /// The order of its subscription `default`, or else of its first.
    order: Order,
    /// How many subscriptions it has.
    subscriptions: usize,
    /// How many of them are paused.
    paused: usize,
    stats: Stats,
    /// Set for a workflow.
    #[serde(skip_serializing_if = "Option::is_none")]
    workflow: Option<bool>,
    /// Absent if it is not partitioned.
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<u32>,
    /// With `partial`: partitions that did not answer, and that the sums leave out.
    #[serde(skip_serializing_if = "Option::is_none")]
    unavailable_partitions: Option<Vec<u32>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Queues {
    queues: Vec<QueueRow>,
    /// Whether more queues match. If they are sorted by name, continue with `after`.
    more: bool,
}

fn to_queue_row(
    Summary {
        name,
        partitions,
        is_workflow,
        unavailable,
        subs,
    }: Summary,
) -> QueueRow {
    let main = subs
        .iter()
        .find(|sub| sub.name == "default")
        .or_else(|| subs.first());
    QueueRow {
        order: main
            .and_then(|sub| Order::of(sub.order))
            .unwrap_or(Order::None),
        subscriptions: subs.len(),
        paused: subs.iter().filter(|sub| sub.paused).count(),
        stats: stats::Stats::of_queue(subs.iter().map(|sub| sub.stats)).into(),
        name,
        partitions: unless_default(partitions),
        workflow: unless_default(is_workflow),
        unavailable_partitions: unless_default(unavailable),
    }
}

/// List queues with their statistics
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues", tag = "queues", params(Listing, Partial),
    responses((status = OK, description = "The queues that the user may see.", body = Queues))))]
async fn list_queues(
    caller: Caller,
    Query(query): Query<Listing>,
    Query(partial): Query<Partial>,
) -> Result<Response> {
    let limit = query
        .limit
        .filter(|limit| *limit > 0)
        .unwrap_or(QUEUES_DEFAULT);
    Refusal::unless_at_most("limit", limit, QUEUES_MAX, "")?;
    let text = query.contains.unwrap_or_default().to_lowercase();
    let sort = query.sort.unwrap_or_default();
    let mut queues = Vec::new();
    // The sort is stable, so ties stay in name order. One extra row shows whether there are more.
    let keep_best = |queues: &mut Vec<QueueRow>| {
        queues.sort_by_key(|queue| Reverse(sort.value(&queue.stats)));
        queues.truncate(limit + 1);
    };
    let names = |name: &str| text.is_empty() || name.to_lowercase().contains(&text);
    let page_size = if sort == Sort::Name {
        limit + 1
    } else {
        usize::MAX
    };
    let wanted = Selection {
        after: query.after.unwrap_or_default(),
        names: &names,
        page_size,
    };
    let mut add = |queue| {
        queues.push(to_queue_row(queue));
        if queues.len() > 2 * limit + 1 {
            keep_best(&mut queues);
        }
        sort != Sort::Name || queues.len() <= limit
    };
    summaries::question(&caller)
        .walk(&caller.context, wanted, partial.if_unavailable(), &mut add)
        .await?;
    keep_best(&mut queues);
    let more = queues.len() > limit;
    queues.truncate(limit);
    caller.json_response(&Queues { queues, more })
}

/// `parked`: it has parked messages. `paused`: it is paused with a backlog. `no_consumer`: nobody
/// takes its messages. `failing`: messages wait for a retry. `stalled`: it has consumers, but they
/// acknowledge nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Trouble {
    Parked,
    Paused,
    NoConsumer,
    Failing,
    Stalled,
}

impl Trouble {
    /// Finds a subscription's problem, if any. Workflows are never reported as failing or stalled,
    /// because a waiting run counts as retrying and can be arbitrarily old.
    fn of(paused: bool, is_workflow: bool, stats: &Stats) -> Option<Self> {
        let waits = |ms| stats.acknowledged_per_second == 0.0 && stats.oldest_age_ms >= ms;
        let found = [
            (Self::Parked, stats.parked > 0),
            (Self::Paused, paused && stats.length > 0),
            (
                Self::NoConsumer,
                stats.consumers == 0 && stats.ready > 0 && waits(UNCONSUMED_AFTER_MS),
            ),
            (Self::Failing, stats.retrying > 0 && !is_workflow),
            (
                Self::Stalled,
                stats.ready + stats.leased > 0 && waits(STALLED_AFTER_MS) && !is_workflow,
            ),
        ];
        found
            .into_iter()
            .find_map(|(trouble, applies)| applies.then_some(trouble))
    }
}

/// A subscription that needs attention.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Attention {
    queue: String,
    subscription: String,
    trouble: Trouble,
    stats: Stats,
}

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Overview {
    /// How many queues the user may see.
    queues: u64,
    /// The statistics summed over those queues.
    totals: Stats,
    /// The 50 subscriptions that most need attention.
    attention: Vec<Attention>,
    /// How many subscriptions need attention in all.
    attention_total: u64,
    /// With `partial`: partitions that did not answer, and that the sums leave out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Vec<u32>>))]
    unavailable_partitions: Option<BTreeSet<u32>>,
}

/// Summarize a namespace
#[cfg_attr(test, utoipa::path(get, path = "/v1/overview", tag = "queues", params(Partial),
    responses((status = OK, description = "Totals, and what needs attention.", body = Overview))))]
async fn overview(caller: Caller, Query(partial): Query<Partial>) -> Result<Json<Overview>> {
    let mut all = Overview::default();
    let mut totals = stats::Stats::default();
    let keep_worst = |attention: &mut Vec<Attention>| {
        attention.sort_by_key(|one| (one.trouble, Reverse(one.stats.length)));
        attention.truncate(ATTENTION_MAX);
    };
    let mut add = |queue: Summary| {
        for partition in &queue.unavailable {
            all.unavailable_partitions
                .get_or_insert_default()
                .insert(*partition);
        }
        for sub in &queue.subs {
            let stats = sub.stats.into();
            if let Some(trouble) = Trouble::of(sub.paused, queue.is_workflow, &stats) {
                let queue = queue.name.clone();
                let subscription = sub.name.clone();
                all.attention.push(Attention {
                    queue,
                    subscription,
                    trouble,
                    stats,
                });
                all.attention_total += 1;
            }
        }
        if all.attention.len() > 4 * ATTENTION_MAX {
            keep_worst(&mut all.attention);
        }
        all.queues += 1;
        totals = totals.plus(stats::Stats::of_queue(
            queue.subs.iter().map(|sub| sub.stats),
        ));
        true
    };
    let wanted = Selection::after(String::new());
    summaries::question(&caller)
        .walk(&caller.context, wanted, partial.if_unavailable(), &mut add)
        .await?;
    all.totals = totals.into();
    keep_worst(&mut all.attention);
    Ok(Json(all))
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum Span {
    #[serde(rename = "10m")]
    Minutes,
    #[serde(rename = "6h")]
    Hours,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct HistoryQuery {
    /// `10m` (the default) has a point about every two seconds, and `6h` one per minute.
    #[cfg_attr(test, param(inline))]
    span: Option<Span>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RatePoint {
    /// The end of the interval.
    at: Time,
    published_per_second: f64,
    acknowledged_per_second: f64,
    failed_per_second: f64,
    length: u64,
    parked: u64,
    /// The history keeps only the 200 busiest subscriptions of an interval. If there were more, or
    /// a partition has no point near this time, the values may be too low.
    partial: bool,
}

/// Message rates over time. The leader keeps them in memory, so a leader change resets them.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RateHistory {
    /// Oldest first.
    points: Vec<RatePoint>,
}

/// Get the history of a namespace's rates
#[cfg_attr(test, utoipa::path(get, path = "/v1/rates", tag = "queues", params(HistoryQuery),
    responses((status = OK, description = "Sums over the queues that the user may see.", body = RateHistory))))]
async fn namespace_rates(caller: Caller, Query(query): Query<HistoryQuery>) -> Result<Response> {
    history_response(&caller, None, query.span).await
}

/// Get the history of a subscription's rates
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}/rates", tag = "subscriptions",
    params(HistoryQuery), responses((status = OK, description = "The history.", body = RateHistory))))]
async fn subscription_rates(
    caller: Caller,
    Path((queue, subscription)): Source,
    Query(query): Query<HistoryQuery>,
) -> Result<Response> {
    history_response(&caller, Some((queue, subscription)), query.span).await
}

async fn history_response(
    caller: &Caller,
    source: Option<(String, String)>,
    span: Option<Span>,
) -> Result<Response> {
    let span = match span {
        None | Some(Span::Minutes) => rates::Span::Minutes,
        Some(Span::Hours) => rates::Span::Hours,
    };
    let owned_source = source.clone();
    let answer = move |caller: Caller, ()| {
        let source = owned_source.clone();
        async move {
            let service = caller.service();
            Ok(service
                .rate_history(&caller.context, source_as_strs(&source), span)
                .await?)
        }
    };
    let forward = async |request: LeaderRequest, ()| {
        let history: RateHistory = request.parsed().await?;
        Ok(history.points.into_iter().map(rates::Point::from).collect())
    };
    let points = caller
        .question(Effect::Read, answer, forward)
        .sum_history(&caller.context, source_as_strs(&source), span)
        .await?;
    let points = points.into_iter().map(RatePoint::from).collect();
    caller.json_response(&RateHistory { points })
}

fn source_as_strs(source: &Option<(String, String)>) -> Option<(&str, &str)> {
    let (queue, subscription) = source.as_ref()?;
    Some((queue, subscription))
}

impl From<rates::Point> for RatePoint {
    fn from(point: rates::Point) -> Self {
        Self {
            at: Time(point.time_ms),
            published_per_second: rounded(point.rates.published),
            acknowledged_per_second: rounded(point.rates.acknowledged),
            failed_per_second: rounded(point.rates.failed),
            length: point.length,
            parked: point.parked,
            partial: point.is_partial,
        }
    }
}

impl From<RatePoint> for rates::Point {
    fn from(point: RatePoint) -> Self {
        Self {
            time_ms: point.at.0,
            rates: rates::Rates {
                published: point.published_per_second,
                acknowledged: point.acknowledged_per_second,
                failed: point.failed_per_second,
            },
            length: point.length,
            parked: point.parked,
            is_partial: point.partial,
        }
    }
}
