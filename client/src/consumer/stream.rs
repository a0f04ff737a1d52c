//! Opens a consumer session's gRPC stream to the leader.

use std::sync::Arc;

use quorate_proto::v1;
use quorate_proto::v1::consumer_client::ConsumerClient;
use quorate_proto::v1::receive_request::Request;
use quorate_proto::v1::receive_response::Response;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::connect::{Channel, MESSAGE_BYTES_MAX};
use crate::router::{Failed, Leader};
use crate::routes::Router;

/// Capacity of the request queue. Small, so that settles merge into longer ranges while the
/// transport is busy.
const REQUESTS_QUEUED: usize = 2;

/// An attached stream.
pub(super) struct Stream {
    pub(super) leader: Leader,
    pub(super) requests: mpsc::Sender<v1::ReceiveRequest>,
    pub(super) responses: Streaming<v1::ReceiveResponse>,
    pub(super) attached: v1::Attached,
    /// When the attach request was sent.
    pub(super) asked: Instant,
    /// Settings that only a new attach can change; see [`Opener::attach_only_settings`].
    pub(super) mode: (i32, bool),
}

/// Attaches streams of one session.
#[derive(Clone)]
pub(super) struct Opener {
    pub(super) router: Arc<Router>,
    pub(super) attach: v1::Attach,
    /// Whether the session is for a partition other than the consumer's first.
    pub(super) is_added: bool,
}

impl Opener {
    pub(super) fn new(router: Arc<Router>, attach: v1::Attach) -> Self {
        Self {
            router,
            attach,
            is_added: false,
        }
    }

    pub(super) fn attach_only_settings(&self) -> (i32, bool) {
        (self.attach.role, self.attach.discards)
    }

    pub(super) async fn attach(&self, deadline: Instant) -> Result<Stream, Failed> {
        let attempt = |channel| attach(channel, self.attach.clone());
        let led = self.router.call(deadline, attempt).await?;
        let (requests, responses, attached, asked) = led.value;
        Ok(Stream {
            leader: led.leader,
            requests,
            responses,
            attached,
            asked,
            mode: self.attach_only_settings(),
        })
    }
}

type Attached = (
    mpsc::Sender<v1::ReceiveRequest>,
    Streaming<v1::ReceiveResponse>,
    v1::Attached,
    Instant,
);

async fn attach(channel: Channel, request: v1::Attach) -> Result<Attached, Status> {
    let mut client = ConsumerClient::new(channel)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    let asked = Instant::now();
    let (requests, outgoing) = mpsc::channel(REQUESTS_QUEUED);
    let first = v1::ReceiveRequest {
        request: Some(Request::Attach(request)),
    };
    requests
        .try_send(first)
        .map_err(|_| Status::internal("failed to queue the first request"))?;
    let mut responses = client
        .receive(ReceiverStream::new(outgoing))
        .await?
        .into_inner();
    match responses
        .message()
        .await?
        .and_then(|message| message.response)
    {
        Some(Response::Attached(attached)) => Ok((requests, responses, attached, asked)),
        _ => Err(Status::internal("the stream did not begin with `attached`")),
    }
}
