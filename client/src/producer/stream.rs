//! Opens a producer session's gRPC stream to the leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::producer_client::ProducerClient;
use quorate_proto::v1::publish_request::Request;
use quorate_proto::v1::publish_response::Response;
use quorate_terms::partitions::bind;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::calls::Caller;
use crate::connect::{Channel, MESSAGE_BYTES_MAX};
use crate::partitioned::{RECOUNT_TIMEOUT, lacks_definition, read_partition_count};
use crate::router::{Failed, Leader};
use crate::routes::Router;

/// Capacity of the request queue. Small, so that messages form larger batches while the transport
/// is busy.
const REQUESTS_QUEUED: usize = 2;
/// Length in bytes of the random id that identifies the producer that holds a session.
const HOLDER_BYTES: usize = 16;
/// The server's default session TTL.
const TTL_DEFAULT: Duration = Duration::from_secs(3600);

/// An open publish stream to the leader.
pub(super) struct Stream {
    pub(super) leader: Leader,
    pub(super) requests: mpsc::Sender<v1::PublishRequest>,
    pub(super) responses: Streaming<v1::PublishResponse>,
    pub(super) opened: v1::ProducerOpened,
}

/// Opens streams of one session.
pub(super) struct Opener {
    pub(super) router: Arc<Router>,
    request: v1::OpenProducer,
    /// Set for a session added for one partition: the producer's `Caller` and that partition.
    /// `None` for the producer's first session.
    pub(super) added: Option<(Caller, u32)>,
}

impl Opener {
    pub(super) fn new(calls: &Caller, session: String, ttl_ms: u64, queue: String) -> Self {
        let router = calls.router.clone();
        let mut holder = vec![0; HOLDER_BYTES];
        router.random().fill(&mut holder);
        let namespace = calls.namespace();
        let holder = holder.into();
        let request = v1::OpenProducer {
            namespace,
            session,
            ttl_ms,
            holder,
            resume: 0,
            queue,
        };
        Self {
            router,
            request,
            added: None,
        }
    }

    /// Binds the session to partition 0, so that messages without a key stay there.
    pub(super) fn bind_to_first(&mut self) {
        self.request.namespace = bind(&self.request.namespace, 0);
    }

    /// Asks partition 0 whether the queue is really absent from this session's partition, and not
    /// just still propagating to it.
    pub(super) async fn is_gone(&self, queue: &str) -> bool {
        let Some((calls, partition)) = &self.added else {
            return true;
        };
        match read_partition_count(calls, queue, Instant::now() + RECOUNT_TIMEOUT).await {
            Ok(partitions) => partitions <= *partition,
            Err(error) => lacks_definition(&error),
        }
    }

    /// Idle time after which the session expires.
    pub(super) fn ttl(&self) -> Duration {
        match self.request.ttl_ms {
            0 => TTL_DEFAULT,
            ms => Duration::from_millis(ms),
        }
    }

    /// Makes later opens resume this session. Such an open fails if another producer has taken over
    /// the session meanwhile.
    pub(super) fn resume(&mut self, opened: &v1::ProducerOpened) {
        self.request.resume = opened.producer;
    }

    pub(super) async fn open(&self, deadline: Instant) -> Result<Stream, Failed> {
        let led = self
            .router
            .call(deadline, |channel| open(channel, self.request.clone()))
            .await?;
        let (requests, responses, opened) = led.value;
        Ok(Stream {
            leader: led.leader,
            requests,
            responses,
            opened,
        })
    }
}

type Opened = (
    mpsc::Sender<v1::PublishRequest>,
    Streaming<v1::PublishResponse>,
    v1::ProducerOpened,
);

async fn open(channel: Channel, request: v1::OpenProducer) -> Result<Opened, Status> {
    let mut client = ProducerClient::new(channel)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    let (requests, outgoing) = mpsc::channel(REQUESTS_QUEUED);
    let first = v1::PublishRequest {
        request: Some(Request::Open(request)),
    };
    requests
        .try_send(first)
        .map_err(|_| Status::internal("failed to queue the first request"))?;
    let mut responses = client
        .publish(ReceiverStream::new(outgoing))
        .await?
        .into_inner();
    match responses
        .message()
        .await?
        .and_then(|message| message.response)
    {
        Some(Response::Opened(opened)) => Ok((requests, responses, opened)),
        _ => Err(Status::internal("the stream did not begin with `opened`")),
    }
}
