//! Creates workflows, and starts, lists, shows, signals, cancels and resumes their runs.

use std::time::Duration;

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use quorate_machine::command::{Address, AddressKind};
use quorate_machine::message::Message;
use quorate_service::error::reason::Reason;
use quorate_service::fanout::Effect;
use quorate_service::messages::transactions::Transaction;
use quorate_service::messages::workflows::RunQuery;
use quorate_terms::partitions::of_message;
use quorate_terms::workflows::{PAGE_MAX, Page, VALUE_BYTES_MAX};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(test)]
use super::queues::Queue;
use super::queues::put_queue;
#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::{Caller, JsonBody, Path, Query, RawBody, parse_json, raw_message};
use crate::forward::LeaderRequest;
use crate::json::message::{encode, json_body};
use crate::json::runs::{Listed, Run, RunState, RunTimeline, Runs};
use crate::json::settings::QueueSettings;
use crate::partitions::Partial;
use crate::partitions::runs::{Repeat, RunName, find_partition, partitions, respond_in_partition};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![
    put_workflow,
    list_runs,
    start_run,
    show_run,
    signal_run,
    cancel_run,
    resume_run
];

const LIST_DEFAULT: u32 = 100;

type ValueBody = RawBody<VALUE_BYTES_MAX>;

/// Create a workflow
///
/// A workflow is a queue with the setting `workflow`, so the queue's routes show, change and delete
/// it. `forward.dropped` names a queue for the signals that its runs never consume.
#[cfg_attr(test, utoipa::path(put, path = "/v1/workflows/{workflow}", tag = "workflows",
    request_body = Option<QueueSettings>,
    responses(
        (status = CREATED, description = "The workflow is new.", body = Queue),
        (status = OK, description = "The workflow existed.", body = Queue))))]
async fn put_workflow(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(settings): JsonBody<QueueSettings>,
) -> Result<(StatusCode, Response)> {
    put_queue(
        caller,
        Path(name),
        HeaderMap::new(),
        JsonBody(settings.of_workflow()?),
    )
    .await
}

#[derive(Clone, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct ListQuery {
    /// Default: all states.
    state: Option<RunState>,
    /// The `next` of the previous page.
    after: Option<String>,
    /// Default: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    limit: Option<u32>,
}

/// List a workflow's runs
#[cfg_attr(test, utoipa::path(get, path = "/v1/workflows/{workflow}/runs", tag = "workflows", params(ListQuery, Partial),
    responses((status = OK, description = "A page of runs.", body = Runs))))]
async fn list_runs(
    caller: Caller,
    Path(workflow): Path<String>,
    Query(query): Query<ListQuery>,
    Query(partial): Query<Partial>,
) -> Result<Response> {
    let limit = query.limit.unwrap_or(LIST_DEFAULT);
    if limit == 0 {
        return Err(Problem::field("limit", "must be at least 1"));
    }
    let count = partitions(&caller, &workflow).await?;
    let answer = move |caller, ()| list_locally(caller, workflow.clone(), query.clone(), limit);
    let (listed, unavailable) = if count == 0 {
        (answer(caller.clone(), ()).await?, Vec::new())
    } else {
        let forward =
            async |request: LeaderRequest, ()| Ok(request.parsed::<Runs>().await?.into_listed()?);
        let question = caller.question(Effect::Read, answer, forward);
        question
            .list_runs(count, limit as usize, partial.if_unavailable())
            .await?
    };
    caller.json_response(&Runs::of(listed, unavailable))
}

async fn list_locally(
    caller: Caller,
    workflow: String,
    query: ListQuery,
    limit: u32,
) -> Result<Listed> {
    let state = query.state.map(RunState::stored);
    let after = query.after.unwrap_or_default();
    let (page, counts) = caller
        .service()
        .list_runs(&caller.context, &workflow, state, &after, limit)
        .await?;
    let runs = page
        .runs
        .into_iter()
        .map(|(cursor, run)| (cursor, Run::of(run, caller.partition(), Some(cursor))));
    Ok((
        Page {
            runs: runs.collect(),
            next: page.next,
        },
        counts.by_state,
    ))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct KeyQuery {
    /// The run's key. Runs with the same key execute in order. For an existing run it is optional,
    /// and saves a search of the partitions.
    key: Option<String>,
}

impl KeyQuery {
    fn into_run_name(self, workflow: String, id: String) -> RunName {
        let key = self.key.unwrap_or_default().into();
        RunName { workflow, id, key }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RunReceipt {
    /// The run's id.
    id: String,
    /// The request repeats an earlier one, and has changed nothing.
    duplicate: bool,
}

/// Parses a request body as a JSON value. An empty body means `null`.
fn parse_value(body: &ValueBody) -> Result<Bytes> {
    let json: Box<RawValue> = parse_json(if body.bytes.trim_ascii().is_empty() {
        b"null"
    } else {
        &body.bytes
    })?;
    json_body("body", &json)
}

/// Start a run
///
/// The body is its input: at most 1 MiB of JSON. Repeating the request with the same id and key is
/// safe. A missing workflow is created.
#[cfg_attr(test, utoipa::path(put, path = "/v1/workflows/{workflow}/runs/{id}", tag = "workflows", params(KeyQuery),
    request_body(content = Option<serde_json::Value>, content_type = "application/json"),
    responses(
        (status = CREATED, description = "The run is new.", body = RunReceipt),
        (status = OK, description = "The workflow already has a run with this id.", body = RunReceipt))))]
