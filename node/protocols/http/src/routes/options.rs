//! Sets a subscription's rate and concurrency limits, and how long it keeps statuses.

use axum::Json;
use quorate_machine::command::{SetSubOptions, SubOptions};
use serde::{Deserialize, Serialize};

use super::subscriptions::Source;
use crate::extract::{Caller, JsonBody, Path};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![put_options];

/// A subscription's limits and status retention. Zero or empty means none.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SubscriptionOptions {
    /// How long the status of a finished message with an id is kept.
    keep_status_ms: u64,
    /// The most deliveries per `rate_period_ms`, across all consumers.
    rate: u32,
    /// Requires `rate`. Default: 1 second.
    rate_period_ms: u64,
    /// The most deliveries at once after an idle time. Requires `rate`. Default: 100 ms worth, at
    /// least 1.
    burst: u32,
    /// The most messages that are leased at the same time.
    max_concurrency: u32,
    /// Applies the limits to each value of this header instead of the whole subscription.
    limit_per: String,
}

impl From<SubOptions> for SubscriptionOptions {
    fn from(stored: SubOptions) -> Self {
        let SubOptions {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            max_concurrency,
            limit_per,
        } = stored;
        Self {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            max_concurrency,
            limit_per,
        }
    }
}

/// Set a subscription's limits and status retention
///
/// Replaces all options; those that are left out are removed. The subscription shows them as
/// `options`.
#[cfg_attr(test, utoipa::path(put, path = "/v1/queues/{queue}/subscriptions/{subscription}/options", tag = "subscriptions",
    request_body = SubscriptionOptions,
    responses((status = OK, description = "The options, with their defaults.", body = SubscriptionOptions))))]
async fn put_options(
    caller: Caller,
    Path((queue, name)): Source,
    JsonBody(given): JsonBody<SubscriptionOptions>,
) -> Result<Json<SubscriptionOptions>> {
    let SubscriptionOptions {
        keep_status_ms,
        rate,
        rate_period_ms,
        burst,
        max_concurrency,
        limit_per,
    } = given;
    let options = SubOptions {
        keep_status_ms,
        rate,
        rate_period_ms,
        burst,
        max_concurrency,
        limit_per,
    };
    let command = SetSubOptions {
        queue,
        name,
        options: options.clone(),
        ..SetSubOptions::default()
    };
    caller
        .service()
        .set_sub_options(&caller.context, command)
        .await?;
    Ok(Json(options.resolved().into()))
}
