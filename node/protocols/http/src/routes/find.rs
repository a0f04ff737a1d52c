//! Searches all queues of a namespace for an id, a key or a text.

use axum::response::Response;
use quorate_machine::read::Peeked;
use quorate_service::fanout::Effect;
use quorate_service::fanout::search::Encoded;
use quorate_service::messages::find::Matches;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::status::{self, MessageStatus};
use crate::extract::{Caller, Query};
use crate::forward::LeaderRequest;
use crate::json::message::Message;
use crate::json::progress::{Progress, progress};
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
    /// The status of the message whose id is the search text, even if it is no longer stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<MessageStatus>,
    /// The matches, ordered by position.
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
    let context = &caller.context;
    let service = caller.service();
    let page = service
        .find_first_page::<Problem>(context, &text, &after)
        .await?;
    let encode_first = |found: Matches| {
        let first = page.partitioned.contains_key(&found.queue).then_some(0);
        encode(found, caller.partition().or(first))
    };
    let found = page
        .found
        .into_iter()
        .map(encode_first)
        .collect::<Result<_>>()?;
    let answer = move |caller, ()| find_in_partition(caller, text.clone(), after.clone());
    let forward = async |request: LeaderRequest, ()| {
        let all: AllMatches = request.parsed().await?;
        Ok(all
            .subscriptions
            .into_iter()
            .map(parse_matches)
            .collect::<Result<_>>()?)
    };
    let subscriptions = caller
        .question(Effect::Read, answer, forward)
        .add_matches(context, found, &page.partitioned)
        .await?;
    caller.json_response(&AllMatches {
        subscriptions,
        next: page.next,
    })
}

type EncodedMatches = Encoded<Box<RawValue>>;

async fn find_in_partition(
    caller: Caller,
    text: String,
    after: String,
) -> Result<Vec<EncodedMatches>> {
    let (found, _) = caller
        .service()
        .find(&caller.context, &text, &after)
        .await?;
    found
        .into_iter()
        .map(|one| encode(one, caller.partition()))
        .collect()
}

fn encode(found: Matches, partition: Option<u32>) -> Result<EncodedMatches> {
    let Matches {
        queue,
        subscription,
        status,
        messages,
        is_complete,
    } = found;
    let one = |(peeked, message): (Peeked, _)| Match {
        message: Message::new(peeked.position, peeked.published_at_ms, message),
        progress: progress(&queue, &subscription, partition, peeked),
    };
    let messages = messages.into_values().map(one).collect();
    let status =
        status.map(|found| status::to_message_status(&queue, &subscription, partition, found));
    let matches = SubscriptionMatches {
        queue,
        subscription,
        partition,
        status,
        messages,
        complete: is_complete,
    };
    let value = to_raw_value(&matches).map_err(Problem::internal)?;
    Ok(Encoded {
        queue: matches.queue,
        bytes: value.get().len(),
        value,
    })
}

fn parse_matches(value: Box<RawValue>) -> Result<EncodedMatches> {
    #[derive(Deserialize)]
    struct Named {
        queue: String,
    }
    let Named { queue } = serde_json::from_str(value.get()).map_err(Problem::internal)?;
    Ok(Encoded {
        queue,
        bytes: value.get().len(),
        value,
    })
}