async fn start_run(
    caller: Caller,
    Path((workflow, id)): Path<(String, String)>,
    Query(query): Query<KeyQuery>,
    body: ValueBody,
) -> Result<Response> {
    let run = query.into_run_name(workflow, id);
    let mut message = Message {
        id: run.id.clone(),
        key: run.key.clone(),
        body: parse_value(&body)?,
        content_type: "application/json".into(),
        ..Message::default()
    };
    raw_message::add_trace_context(&body.headers, &mut message);
    let count = match partitions(&caller, &run.workflow).await {
        Err(missing) if missing.is(Reason::UnknownQueue) => {
            let created = put_workflow(
                caller.clone(),
                Path(run.workflow.clone()),
                JsonBody(QueueSettings::default()),
            );
            match Box::pin(created).await {
                Err(refusal) if refusal.is(Reason::PermissionDenied) => return Err(missing),
                // Another client may have created it with other settings.
                Err(refusal) if !refusal.is(Reason::QueueExists) => return Err(refusal),
                _ => partitions(&caller, &run.workflow).await?,
            }
        }
        count => count?,
    };
    // Send the start to the run's own partition, since only that partition can detect a duplicate
    // run.
    let partition = (count > 0)
        .then(|| of_message(&run.key, &run.id, count))
        .flatten();
    let repeat = Repeat {
        body: body.bytes.clone(),
        ..Repeat::default()
    };
    respond_in_partition(caller, partition, repeat, move |caller| {
        publish_to_run(caller, run.clone(), message.clone(), None)
    })
    .await
}

/// Publishes the message that starts a workflow run. With an `address`, the message signals,
/// cancels or resumes the run instead.
async fn publish_to_run(
    caller: Caller,
    run: RunName,
    mut message: Message,
    address: Option<Address>,
) -> Result<Response> {
    let is_start = address.is_none();
    if !is_start {
        message.partition = Some(caller.partition().unwrap_or(0));
    }
    let transaction = Transaction {
        bytes: message.body.len(),
        publish: vec![(run.workflow, vec![encode(&message)])],
        addresses: Vec::from_iter(address),
        ..Transaction::default()
    };
    let done = caller
        .service()
        .transact(&caller.context, transaction)
        .await?;
    let duplicate = done
        .published
        .iter()
        .flat_map(|placed| &placed.positions)
        .any(|it| it.duplicate);
    let status = if is_start && !duplicate {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((
        status,
        Json(RunReceipt {
            id: run.id,
            duplicate,
        }),
    )
        .into_response())
}

async fn send_to_run(
    caller: Caller,
    run: RunName,
    kind: AddressKind,
    address: Address,
    repeat: Repeat,
) -> Result<Response> {
    let partition = find_partition(&caller, &run).await?;
    let address = Address {
        kind: kind.into(),
        run: run.id.clone(),
        ..address
    };
    let message = Message {
        body: repeat.body.clone(),
        content_type: "application/json".into(),
        ..Message::default()
    };
    let answer =
        move |caller| publish_to_run(caller, run.clone(), message.clone(), Some(address.clone()));
    respond_in_partition(caller, partition, repeat, answer).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct ShowQuery {
    /// The run's key, which saves a search of the partitions.
    key: Option<String>,
    /// Waits up to this long until the run has ended or is parked.
    #[cfg_attr(test, param(maximum = 60000))]
    wait_ms: Option<u64>,
    /// The number of the timeline's first entry. Default: 0.
    from: Option<u64>,
    /// The most entries of the timeline. Default: 1000.
    #[cfg_attr(test, param(maximum = 1000))]
    limit: Option<u32>,
}

/// Show a run with its timeline, or wait for its end
#[cfg_attr(test, utoipa::path(get, path = "/v1/workflows/{workflow}/runs/{id}", tag = "workflows", params(ShowQuery),
    responses((status = OK, description = "The run, also if the wait timed out.", body = RunTimeline))))]
