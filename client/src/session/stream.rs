//! Sends a session's transactions on a stream. Transactions that queue up while the stream is busy
//! are batched into one request.
//!
//! Each transaction behaves like a unary call: the session and the router handle retries and
//! redirects.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::v1;
use quorate_proto::v1::commit_result::Result as Outcome;
use quorate_proto::v1::transactions_client::TransactionsClient;
use quorate_simpoint::buggify;
use quorate_terms::limits::{COMMIT_REQUESTS_MAX, COMMIT_TRANSACTIONS_MAX};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::connect::{Channel, MESSAGE_BYTES_MAX};
use crate::error::Reason;
use crate::inbox::close_and_take;
use crate::router::Link;
use crate::status::{Verdict, classify, status_of};

/// Maximum size of a transaction on the commit stream. A larger one uses a unary call, so that a
/// full batch stays within the server's limits.
const BYTES_MAX: usize = 32 * 1024;
/// A transaction with more parts and messages than this also uses a unary call.
const PARTS_MAX: usize = 16;
/// An idle stream is closed after this long, before the server would close it.
const IDLE: Duration = Duration::from_secs(20);
/// How long to use unary calls after a server turns out not to support commit streams. The stream
/// is then tried again, in case the server was upgraded.
const STREAM_RETRY_INTERVAL: Duration = Duration::from_secs(60);

type Answer = oneshot::Sender<Result<v1::TransactResponse, Status>>;
type Job = (v1::TransactRequest, Answer);

/// The current transport for commits, and the channel that it belongs to.
#[derive(Default)]
pub(super) struct Commits(Mutex<Option<(Link, Transport)>>);

enum Transport {
    Stream(mpsc::UnboundedSender<Job>),
    Unary { until: Instant },
}

pub(super) fn grpc_client(channel: &Channel) -> TransactionsClient<Channel> {
    TransactionsClient::new(channel.clone())
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Sends a transaction as a unary call.
pub(super) async fn send_unary(
    channel: &Channel,
    request: v1::TransactRequest,
) -> Result<v1::TransactResponse, Status> {
    Ok(grpc_client(channel).transact(request).await?.into_inner())
}

fn is_small(request: &v1::TransactRequest) -> bool {
    let v1::TransactRequest {
        require,
        settle,
        publish,
        put,
        cancel,
        take_parked,
        ..
    } = request;
    let published: usize = publish
        .iter()
        .map(|publish| 1 + publish.messages.len())
        .sum();
    let parts =
        require.len() + settle.len() + published + put.len() + cancel.len() + take_parked.len();
    parts <= PARTS_MAX && request.encoded_len() <= BYTES_MAX
}

impl Commits {
    /// Sends one attempt of a transaction, on the commit stream if possible and else as a unary
    /// call.
    pub(super) async fn send(
        &self,
        channel: &Channel,
        link: &Link,
        request: impl Fn() -> v1::TransactRequest,
    ) -> Result<v1::TransactResponse, Status> {
        if let Some(answer) = self.enqueue(channel, link, request()) {
            let status = match answer.await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) => status,
                Err(_) => return Err(Status::unavailable("the commit stream was closed")),
            };
            let next = match classify(&status) {
                _ if status.code() == Code::Unimplemented => Some(Transport::Unary {
                    until: Instant::now() + STREAM_RETRY_INTERVAL,
                }),
                // The stream keeps the credentials that it was opened with. A new call uses the
                // current ones.
                Verdict::Final(error) if error.reason() == Some(&Reason::Unauthenticated) => None,
                // Open a new stream, because a node decides whether to forward a stream only when
                // it starts.
                Verdict::Redirect { .. } | Verdict::Retry { busy: false, .. } => {
                    self.replace(link, None);
                    return Err(status);
                }
                Verdict::Final(_) | Verdict::Retry { .. } => return Err(status),
            };
            self.replace(link, next);
        }
        // Boxed, since the future of a call is large and rarely needed.
        Box::pin(send_unary(channel, request())).await
    }

    /// Replaces the transport for `link`. The old stream ends once its responses have arrived.
    fn replace(&self, link: &Link, next: Option<Transport>) {
        let mut current = self.0.lock();
        if current.as_ref().is_some_and(|(to, _)| to == link) {
            *current = next.map(|way| (link.clone(), way));
        }
    }

    /// Queues a transaction on the stream. Returns `None` if it needs a unary call.
    fn enqueue(
        &self,
        channel: &Channel,
        link: &Link,
        request: v1::TransactRequest,
    ) -> Option<oneshot::Receiver<Result<v1::TransactResponse, Status>>> {
        if !is_small(&request) || buggify("client/stream/unary") {
            return None;
        }
        let (answer, answered) = oneshot::channel();
        let mut job = (request, answer);
        let mut current = self.0.lock();
        match current.as_ref().filter(|(to, _)| to == link) {
            Some((_, Transport::Unary { until })) if Instant::now() < *until => return None,
            Some((_, Transport::Stream(jobs))) => match jobs.send(job) {
                Ok(()) => return Some(answered),
                Err(closed) => job = closed.0,
            },
            _ => {}
        }
        #[allow(
            clippy::disallowed_methods,
            reason = "the session bounds the transactions in flight"
        )]
        let (jobs, waiting) = mpsc::unbounded_channel();
        jobs.send(job).ok()?;
        tokio::spawn(run(grpc_client(channel), waiting));
        *current = Some((link.clone(), Transport::Stream(jobs)));
        Some(answered)
    }
}

