//! Lists consumer and producer sessions.

use axum::http::Method;
use axum::response::Response;
use quorate_machine::read::{ConsumerInfo, ProducerInfo};
use quorate_service::error::reason::Reason;
use quorate_service::fanout::summaries::{Selection, Summary};
use quorate_service::fanout::{Effect, IfUnavailable};
use serde::{Deserialize, Serialize};

use super::subscriptions::Source;
use crate::extract::{After, Caller, Path, Query};
use crate::forward::{LeaderRequest, escape};
use crate::json::values::Time;
use crate::partitions::{Outcome, summaries};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_consumers, subscription_consumers, list_producers];

/// A page of the consumer list ends once it has at least this many consumers. The consumers of one
/// queue are never split across pages.
const CONSUMERS_PER_PAGE: u64 = 500;

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Consumer {
    queue: String,
    subscription: String,
    /// Set in a partitioned queue, where a consumer has an entry for each partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    /// The name that the consumer gave itself.
    name: String,
    /// False while its stream is lost.
    connected: bool,
    /// How many messages it holds.
    leased: u64,
    leased_bytes: u64,
    /// How many messages it may hold. An HTTP receive has 0 once it is answered.
    credit: u32,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Consumers {
    consumers: Vec<Consumer>,
    /// If there may be more, the queue to pass as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

async fn consumers_of(caller: &Caller, queue: &str, subscription: &str) -> Result<Vec<Consumer>> {
    let source = (queue.to_owned(), subscription.to_owned());
    let answer = move |caller, ()| local_consumers(caller, source.clone());
    let partitions = match Outcome::of(answer(caller.clone(), ()).await)? {
        Outcome::Done(found) => return Ok(found),
        Outcome::Partitioned(partitions) => partitions,
    };
    let path = format!(
        "/v1/queues/{}/subscriptions/{}/consumers",
        escape(queue),
        escape(subscription)
    );
    let forward = move |request: LeaderRequest, ()| {
        let request = request.route(Method::GET, path.clone());
        async { Ok(request.parsed::<Consumers>().await?.consumers) }
    };
    let question = caller.question(Effect::Read, answer, forward);
    question.list_all(partitions).await
}

async fn local_consumers(caller: Caller, source: (String, String)) -> Result<Vec<Consumer>> {
    let (queue, subscription) = source;
    let (found, _) = caller
        .service()
        .consumers(&caller.context, &queue, &subscription)
        .await?;
    let to_json = |one: ConsumerInfo| Consumer {
        queue: queue.clone(),
        subscription: subscription.clone(),
        partition: caller.partition(),
        name: one.label,
        connected: !one.is_away,
        leased: one.outstanding,
        leased_bytes: one.outstanding_bytes,
        credit: one.credit,
    };
    Ok(found.into_iter().map(to_json).collect())
}

/// List a namespace's consumers
#[cfg_attr(test, utoipa::path(get, path = "/v1/consumers", tag = "subscriptions", params(After),
    responses((status = OK, description = "By queue.", body = Consumers))))]
async fn list_consumers(caller: Caller, Query(After { after }): Query<After>) -> Result<Response> {
    let mut sources = Vec::new();
    let mut count = 0;
    let mut next = None;
    let mut add = |Summary { name, subs, .. }| {
        for sub in subs.into_iter().filter(|sub| sub.stats.consumers > 0) {
            count += sub.stats.consumers;
            sources.push((name.clone(), sub.name));
        }
        next = (count >= CONSUMERS_PER_PAGE).then_some(name);
        next.is_none()
    };
    let wanted = Selection::after(after.unwrap_or_default());
    summaries::question(&caller)
        .walk(&caller.context, wanted, IfUnavailable::Fail, &mut add)
        .await?;
    let mut consumers = Vec::new();
    for found in futures::future::join_all(
        sources
            .iter()
            .map(|(queue, sub)| consumers_of(&caller, queue, sub)),
    )
    .await
    {
        match found {
            // The queue or subscription was deleted since it was listed.
            Err(problem)
                if matches!(
                    problem.reason(),
                    Reason::UnknownQueue | Reason::UnknownSubscription
                ) => {}
            found => consumers.extend(found?),
        }
    }
    caller.json_response(&Consumers { consumers, next })
}

/// List a subscription's consumers
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}/consumers", tag = "subscriptions",
    responses((status = OK, description = "In the order in which they attached.", body = Consumers))))]
async fn subscription_consumers(
    caller: Caller,
    Path((queue, subscription)): Source,
) -> Result<Response> {
    caller.json_response(&Consumers {
        consumers: consumers_of(&caller, &queue, &subscription).await?,
        next: None,
    })
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Producer {
    name: String,
    /// How often the session was opened.
    epoch: u64,
    /// The sequence number of its last message.
    last_seq: u64,
    used_at: Time,
    /// How long it is remembered without use.
    ttl_ms: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Producers {
    producers: Vec<Producer>,
    /// Whether there are more after the last one.
    more: bool,
}

/// List a namespace's producer sessions
///
/// Each partition has its own. Without `partition`, these are the sessions of partition 0.
#[cfg_attr(test, utoipa::path(get, path = "/v1/producers", tag = "messages", params(After),
    responses((status = OK, description = "Sorted by name.", body = Producers))))]
async fn list_producers(caller: Caller, Query(After { after }): Query<After>) -> Result<Response> {
    let ((found, more), _) = caller
        .service()
        .producers(&caller.context, &after.unwrap_or_default(), 0)
        .await?;
    let to_json = |ProducerInfo {
                       name,
                       epoch,
                       last_seq,
                       used_at_ms,
                       ttl_ms,
                       ..
                   }| Producer {
        name,
        epoch,
        last_seq,
        used_at: Time(used_at_ms),
        ttl_ms,
    };
    caller.json_response(&Producers {
        producers: found.into_iter().map(to_json).collect(),
        more,
    })
}
