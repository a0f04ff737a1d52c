//! Calls with one answer: where they go, of which namespace they are, and how long they may take.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Response, Status};

use crate::connect::Channel;
use crate::error::Error;
use crate::router::{Failed, Router};

/// See the module. Each call is given its request and the generated method that sends it.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) router: Arc<Router>,
    pub(crate) namespace: Arc<str>,
    pub(crate) timeout: Duration,
}

impl Caller {
    /// The namespace, as requests have it.
    pub(crate) fn namespace(&self) -> String {
        self.namespace.to_string()
    }

    /// When a call that begins now is over at the latest.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// Has the leader change something. If an attempt may have done so and has no answer, the outcome is
    /// unknown.
    pub(crate) async fn change<Q: Clone, R, F>(
        &self,
        request: Q,
        method: impl Fn(Channel, Q) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.at_leader(self.deadline(), request, method).await.map_err(Failed::of_change)
    }

    /// Asks the leader something.
    pub(crate) async fn read<Q: Clone, R, F>(
        &self,
        request: Q,
        method: impl Fn(Channel, Q) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.read_by(self.deadline(), request, method).await
    }

    /// Asks the leader something that has to be answered by a time of its own.
    pub(crate) async fn read_by<Q: Clone, R, F>(
        &self,
        deadline: Instant,
        request: Q,
        method: impl Fn(Channel, Q) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.at_leader(deadline, request, method).await.map_err(|failed| failed.error)
    }

    /// Asks what any node may answer.
    pub(crate) async fn read_anywhere<Q: Clone, R, F>(
        &self,
        request: Q,
        method: impl Fn(Channel, Q) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let attempt = |channel| {
            let answer = method(channel, request.clone());
            async move { Ok(answer.await?.into_inner()) }
        };
        Box::pin(self.router.call_any(None, self.deadline(), attempt)).await
    }

    async fn at_leader<Q: Clone, R, F>(
        &self,
        deadline: Instant,
        request: Q,
        method: impl Fn(Channel, Q) -> F,
    ) -> Result<R, Failed>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let attempt = |channel| {
            let answer = method(channel, request.clone());
            async move { Ok(answer.await?.into_inner()) }
        };
        // A call is long; on the heap it does not make every future that awaits one as long.
        Ok(Box::pin(self.router.call(deadline, attempt)).await?.value)
    }
}
