//! Makes a partitioned queue look like one queue.
//!
//! A request without `?partition=` arrives at the leader of partition 0, where the service rejects
//! it with `PARTITION_REQUIRED`. Its handler then sends a [`Subrequest`] to each partition and
//! merges the responses. An unpartitioned queue therefore has no overhead.

mod ask;
pub mod poll;
pub mod summaries;

use axum::Router;
use axum::routing::get;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_machine::read::Declared;
use quorate_service::Context;
use quorate_service::error::reason::Reason;
use quorate_terms::merge;
use quorate_terms::partitions::bind;
use serde::Deserialize;

use crate::extract::Caller;
use crate::problem::{Problem, Result};
use crate::route::Node;
pub use ask::{OriginalRequest, Subrequest, escape};

/// Internal routes that nodes call with a caller's credentials. They are not part of the API.
pub fn routes() -> Router<Node> {
    Router::new()
        .route("/internal/ready/{queue}/{subscription}", get(poll::ready))
        .route("/internal/summaries", get(summaries::partition_summaries))
}

/// The result of an operation on a queue that may be partitioned.
pub enum Outcome<T> {
    Done(T),
    /// Nothing was done, because the request names no partition. Holds the queue's partition count.
    Partitioned(u32),
}

impl<T> Outcome<T> {
    pub fn of(result: Result<T, impl Into<Problem>>) -> Result<Self> {
        let partitioned =
            |problem: Problem| problem.partitions().map(Self::Partitioned).ok_or(problem);
        result
            .map(Self::Done)
            .or_else(|error| partitioned(error.into()))
    }
}

/// For requests that report statistics.
#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub struct Partial {
    /// Leaves partitions that do not answer out of the sums and lists them in
    /// `unavailable_partitions`, instead of failing.
    partial: Option<bool>,
}

impl Partial {
    pub const YES: Self = Self {
        partial: Some(true),
    };
    pub const NO: Self = Self { partial: None };

    /// Maps a temporary error to `None`, if the caller accepts partial results.
    pub fn accept<T>(self, answer: Result<T>) -> Result<Option<T>> {
        match answer {
            Err(problem) if problem.is_temporary() && self.partial == Some(true) => Ok(None),
            answer => answer.map(Some),
        }
    }
}

/// Collects the results of a change in every partition. A failure in one does not stop the others.
pub async fn collect_changes<T>(answers: BoxStream<'_, (u32, Result<T>)>) -> Result<Vec<T>> {
    merge::changed_all(answers.map(|(_, answer)| answer).collect().await)
}

/// A queue's options, which are the same in all of its partitions.
pub async fn declared(caller: &Caller, context: &Context, queue: &str) -> Result<Declared> {
    let service = caller.service();
    if let Outcome::Done((found, _)) = Outcome::of(service.declared_queue(context, queue).await)? {
        return Ok(found);
    }
    let first = service
        .admit_another(context, bind(context.namespace(), 0))
        .await?;
    Ok(service.declared_queue(&first, queue).await?.0)
}

pub fn cross_partition(message: impl Into<String>) -> Problem {
    Problem::new(Reason::CrossPartition, message)
}
