//! Answers a request about a workflow run in the partition that has the run.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use quorate_service::fanout::Effect;

use crate::extract::{Caller, Path};
use crate::forward::{LeaderRequest, escape};
use crate::problem::Result;

/// Identifies a workflow run in a request.
#[derive(Clone)]
pub struct RunName {
    pub workflow: String,
    pub id: String,
    /// The run's key; empty if the request gives none.
    pub key: Bytes,
}

/// Succeeds if the request's partition has the run.
pub async fn locate(
    caller: Caller,
    Path((workflow, id)): Path<(String, String)>,
) -> Result<StatusCode> {
    caller
        .service()
        .locate_run(&caller.context, &workflow, &id, false)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// How many partitions must be searched for a workflow run. 0 means that the request names a
/// partition, or that the workflow is not partitioned.
pub async fn partitions(caller: &Caller, workflow: &str) -> Result<u32> {
    let service = caller.service();
    // With an empty run id, this checks only that the workflow exists and that the caller may
    // access it. It also makes sure that the local state is current.
    service
        .locate_run(&caller.context, workflow, "", false)
        .await?;
    Ok(match caller.partition() {
        Some(_) => 0,
        None => service.partitions_hint(&caller.context, workflow),
    })
}

/// Finds the partition that has the run. `None` if the request names a partition, or the workflow
/// is not partitioned.
pub async fn find_partition(caller: &Caller, run: &RunName) -> Result<Option<u32>> {
    let count @ 1.. = partitions(caller, &run.workflow).await? else {
        return Ok(None);
    };
    let names = (run.workflow.clone(), run.id.clone());
    let answer = move |caller, ()| {
        let located = locate(caller, Path(names.clone()));
        async { located.await.map(drop) }
    };
    let path = format!(
        "/internal/runs/{}/{}",
        escape(&run.workflow),
        escape(&run.id)
    );
    let forward =
        move |request: LeaderRequest, ()| request.route(Method::GET, path.clone()).parsed();
    let question = caller.question(Effect::Read, answer, forward);
    question
        .partition_of_run(count, &run.id, &run.key)
        .await
        .map(Some)
}

/// What is needed to repeat a request in another partition.
#[derive(Clone, Default)]
pub struct Repeat {
    pub body: Bytes,
    /// A query parameter to add.
    pub parameter: Option<(&'static str, String)>,
    pub wait: Duration,
}

/// Answers the caller's request in the given partition, or on this node if none is given.
pub async fn respond_in_partition<A>(
    caller: Caller,
    partition: Option<u32>,
    repeat: Repeat,
    answer: impl Fn(Caller) -> A + Send + Sync + 'static,
) -> Result<Response>
where
    A: Future<Output = Result<Response>> + Send + 'static,
{
    let Some(partition) = partition else {
        return answer(caller).await;
    };
    let effect = match caller.origin.method {
        Method::GET => Effect::Read,
        _ => Effect::Change,
    };
    let wait = repeat.wait;
    let forward = move |mut request: LeaderRequest, ()| {
        if let Some((name, value)) = &repeat.parameter {
            request = request.with_query(name, value);
        }
        request.body(repeat.body.clone()).send()
    };
    let question = caller.question(effect, move |caller, ()| answer(caller), forward);
    Box::pin(question.ask_waiting(partition, wait)).await
}
