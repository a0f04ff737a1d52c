//! Describes requests for a partitioned queue as [`Question`]s, which the service sends to each
//! partition.
//!
//! A request without `?partition=` arrives at the leader of partition 0, where the service rejects
//! it with `PARTITION_REQUIRED`. Only then does the handler build a question, so an unpartitioned
//! queue has no overhead.

pub mod ready;
pub mod runs;
pub mod summaries;

use std::sync::Arc;

use axum::Router;
use axum::http::Method;
use axum::routing::get;
use bytes::Bytes;
use quorate_machine::read::Declared;
use quorate_service::Context;
use quorate_service::error::reason::Reason;
use quorate_service::fanout::{self, Effect, IfUnavailable};
use quorate_terms::partitions::bind;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::extract::Caller;
use crate::forward::{Answer, LeaderRequest};
use crate::problem::{Problem, Result};
use crate::route::Node;

pub type Question<I, T> = fanout::Question<I, T, Problem>;

/// Internal routes that nodes call with a caller's credentials. They are not part of the API.
pub fn routes() -> Router<Node> {
    Router::new()
        .route("/internal/ready/{queue}/{subscription}", get(ready::ready))
        .route("/internal/summaries", get(summaries::partition_summaries))
        .route("/internal/runs/{workflow}/{id}", get(runs::locate))
}

impl Caller {
    /// Builds a per-partition request on the caller's behalf. If this node leads the partition,
    /// `answer` runs locally, with the caller admitted to that partition. Otherwise `forward` gets
    /// a copy of the caller's request to send to the leader.
    pub fn question<I, T, A, F>(
        &self,
        effect: Effect,
        answer: impl Fn(Caller, I) -> A + Send + Sync + 'static,
        forward: impl Fn(LeaderRequest, I) -> F + Send + Sync + 'static,
    ) -> Question<I, T>
    where
        I: Clone + Send + 'static,
        T: Send + 'static,
        A: Future<Output = Result<T>> + Send + 'static,
        F: Future<Output = Answer<T>> + Send + 'static,
    {
        let answer = Arc::new(answer);
        let local = self.clone();
        let answer_here = move |target, input| {
            let answer = Arc::clone(&answer);
            let mut caller = local.clone();
            async move {
                let service = caller.service();
                caller.context = service.admit_for(&caller.credentials, target).await?;
                answer(caller, input).await
            }
        };
        let node = self.node.clone();
        let origin = self.origin.clone();
        let send = move |target, shard, input| {
            forward(
                LeaderRequest::new(node.clone(), origin.clone(), target, shard),
                input,
            )
        };
        let namespace = self.context.namespace();
        Question::new(self.service(), namespace, effect, answer_here, send)
    }

    /// Builds a [`Question`] that repeats the caller's request in other partitions. For a partition
    /// that this node leads, `answer` runs locally. For any other, the caller's HTTP request is
    /// sent to the leader, with `body` as its body.
    pub fn forwarding_question<T, A>(
        &self,
        body: Bytes,
        answer: impl Fn(Caller) -> A + Send + Sync + 'static,
    ) -> Question<(), T>
    where
        T: DeserializeOwned + Send + 'static,
        A: Future<Output = Result<T>> + Send + 'static,
    {
        let effect = match self.origin.method {
            Method::GET => Effect::Read,
            _ => Effect::Change,
        };
        self.question(
            effect,
            move |caller, ()| answer(caller),
            move |request, ()| request.body(body.clone()).parsed(),
        )
    }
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
    pub fn if_unavailable(self) -> IfUnavailable {
        match self.partial {
            Some(true) => IfUnavailable::Skip,
            _ => IfUnavailable::Fail,
        }
    }
}

/// A queue's options, which are the same in all of its partitions.
pub async fn declared_queue(caller: &Caller, context: &Context, queue: &str) -> Result<Declared> {
    let service = caller.service();
    if let Outcome::Done((found, _)) = Outcome::of(service.declared_queue(context, queue).await)? {
        return Ok(found);
    }
    let first = service
        .admit_another(context, bind(context.namespace(), 0))
        .await?;
    Ok(service.declared_queue(&first, queue).await?.0)
}

pub fn cross_partition_error(message: impl Into<String>) -> Problem {
    Problem::new(Reason::CrossPartition, message)
}
