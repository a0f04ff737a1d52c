//! Searches all queues of a namespace for an id, a key or a text.

use axum::response::Response;
use quorate_machine::read::Peeked;
use quorate_node::service::find::Matches;
use serde::{Deserialize, Serialize};

use super::status::{self, MessageStatus};
use crate::extract::{Caller, Query};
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
    /// Of the message that has the text as its id, even if the message itself is no longer stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<MessageStatus>,
    /// By position.
    messages: Vec<Match>,
    /// False if the scan stopped before the oldest message. Search the subscription to go on.
    complete: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct AllMatches {
    subscriptions: Vec<SubscriptionMatches>,
    /// If there are more queues, pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// Search all queues
///
/// Looks up the id, and scans the newest messages and the parked ones, in about 20 subscriptions per request.
#[cfg_attr(test, utoipa::path(get, path = "/v1/search", tag = "messages", params(FindQuery),
    responses((status = OK, description = "By queue name.", body = AllMatches))))]
async fn find_messages(
    caller: Caller,
    Query(FindQuery { text, after }): Query<FindQuery>,
) -> Result<Response> {
    if text.is_empty() {
        return Err(Problem::field("text", "must not be empty"));
    }
    let (found, next) = caller.service().find(&caller.context, &text, &after.unwrap_or_default()).await?;
    let shown = |Matches { queue, subscription, status, messages, is_complete }| {
        let source = (&*queue, &*subscription);
        let one = |(peeked, message): (Peeked, _)| Match {
            message: Message::new(peeked.position, peeked.published_at_ms, message),
            progress: progress(source, peeked),
        };
        let messages = messages.into_values().map(one).collect();
        let status = status.map(|found| status::shown(source, found));
        SubscriptionMatches { queue, subscription, status, messages, complete: is_complete }
    };
    caller.large(&AllMatches { subscriptions: found.into_iter().map(shown).collect(), next })
}
