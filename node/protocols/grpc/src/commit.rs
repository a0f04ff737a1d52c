//! The commit stream: many transactions per request, each handled like a call of its own.

use std::time::Duration;

use futures::future::join_all;
use futures::{Stream, StreamExt as _, stream};
use quorate_proto::v1;
use quorate_proto::v1::commit_result::Result as Outcome;
use quorate_service::Context;
use quorate_service::error::reason::Reason;
use quorate_terms::limits::{COMMIT_REQUESTS_MAX, COMMIT_TRANSACTIONS_MAX};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::Api;
use super::credentials::Caller;
use super::request_stream::Requests;
use super::status::Failure;

/// A stream without a request for this long is ended.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Answers a commit stream's requests in order. Stops when the client ends the stream, its
/// credentials are rejected, or the node stops.
pub(super) fn commit_responses(
    api: Api,
    caller: Caller,
    requests: Requests<v1::CommitRequest>,
) -> impl Stream<Item = Result<v1::CommitResponse, Status>> + Send {
    let ended = api.0.until_stopping();
    let requests = stream::unfold(
        (requests, ended.clone()),
        |(mut requests, ended)| async move {
            let next = ended
                .run_until_cancelled(tokio::time::timeout(IDLE_TIMEOUT, requests.next()))
                .await?
                .ok()?;
            let next =
                next?.map_err(|status| Failure::unreadable(&status).map_or(status, Status::from));
            Some((next, (requests, ended)))
        },
    );
    let answer = move |request: Result<v1::CommitRequest, Status>| {
        let api = api.clone();
        let caller = caller.clone();
        let ended = ended.clone();
        // Commit in a spawned task, so that a client that stops reading responses does not block
        // the admission queue.
        let task = tokio::spawn(async move { api.commit_all(&caller, request?, &ended).await });
        let task = AbortOnDropHandle::new(task);
        async move { task.await.map_err(Failure::internal)? }
    };
    requests.map(answer).buffered(COMMIT_REQUESTS_MAX)
}

impl Api {
    async fn commit_all(
        &self,
        caller: &Caller,
        request: v1::CommitRequest,
        ended: &CancellationToken,
    ) -> Result<v1::CommitResponse, Status> {
        let transactions = request.transactions;
        let Some(first) = transactions
            .first()
            .filter(|_| transactions.len() <= COMMIT_TRANSACTIONS_MAX)
        else {
            let count = transactions.len();
            let problem =
                format!("transactions: must be 1 to {COMMIT_TRANSACTIONS_MAX}, not {count}");
            return Err(Failure::invalid(problem).into());
        };
        let admitted = self.admit(caller, first.namespace.clone()).await;
        if admitted
            .as_ref()
            .is_err_and(|failure| failure.told.reason == Reason::Unauthenticated)
        {
            ended.cancel();
        }
        let each = transactions
            .into_iter()
            .enumerate()
            .map(async |(nth, request)| {
                let outcome = match self.commit_one(&admitted, nth == 0, request).await {
                    Ok(response) => Outcome::Committed(response),
                    Err(failure) => {
                        self.0.meters().refused_call(failure.told.reason.name());
                        Outcome::Refused(failure.into_refusal())
                    }
                };
                v1::CommitResult {
                    result: Some(outcome),
                }
            });
        Ok(v1::CommitResponse {
            results: join_all(each).await,
        })
    }

    /// Commits one transaction of a request. Admitting the request covered only its first
    /// transaction, so each later one is admitted here and counts against the rate limit.
    async fn commit_one(
        &self,
        admitted: &Result<Context, Failure>,
        is_first: bool,
        request: v1::TransactRequest,
    ) -> Result<v1::TransactResponse, Failure> {
        let context = admitted.as_ref().map_err(Failure::clone)?;
        let own = match is_first {
            true => None,
            false => Some(
                self.0
                    .admit_another(context, request.namespace.clone())
                    .await?,
            ),
        };
        self.transact_as(own.as_ref().unwrap_or(context), request)
            .await
    }
}
