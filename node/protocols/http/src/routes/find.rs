//! Searches all queues of a namespace for an id, a key or a text.

use std::collections::BTreeMap;

use axum::response::Response;
use futures::StreamExt as _;
use quorate_machine::read::Peeked;
use quorate_service::messages::find::Matches;
use quorate_terms::partitions::bind;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::status::{self, MessageStatus};
use crate::extract::{Caller, Query};
use crate::json::message::Message;
use crate::json::progress::{Progress, progress};
use crate::json::respond;
use crate::partitions::Outcome;
use crate::partitions::summaries::partitioned_queues;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![find_messages];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct FindQuery {
    /// A message's id, key or header value, or text in its body.
    #[cfg_attr(test, param(min_length = 1))]
    text: String,
    /// The `next` of the previous response.
    after: Option<String>,
}

/// A message with the first 200 bytes of its body.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Match {
    #[serde(flatten)]
    message: Message,
    #[serde(flatten)]
    progress: Progress,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct SubscriptionMatches {
    queue: String,
    subscription: String,
    /// Set in a partitioned queue, which has an entry for each partition with matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    /// Of the message that has the text as its id, even if the message itself is no longer stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<MessageStatus>,
    /// By position.
    messages: Vec<Match>,
    /// False if the scan stopped before the oldest message. Search the subscription to go on.
    complete: bool,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct AllMatches {
    #[cfg_attr(test, schema(value_type = Vec<SubscriptionMatches>))]
    subscriptions: Vec<Box<RawValue>>,
    /// If there are more queues, pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// Search all queues
///
/// Looks up the id, and scans the newest messages and the parked ones, in about 20 subscriptions
/// per request.
#[cfg_attr(test, utoipa::path(get, path = "/v1/search", tag = "messages", params(FindQuery),
    responses((status = OK, description = "By queue name.", body = AllMatches))))]
async fn find_messages(
    caller: Caller,
    Query(FindQuery { text, after }): Query<FindQuery>,
) -> Result<Response> {
    if text.is_empty() {
        return Err(Problem::field("text", "must not be empty"));
    }
    let after = after.unwrap_or_default();
    let service = caller.service();
    let ((found, next), queues) =
        match Outcome::of(service.find(&caller.context, &text, &after).await)? {
            Outcome::Done(page) => (page, BTreeMap::new()),
            Outcome::Partitioned(_) => {
                let first = service
                    .admit_another(&caller.context, bind(caller.context.namespace(), 0))
                    .await?;
                let page = service.find(&first, &text, &after).await?;
                let queues = partitioned_queues(&caller, &after, page.1.as_deref()).await?;
                (page, queues)
            }
        };
    let to_json = |Matches {
                       queue,
                       subscription,
                       status,
                       messages,
                       is_complete,
                   }: Matches| {
        let partition = caller
            .partition()
            .or_else(|| queues.contains_key(&queue).then_some(0));
        let one = |(peeked, message): (Peeked, _)| Match {
            message: Message::new(peeked.position, peeked.published_at_ms, message),
            progress: progress(&queue, &subscription, partition, peeked),
        };
        let messages = messages.into_values().map(one).collect();
        let status =
            status.map(|found| status::to_message_status(&queue, &subscription, partition, found));
        let one = SubscriptionMatches {
            queue,
            subscription,
            partition,
            status,
            messages,
            complete: is_complete,
        };
        Ok((
            one.queue.clone(),
            to_raw_value(&one).map_err(Problem::internal)?,
        ))
    };
    let mut found = found.into_iter().map(to_json).collect::<Result<Vec<_>>>()?;
    // Partition 0 has every queue, so the other partitions' pages reach at least as far as its
    // page.
    let mut answers = caller
        .same_request()
        .each::<AllMatches>(1..queues.values().copied().max().unwrap_or(0));
    let mut bytes = found.iter().map(|(_, one)| one.get().len()).sum();
    loop {
        // Many requests can wait here at once, so the matches collected so far count against the
        // send budget.
        let _earlier = respond::reserve(service, &caller.context, bytes)?;
        let Some((_, answer)) = answers.next().await else {
            break;
        };
        for one in answer?.subscriptions {
            let Named { queue } = serde_json::from_str(one.get()).map_err(Problem::internal)?;
            if queues.contains_key(&queue) {
                bytes += one.get().len();
                found.push((queue, one));
            }
        }
    }
    found.sort_by(|one, other| one.0.cmp(&other.0));
    caller.json_response(&AllMatches {
        subscriptions: found.into_iter().map(|(_, one)| one).collect(),
        next,
    })
}

#[derive(Deserialize)]
struct Named {
    queue: String,
}