async fn show_run(
    caller: Caller,
    Path((workflow, id)): Path<(String, String)>,
    Query(given): Query<ShowQuery>,
) -> Result<Response> {
    let run = KeyQuery { key: given.key }.into_run_name(workflow, id);
    let partition = find_partition(&caller, &run).await?;
    let query = RunQuery {
        workflow: run.workflow,
        id: run.id,
        from: given.from.unwrap_or(0),
        limit: given.limit.unwrap_or(PAGE_MAX),
        wait_ms: given.wait_ms.unwrap_or(0),
        until_entry: false,
        position: 0,
    };
    let wait = Duration::from_millis(query.wait_ms.min(60_000));
    let answer = move |caller: Caller| {
        let query = query.clone();
        async move {
            let _counted = caller.count_connection_if(query.wait_ms > 0)?;
            let found = caller.service().show_run(&caller.context, &query).await?;
            caller.json_response(&RunTimeline::of(found, caller.partition()))
        }
    };
    respond_in_partition(
        caller,
        partition,
        Repeat {
            wait,
            ..Repeat::default()
        },
        answer,
    )
    .await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct SignalQuery {
    /// The run's key, which saves a search of the partitions.
    key: Option<String>,
    /// The run ignores any further signal with this id. Default: the `Idempotency-Key` header.
    signal_id: Option<String>,
}

/// Signal an event to a run
///
/// The body is its value: at most 1 MiB of JSON. The run keeps the signal until it waits for that
/// event. An unknown run answers 404, and a finished one 409.
#[cfg_attr(test, utoipa::path(post, path = "/v1/workflows/{workflow}/runs/{id}/events/{event}", tag = "workflows", params(SignalQuery, IdempotencyKey),
    request_body(content = Option<serde_json::Value>, content_type = "application/json"),
    responses((status = OK, description = "The signal is in the run's journal.", body = RunReceipt))))]
async fn signal_run(
    caller: Caller,
    Path((workflow, id, event)): Path<(String, String, String)>,
    Query(SignalQuery { key, signal_id }): Query<SignalQuery>,
    body: ValueBody,
) -> Result<Response> {
    let header = body
        .headers
        .get("idempotency-key")
        .map(|value| String::from_utf8_lossy(value.as_bytes()).into());
    let signal_id = signal_id.or(header);
    let address = Address {
        name: event,
        id: signal_id.clone().unwrap_or_default(),
        ..Address::default()
    };
    let repeat = Repeat {
        body: parse_value(&body)?,
        parameter: signal_id.map(|id| ("signal_id", id)),
        ..Repeat::default()
    };
    send_to_run(
        caller,
        KeyQuery { key }.into_run_name(workflow, id),
        AddressKind::Signal,
        address,
        repeat,
    )
    .await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct CancelQuery {
    /// The run's key, which saves a search of the partitions.
    key: Option<String>,
    /// Ends the run at once, without undoing its steps.
    force: Option<bool>,
}

/// A request body that accepts no fields. Options are query parameters, so an option sent in the
/// body must be rejected instead of ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoBody {}

/// Cancel a run
///
/// Its waits end, its running steps finish, and its successful steps are undone.
#[cfg_attr(test, utoipa::path(post, path = "/v1/workflows/{workflow}/runs/{id}/cancel", tag = "workflows", params(CancelQuery),
    responses((status = OK, description = "The run is asked to cancel.", body = RunReceipt))))]
async fn cancel_run(
    caller: Caller,
    Path((workflow, id)): Path<(String, String)>,
    Query(CancelQuery { key, force }): Query<CancelQuery>,
    _: JsonBody<NoBody>,
) -> Result<Response> {
    let kind = if force == Some(true) {
        AddressKind::ForceCancel
    } else {
        AddressKind::Cancel
    };
    send_to_run(
        caller,
        KeyQuery { key }.into_run_name(workflow, id),
        kind,
        Address::default(),
        Repeat::default(),
    )
    .await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct ResumeQuery {
    /// The run's key, which saves a search of the partitions.
    key: Option<String>,
    /// Allows recorded steps to replay with different arguments.
    ignore_arguments: Option<bool>,
    /// Publishes the messages of its open steps again, after a restore has lost them.
    republish: Option<bool>,
}

/// Resume a run
///
/// A parked run continues, with new attempts for its steps. A waiting one retries its steps at
/// once.
#[cfg_attr(test, utoipa::path(post, path = "/v1/workflows/{workflow}/runs/{id}/resume", tag = "workflows", params(ResumeQuery),
    responses((status = OK, description = "The run is ready for a worker.", body = RunReceipt))))]
async fn resume_run(
    caller: Caller,
    Path((workflow, id)): Path<(String, String)>,
    Query(query): Query<ResumeQuery>,
    _: JsonBody<NoBody>,
) -> Result<Response> {
    let address = Address {
        ignores_arguments: query.ignore_arguments == Some(true),
        republishes: query.republish == Some(true),
        ..Address::default()
    };
    let run = KeyQuery { key: query.key }.into_run_name(workflow, id);
    send_to_run(caller, run, AddressKind::Resume, address, Repeat::default()).await
}