/// Runs one commit stream, and answers every transaction that is queued for it.
async fn run(grpc: TransactionsClient<Channel>, mut waiting: mpsc::UnboundedReceiver<Job>) {
    let mut sent = VecDeque::new();
    let Err(status) = drive_stream(grpc, &mut waiting, &mut sent).await else {
        return;
    };
    let mut unsent = Vec::new();
    close_and_take(&mut waiting, &mut unsent).await;
    for answer in sent
        .into_iter()
        .flatten()
        .chain(unsent.into_iter().map(|(_, answer)| answer))
    {
        let _ = answer.send(Err(status.clone())); // its caller may be gone
    }
}

async fn drive_stream(
    mut grpc: TransactionsClient<Channel>,
    waiting: &mut mpsc::UnboundedReceiver<Job>,
    sent: &mut VecDeque<Vec<Answer>>,
) -> Result<(), Status> {
    let (requests, outgoing) = mpsc::channel(COMMIT_REQUESTS_MAX);
    let Some(first) = waiting.recv().await else {
        return Ok(());
    };
    sent.extend(send_batch(first, waiting, &requests).await);
    let idle = || Status::deadline_exceeded("the commit stream is idle");
    let opened = tokio::time::timeout(IDLE, grpc.commit(ReceiverStream::new(outgoing))).await;
    let mut responses = opened.map_err(|_| idle())??.into_inner();
    // When an open stream ends, the outcome of the transactions in flight is unknown.
    let lost = |why: &str| Status::unavailable(format!("the commit stream ended: {why}"));
    let mut is_open = true;
    while is_open || !sent.is_empty() {
        tokio::select! {
            biased;
            response = responses.message() => {
                let response = response.map_err(|status| lost(status.message()))?;
                let results = response.ok_or_else(|| lost("closed by the server"))?.results;
                let answers = sent.pop_front_if(|answers| answers.len() == results.len());
                for (answer, result) in answers.ok_or_else(|| lost("unexpected response"))?.into_iter().zip(results) {
                    let _ = answer.send(to_unary_result(result)); // its caller may be gone
                }
            }
            job = waiting.recv(), if is_open && sent.len() < COMMIT_REQUESTS_MAX => match job {
                Some(job) => sent.extend(send_batch(job, waiting, &requests).await),
                None => is_open = false,
            },
            () = tokio::time::sleep(IDLE) => return Err(idle()),
        }
    }
    Ok(())
}

/// Sends the queued jobs as one request, skipping those whose callers have given up.
async fn send_batch(
    first: Job,
    waiting: &mut mpsc::UnboundedReceiver<Job>,
    requests: &mpsc::Sender<v1::CommitRequest>,
) -> Option<Vec<Answer>> {
    // Let other ready tasks queue their transactions first.
    tokio::task::yield_now().await;
    let jobs = std::iter::once(first).chain(std::iter::from_fn(|| waiting.try_recv().ok()));
    let awaited = jobs.filter(|(_, answer)| !answer.is_closed());
    let (transactions, answers): (Vec<_>, Vec<_>) = awaited.take(COMMIT_TRANSACTIONS_MAX).unzip();
    if answers.is_empty() {
        return None;
    }
    // Ignore the result. The channel has capacity for every request in flight, so it is never full.
    // If it is closed, the response stream ends too.
    let _ = requests.try_send(v1::CommitRequest { transactions });
    Some(answers)
}

/// Converts a result from the stream to what a unary call would have returned.
fn to_unary_result(result: v1::CommitResult) -> Result<v1::TransactResponse, Status> {
    match result.result {
        Some(Outcome::Committed(response)) => Ok(response),
        Some(Outcome::Refused(refusal)) => Err(status_of(refusal)),
        None => Err(Status::unknown("the response has no result")),
    }
}
