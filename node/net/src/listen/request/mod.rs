//! Memory limits and timeouts for partially received requests.
//!
//! The server buffers each gRPC message until it is complete. An incomplete message reserves memory
//! from a node-wide budget, for the full length that its header declares. If that much is not free,
//! the message is collected as an [`Upload`] instead, which can spill to disk. The message thus
//! never waits for memory that a stalled sender holds.
//!
//! A started message must complete by a deadline, and a call's first message also has a deadline to
//! start. Small messages have separate budgets, so large publishes do not affect acks and reads.
//!
//! An HTTP request is always received as an upload, and charged to its namespace. The namespace of
//! an incomplete gRPC message is unknown, so gRPC messages get one share of memory for each
//! combination of credentials and size class. A large gRPC message becomes an upload only if its
//! caller is authenticated.

mod body;

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use quorate_budget::upload::{Size, Upload, UploadError, Uploads};
use quorate_budget::{Budget, Permit};
use quorate_service::access::credentials::Credentials;
use quorate_service::budgets::send_budget::SendBudget;
use quorate_service::error::describe::Description;
use quorate_simpoint::{Bug, planted};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use super::answer::TrackedBody;
use super::guard::Connection;
use super::slots::Slot;
use body::{BudgetedBody, Sender};

/// A started message must complete within this time, plus one second for every
/// [`BYTES_PER_SECOND_MIN`] bytes.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest accepted upload rate; see [`MESSAGE_TIMEOUT`].
pub const BYTES_PER_SECOND_MIN: usize = 256 * 1024;
/// How long an upload may wait for memory or spool space.
pub const BUDGET_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages up to this length use the budget for small messages.
pub const SHORT_BYTES_MAX: usize = 64 * 1024;
/// The budget for partially received small messages, in bytes.
const SHORT_BUDGET_BYTES: usize = 32 * 1024 * 1024;
/// The minimum charge to the budget for one message, in bytes.
const CHARGED_BYTES_MIN: usize = 1024;

/// A node's budgets for partially received requests. Clones share them.
#[derive(Clone)]
pub struct HalfRead(Arc<Budgets>);

/// A callback that observes each response's headers.
type ResponseObserver = dyn Fn(&Response<Body>) + Send + Sync;

/// Authenticates credentials, and returns the user's name.
pub type Identify =
    dyn Fn(Credentials) -> BoxFuture<'static, Result<String, Description>> + Send + Sync;

/// A budget for small messages, and one for the others.
struct BySize {
    short: Budget,
    long: Budget,
}

impl BySize {
    fn new(long_bytes: usize) -> Self {
        Self {
            short: Budget::new(SHORT_BUDGET_BYTES),
            long: Budget::new(long_bytes),
        }
    }

    fn of(&self, bytes: usize) -> &Budget {
        match bytes <= SHORT_BYTES_MAX && !planted(Bug::RequestBudgetShared) {
            true => &self.short,
            false => &self.long,
        }
    }
}

struct Budgets {
    /// The budgets for incomplete gRPC messages that the server is buffering.
    reserved: BySize,
    uploads: Uploads,
    identify: Box<Identify>,
    /// The budgets for uploads that have arrived completely.
    complete: BySize,
    message_bytes_max: usize,
    send_budget: SendBudget,
    on_response: Arc<ResponseObserver>,
    /// Encodes the error of a request that timed out.
    to_status: fn(Description) -> Status,
}

impl HalfRead {
    /// Creates the budgets. Large partially received messages hold at most `bytes_max` in total. A
    /// message larger than `message_bytes_max` reserves nothing, because the gRPC service will
    /// reject it. `send_budget` tracks how clients read responses, and `on_response` observes each
    /// response's headers.
    pub fn new(
        bytes_max: usize,
        message_bytes_max: usize,
        uploads: Uploads,
        identify: Box<Identify>,
        send_budget: SendBudget,
        to_status: fn(Description) -> Status,
        on_response: impl Fn(&Response<Body>) + Send + Sync + 'static,
    ) -> Self {
        // The budget must fit the largest message, or that message would wait forever.
        let long_bytes = bytes_max.max(message_bytes_max);
        let on_response = Arc::new(on_response);
        Self(Arc::new(Budgets {
            reserved: BySize::new(long_bytes),
            uploads,
            identify,
            complete: BySize::new(long_bytes),
            message_bytes_max,
            send_budget,
            on_response,
            to_status,
        }))
    }

    /// Begins to receive a request.
    pub fn begin_upload(&self, owner: &str, size: Size) -> Upload {
        self.0.uploads.share(owner).begin(size)
    }

    /// Returns a complete request, with the permit for its memory.
    ///
    /// # Errors
    /// The memory is not free within [`BUDGET_TIMEOUT`], or the disk fails.
    pub async fn finish_upload(
        &self,
        owner: &str,
        upload: Upload,
    ) -> Result<(Bytes, Permit), UploadError> {
        let bytes = upload.received().max(CHARGED_BYTES_MIN);
        let share = self.0.complete.of(bytes).share(owner);
        let permit = timeout(BUDGET_TIMEOUT, share.acquire(bytes)).await;
        let permit = permit.map_err(|_| UploadError::Full)?;
        Ok((upload.finish().await?.into(), permit))
    }
}

/// Adds bytes to an upload.
///
/// # Errors
/// There is no space within [`BUDGET_TIMEOUT`], or the disk fails.
pub async fn append_in_time(upload: &mut Upload, data: &[u8]) -> Result<(), UploadError> {
    let appended = timeout(BUDGET_TIMEOUT, upload.append(data)).await;
    appended.map_err(|_| UploadError::Full)?
}

impl<S> tower::Layer<S> for HalfRead {
    type Service = Bounded<S>;

    fn layer(&self, inner: S) -> Bounded<S> {
        Bounded {
            inner,
            budgets: self.clone(),
        }
    }
}

/// A service that applies the request limits, and marks a connection as busy until its response
/// ends.
#[derive(Clone)]
pub struct Bounded<S> {
    inner: S,
    budgets: HalfRead,
}

impl<S> tower::Service<Request<Body>> for Bounded<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let connection = request.extensions().get::<Connection>();
        let slot = connection.map(|it| Arc::clone(&it.slot));
        let call = slot.as_ref().map(Slot::begin_call);
        let budgets = self.budgets.clone();
        let sender = Sender {
            authorization: request.headers().get(http::header::AUTHORIZATION).cloned(),
            certified_user: connection.and_then(|it| it.user.clone()),
        };
        let budgeted_body =
            |body| Body::new(BudgetedBody::new(body, budgets.clone(), slot, sender));
        let answer = self.inner.call(request.map(budgeted_body));
        Box::pin(async move {
            let answer = answer.await?;
            (budgets.0.on_response)(&answer);
            Ok(TrackedBody::wrap(answer, call, &budgets.0.send_budget))
        })
    }
}
