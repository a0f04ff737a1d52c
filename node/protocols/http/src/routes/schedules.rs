//! Messages that are published on a cron schedule.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use quorate_service::error::reason::Reason;
use quorate_service::schedules;
use serde::{Deserialize, Serialize};

use crate::extract::{After, Caller, JsonBody, Path, Query};
use crate::json::message::{Content, NewMessage, decode, encode};
use crate::json::values::{Time, unless_default};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![
    list_schedules,
    put_schedule,
    delete_schedule,
    pause_schedule,
    resume_schedule
];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewSchedule {
    /// A cron expression: five fields, or six with seconds first.
    #[cfg_attr(test, schema(examples("0 9 * * MON-FRI")))]
    cron: String,
    /// Such as `Europe/Berlin`. Default: UTC.
    #[serde(default)]
    time_zone: String,
    queue: String,
    message: NewMessage,
    /// Leaves out an occurrence that is more than a minute late.
    #[serde(default)]
    skip_missed: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Schedule {
    name: String,
    cron: String,
    /// Empty for UTC.
    time_zone: String,
    queue: String,
    /// Empty if the user may not read it.
    message: Content,
    skip_missed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_at: Option<Time>,
    /// Why the schedule cannot publish, if so.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    paused: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Schedules {
    schedules: Vec<Schedule>,
    /// Whether there are more after the last one.
    more: bool,
}

fn to_schedule(stored: schedules::Schedule) -> Result<Schedule> {
    let schedules::Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        next_ms,
        last_ms,
        problem,
        paused,
    } = stored;
    let next_at = Time::unless_zero(next_ms);
    let last_at = Time::unless_zero(last_ms);
    let message = decode(message)?.into();
    let problem = unless_default(problem);
    Ok(Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        next_at,
        last_at,
        problem,
        paused,
    })
}

/// List schedules
#[cfg_attr(test, utoipa::path(get, path = "/v1/schedules", tag = "schedules", params(After),
    responses((status = OK, description = "Sorted by name.", body = Schedules))))]
async fn list_schedules(caller: Caller, Query(After { after }): Query<After>) -> Result<Response> {
    let (found, more) = caller
        .service()
        .schedules(&caller.context, &after.unwrap_or_default())
        .await?;
    caller.json_response(&Schedules {
        schedules: found.into_iter().map(to_schedule).collect::<Result<_>>()?,
        more,
    })
}

/// Create or replace a schedule
#[cfg_attr(test, utoipa::path(put, path = "/v1/schedules/{schedule}", tag = "schedules", request_body = NewSchedule,
    responses((status = OK, description = "The schedule, with its next time.", body = Schedule))))]
async fn put_schedule(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(NewSchedule {
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
    }): JsonBody<NewSchedule>,
) -> Result<Json<Schedule>> {
    let message = encode(&message.into_stored()?);
    let schedule = schedules::Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        ..Default::default()
    };
    to_schedule(
        caller
            .service()
            .put_schedule(&caller.context, schedule)
            .await?,
    )
    .map(Json)
}

/// Delete a schedule
#[cfg_attr(test, utoipa::path(delete, path = "/v1/schedules/{schedule}", tag = "schedules",
    responses((status = NO_CONTENT, description = "There is no such schedule now."))))]
async fn delete_schedule(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    caller
        .service()
        .delete_schedule(&caller.context, &name)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Pause a schedule
#[cfg_attr(test, utoipa::path(post, path = "/v1/schedules/{schedule}/pause", tag = "schedules",
    responses((status = NO_CONTENT, description = "It publishes nothing until it is resumed."))))]
async fn pause_schedule(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    set_paused(&caller, &name, true).await
}

/// Resume a schedule
#[cfg_attr(test, utoipa::path(post, path = "/v1/schedules/{schedule}/resume", tag = "schedules",
    responses((status = NO_CONTENT, description = "Occurrences during the pause are left out."))))]
async fn resume_schedule(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    set_paused(&caller, &name, false).await
}

async fn set_paused(caller: &Caller, name: &str, paused: bool) -> Result<StatusCode> {
    match caller
        .service()
        .pause_schedule(&caller.context, name, paused)
        .await?
    {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(Problem::new(
            Reason::UnknownKey,
            format!("schedule {name:?} does not exist"),
        )
        .action("list the schedules")),
    }
}
