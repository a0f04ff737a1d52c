//! A fake single-queue server that implements sessions, sequence numbers and leases without
//! replication.

mod admin;
pub mod pipes;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_client::Client;
use quorate_proto::v1;
use quorate_proto::v1::cluster_server::ClusterServer;
use quorate_proto::v1::consumer_server::{Consumer, ConsumerServer};
use quorate_proto::v1::producer_server::{Producer, ProducerServer};
use quorate_proto::v1::queues_server::QueuesServer;
use quorate_proto::v1::transactions_server::TransactionsServer;
use quorate_proto::v1::{publish_request, publish_response, receive_request, receive_response};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::transport::server::Connected;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt as _};

#[derive(Default)]
pub struct State {
    /// The queue: position = index + 1.
    pub log: Vec<Bytes>,
    /// The messages of `log`, with all their fields.
    pub whole: Vec<v1::Message>,
    pub producer: Option<ProducerSession>,
    /// Sizes of the publish batches, in order of arrival.
    pub batches: Vec<(u64, usize)>,
    pub opens: u64,
    /// Applies this many more batches without responding, then cuts the stream.
    pub cut_after: Option<usize>,
    /// Rejects every batch with this reason, before checking sequence numbers.
    pub refuse_batches: Option<&'static str>,
    /// Becomes `refuse_batches` when `cut_after` cuts the stream.
    pub refuse_after_cut: Option<&'static str>,
    /// Accepts batches but applies none until this is cleared and `resume` is notified.
    pub hold: bool,
    /// The leader to redirect to, if this node is not the leader.
    pub leader_elsewhere: Option<String>,
    /// The leader's address in `Members` responses, if not this node's own.
    pub leader_addr: Option<String>,
    /// The addresses of the members besides the leader.
    pub followers: Vec<String>,
    /// Rejects every call with this reason.
    pub refuse_all: Option<&'static str>,
    pub calls: u64,
    /// Leases of the consumer session: token → position.
    pub leases: BTreeMap<u64, u64>,
    pub attaches: Vec<Bytes>,
    pub settles: Vec<v1::Settle>,
    /// Cuts the consumer's stream at the next settle. `Some(true)` applies the settle first.
    pub cut_settle: Option<bool>,
    /// Sends the leases after a credit change instead of after the attach.
    pub late_leases: bool,
    pub detached: bool,
    /// Simulates a frozen node: `Members`, `ListQueues` and new publish streams hang.
    pub silent: bool,
    pub closed: bool,
    /// Applies this many closes or detaches, but drops the stream instead of responding.
    pub lose_ends: usize,
    /// The subscription's order is `total`: a returned message is redelivered with all later ones.
    pub total: bool,
    /// Error reasons for the next calls that change queues. Later calls succeed.
    pub queue_answers: VecDeque<&'static str>,
    /// Simulates a server that predates the commit stream.
    pub no_commit_stream: bool,
    /// Refuses the `Transact` call with this number, for this reason. Other `Transact` calls never
    /// get an answer.
    pub refuses_only: Option<(usize, &'static str)>,
    /// Simulates a server that ignores `arrival` and times out waiting for a transaction's
    /// messages.
    pub in_transit: bool,
    /// How many transactions each request had.
    pub commits: Vec<usize>,
}

#[derive(Default)]
pub struct ProducerSession {
    id: u64,
    holder: Bytes,
    epoch: u64,
    /// Position of each stored sequence number, from 1.
    stored: Vec<u64>,
}

#[derive(Clone)]
pub struct Fake {
    pub state: Arc<Mutex<State>>,
    pub resume: Arc<Notify>,
    pub address: String,
}

impl Fake {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self::serve(
            listener.local_addr().unwrap().to_string(),
            TcpListenerStream::new(listener),
        )
    }

    fn serve<Io>(
        address: String,
        incoming: impl Stream<Item = io::Result<Io>> + Send + 'static,
    ) -> Self
    where
        Io: quorate_client::Io + Connected,
    {
        // Install a global subscriber. `tracing` caches process-wide whether a span is enabled,
        // based on the first thread that reaches it. Without the subscriber, tests that inspect
        // spans and logs could find them disabled.
        static RECORDED: std::sync::Once = std::sync::Once::new();
        RECORDED.call_once(|| {
            tracing::subscriber::set_global_default(tracing_subscriber::registry()).unwrap()
        });
        let fake = Self {
            state: Arc::default(),
            resume: Arc::default(),
            address,
        };
        let server = tonic::transport::Server::builder()
            .add_service(ProducerServer::new(fake.clone()))
            .add_service(ConsumerServer::new(fake.clone()))
            .add_service(TransactionsServer::new(fake.clone()))
            .add_service(QueuesServer::new(fake.clone()))
            .add_service(ClusterServer::new(fake.clone()));
        tokio::spawn(server.serve_with_incoming(incoming));
        fake
    }

    pub fn client(&self, timeout: Duration) -> Client {
        Client::builder()
            .endpoints([format!("http://{}", self.address)])
            .timeout(timeout)
            .build()
            .unwrap()
    }

    pub fn bodies(&self) -> Vec<String> {
        self.state
            .lock()
            .log
            .iter()
            .map(|body| String::from_utf8(body.to_vec()).unwrap())
            .collect()
    }

    async fn hang_if_frozen(&self) {
        if self.state.lock().silent {
            std::future::pending::<()>().await;
        }
    }

    fn check_available(&self) -> Result<(), Status> {
        let mut state = self.state.lock();
        state.calls += 1;
        if let Some(leader) = &state.leader_elsewhere {
            return Err(status(
                "NOT_LEADER",
                &[("leader_addr", leader), ("leader_name", "other")],
            ));
        }
        state
            .refuse_all
            .map_or(Ok(()), |reason| Err(status(reason, &[])))
    }
}

pub fn status(reason: &str, metadata: &[(&str, &str)]) -> Status {
    let metadata: std::collections::HashMap<String, String> = metadata
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect();
    let details = ErrorDetails::with_error_info(reason, quorate_proto::ERROR_DOMAIN, metadata);
    Status::with_error_details(Code::Unavailable, reason.to_owned(), details)
}

fn refusal(reason: &str) -> Option<v1::Refusal> {
    let message = reason.to_lowercase();
    let retry = reason == "NO_SPACE";
    Some(v1::Refusal {
        reason: reason.into(),
        message,
        retry,
        ..Default::default()
    })
}

fn decode_body(encoded: &Bytes) -> Bytes {
    v1::Message::decode(encoded.clone()).unwrap().body
}

impl State {
    fn open(&mut self, request: v1::OpenProducer) -> Result<v1::ProducerOpened, Status> {
        self.opens += 1;
        let known = self.producer.as_ref().map_or(0, |session| session.id);
        if request.resume != 0 && known != request.resume {
            return Err(status("UNKNOWN_PRODUCER", &[]));
        }
        let fresh = ProducerSession {
            id: self.opens,
            ..ProducerSession::default()
        };
        let session = self.producer.get_or_insert(fresh);
        if request.resume != 0 && session.holder != request.holder {
            return Err(status("PRODUCER_FENCED", &[]));
        }
        session.holder = request.holder;
        session.epoch += 1;
        let last_seq = session.stored.len() as u64;
        Ok(v1::ProducerOpened {
            producer: session.id,
            epoch: session.epoch,
            last_seq,
            ..Default::default()
        })
    }

    /// Another client opens the session by its name and publishes one message.
    pub fn somebody_else_publishes(&mut self, body: &'static [u8]) {
        let opened = self.open(v1::OpenProducer {
            holder: Bytes::from_static(b"another"),
            ..Default::default()
        });
        let opened = opened.expect("the name alone is enough");
        let message = v1::Message {
            body: Bytes::from_static(body),
            ..Default::default()
        }
        .encode_to_vec()
        .into();
        let first_seq = opened.last_seq + 1;
        self.publish(
            opened.epoch,
            &v1::PublishBatch {
                first_seq,
                messages: vec![message],
                ..Default::default()
            },
        );
    }

    /// Stores a batch, or rejects all of it.
    fn publish(&mut self, epoch: u64, batch: &v1::PublishBatch) -> publish_response::Response {
        let count = batch.messages.len();
        self.batches.push((batch.first_seq, count));
        let refuse_batches = self.refuse_batches;
        let session = self.producer.get_or_insert_default();
        let last = session.stored.len() as u64;
        let reason = if refuse_batches.is_some() {
            refuse_batches
        } else if session.epoch != epoch {
            Some("PRODUCER_FENCED")
        } else if batch.first_seq > last + 1 {
            Some("SEQUENCE_GAP")
        } else if batch
            .messages
            .iter()
            .any(|message| decode_body(message).starts_with(b"bad"))
        {
            Some("INVALID")
        } else {
            None
        };
        if let Some(reason) = reason {
            return publish_response::Response::Refused(v1::PublishRefused {
                first_seq: batch.first_seq,
                count: count as u32,
                refusal: refusal(reason),
            });
        }
        let mut positions = Vec::new();
        for (i, message) in batch.messages.iter().enumerate() {
            let seq = batch.first_seq as usize + i;
            let duplicate = seq <= session.stored.len();
            if !duplicate {
                self.log.push(decode_body(message));
                self.whole
                    .push(v1::Message::decode(message.clone()).unwrap());
                session.stored.push(self.log.len() as u64);
            }
            positions.push(v1::PositionRun {
                first_position: session.stored[seq - 1],
                count: 1,
                duplicate,
            });
        }
        publish_response::Response::Receipt(v1::Receipt {
            first_seq: batch.first_seq,
            positions,
            partitions: 0,
        })
    }

    /// Ends the producer session. An `Err` simulates a lost response: the stream ends, with the
    /// given status if there is one.
    fn close(&mut self, epoch: u64) -> Result<publish_response::Response, Option<Status>> {
        let reason = match &self.producer {
            None => Some("UNKNOWN_PRODUCER"),
            Some(session) if session.epoch != epoch => Some("PRODUCER_FENCED"),
            Some(_) => None,
        };
        if reason.is_some() {
            let refused = v1::PublishRefused {
                refusal: reason.and_then(refusal),
                ..Default::default()
            };
            return Ok(publish_response::Response::Refused(refused));
        }
        self.closed = true;
        self.producer = None;
        match self.loses_end() {
            false => Ok(publish_response::Response::Receipt(v1::Receipt::default())),
            true if self.lose_ends % 2 == 1 => Err(Some(status("UNKNOWN", &[]))),
            true => Err(None),
        }
    }

    fn loses_end(&mut self) -> bool {
        let loses = self.lose_ends > 0;
        self.lose_ends -= usize::from(loses);
        loses
    }

    /// The responses that a settle causes on a `total` subscription: the revocations, then the new
    /// leases.
    fn redeliver(&mut self, settle: &v1::Settle) -> Vec<receive_response::Response> {
        let back = |range: &&v1::SettleRange| range.outcome >= i32::from(v1::Outcome::Retry);
        let Some(first) = settle
            .ranges
            .iter()
            .filter(back)
            .map(|range| range.first_position)
            .min()
        else {
            return Vec::new();
        };
        let behind: Vec<(u64, u64)> = self
            .leases
            .extract_if(.., |_, position| *position > first)
            .collect();
        let revoked = |&(first_token, first_position): &(u64, u64)| {
            receive_response::Response::Revoked(v1::Revoked {
                first_position,
                count: 1,
                first_token,
                is_removed: false,
            })
        };
        let mut news: Vec<_> = behind.iter().map(revoked).collect();
        let again = (first..)
            .take(behind.len() + 1)
            .map(|position| (1000 + position, position));
        self.leases.extend(again);
        news.push(self.deliveries_from(1000));
        news
    }

    /// The leases from `token` on.
    fn deliveries_from(&self, token: u64) -> receive_response::Response {
        let deliveries = self
            .leases
            .range(token..)
            .map(|(&token, &position)| v1::Delivery {
                position,
                token,
                attempt: 1,
                lease_left_ms: 30_000,
                message: self.message_at(position).encode_to_vec().into(),
                ..Default::default()
            });
        receive_response::Response::Deliveries(v1::Deliveries {
            deliveries: deliveries.collect(),
            ..Default::default()
        })
    }

    fn message_at(&self, position: u64) -> v1::Message {
        let at = position as usize - 1;
        let alone = || v1::Message {
            body: self.log[at].clone(),
            ..Default::default()
        };
        self.whole.get(at).cloned().unwrap_or_else(alone)
    }

    fn settle(&mut self, settle: &v1::Settle) -> v1::Settled {
        let mut refused = Vec::new();
        for range in &settle.ranges {
            for i in 0..u64::from(range.count) {
                let position = range.first_position + i;
                let token = range.first_token + i;
                let current = self.leases.get(&token) == Some(&position);
                if !current {
                    refused.push(v1::SettleRefused {
                        first_position: position,
                        first_token: token,
                        count: 1,
                        refusal: refusal("STALE_LEASE"),
                    });
                } else if range.outcome != i32::from(v1::Outcome::Extend) {
                    self.leases.remove(&token);
                }
            }
        }
        v1::Settled {
            id: settle.id,
            refused,
            ..Default::default()
        }
    }
}

type Sender<T> = mpsc::Sender<Result<T, Status>>;

async fn serve_publish(
    fake: Fake,
    epoch: u64,
    mut requests: Streaming<v1::PublishRequest>,
    answers: Sender<v1::PublishResponse>,
) {
    while let Ok(Some(request)) = requests.message().await {
        let Some(publish_request::Request::Batch(batch)) = request.request else {
            return;
        };
        while fake.state.lock().hold {
            fake.resume.notified().await;
        }
        let answer = {
            let mut state = fake.state.lock();
            let answer = match batch.close {
                true => state.close(epoch),
                false => Ok(state.publish(epoch, &batch)),
            };
            match state.cut_after.as_mut() {
                None => answer,
                Some(left) if *left > 1 => {
                    *left -= 1;
                    continue;
                }
                Some(_) => {
                    state.cut_after = None;
                    state.refuse_batches = state.refuse_after_cut.take();
                    Err(Some(status("NOT_LEADER", &[("leader_addr", "")])))
                }
            }
        };
        let answer = match answer {
            Ok(response) => Ok(v1::PublishResponse {
                response: Some(response),
            }),
            Err(Some(status)) => Err(status),
            Err(None) => return,
        };
        let over = answer.is_err();
        if answers.send(answer).await.is_err() || over {
            return;
        }
    }
}

#[tonic::async_trait]
impl Producer for Fake {
    type PublishStream = ReceiverStream<Result<v1::PublishResponse, Status>>;

    async fn list(
        &self,
        _: Request<v1::ListProducersRequest>,
    ) -> Result<Response<v1::ListProducersResponse>, Status> {
        self.check_available()?;
        Ok(Response::new(v1::ListProducersResponse::default()))
    }

    async fn publish(
        &self,
        request: Request<Streaming<v1::PublishRequest>>,
    ) -> Result<Response<Self::PublishStream>, Status> {
        self.check_available()?;
        self.hang_if_frozen().await;
        let mut requests = request.into_inner();
        let first = requests
            .message()
            .await?
            .and_then(|message| message.request);
        let Some(publish_request::Request::Open(request)) = first else {
            return Err(Status::internal("the stream does not begin with `open`"));
        };
        let opened = self.state.lock().open(request)?;
        let epoch = opened.epoch;
        let (answers, stream) = mpsc::channel(64);
        let first = v1::PublishResponse {
            response: Some(publish_response::Response::Opened(opened)),
        };
        answers.try_send(Ok(first)).unwrap();
        tokio::spawn(serve_publish(self.clone(), epoch, requests, answers));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn ok_response(response: receive_response::Response) -> Result<v1::ReceiveResponse, Status> {
    Ok(v1::ReceiveResponse {
        response: Some(response),
    })
}

async fn serve_receive(
    fake: Fake,
    mut requests: Streaming<v1::ReceiveRequest>,
    answers: Sender<v1::ReceiveResponse>,
) {
    while let Ok(Some(request)) = requests.message().await {
        let mut news = Vec::new();
        let answer = match request.request {
            Some(receive_request::Request::Settle(settle)) => {
                let mut state = fake.state.lock();
                state.settles.push(settle.clone());
                match state.cut_settle.take() {
                    Some(is_applied) => {
                        if is_applied {
                            state.settle(&settle);
                        }
                        Err(status("SHUTTING_DOWN", &[]))
                    }
                    None => {
                        let settled = state.settle(&settle);
                        if state.total {
                            news = state.redeliver(&settle);
                        }
                        ok_response(receive_response::Response::Settled(settled))
                    }
                }
            }
            Some(receive_request::Request::Detach(_)) => {
                let mut state = fake.state.lock();
                state.detached = true;
                if state.loses_end() {
                    return;
                }
                ok_response(receive_response::Response::Detached(v1::Detached {}))
            }
            Some(receive_request::Request::Credit(credit)) => {
                let state = fake.state.lock();
                news.extend(state.late_leases.then(|| state.deliveries_from(0)));
                ok_response(receive_response::Response::Credit(v1::CreditSet {
                    credit: credit.credit,
                }))
            }
            _ => return,
        };
        let over = answer.is_err();
        if answers.send(answer).await.is_err() || over {
            return;
        }
        for item in news {
            let _ = answers.send(ok_response(item)).await;
        }
    }
}

#[tonic::async_trait]
impl Consumer for Fake {
    type ReceiveStream = ReceiverStream<Result<v1::ReceiveResponse, Status>>;

    async fn receive(
        &self,
        request: Request<Streaming<v1::ReceiveRequest>>,
    ) -> Result<Response<Self::ReceiveStream>, Status> {
        self.check_available()?;
        let mut requests = request.into_inner();
        let first = requests
            .message()
            .await?
            .and_then(|request| request.request);
        let Some(receive_request::Request::Attach(attach)) = first else {
            return Err(status("INVALID", &[]));
        };
        let (answers, stream) = mpsc::channel(64);
        {
            let mut state = self.state.lock();
            let resumed = state.attaches.contains(&attach.session);
            state.attaches.push(attach.session);
            let order = if state.total {
                v1::Order::Total
            } else {
                v1::Order::None
            }
            .into();
            let attached = v1::Attached {
                resumed,
                lease_ms: 30_000,
                order,
                ..Default::default()
            };
            answers
                .try_send(ok_response(receive_response::Response::Attached(attached)))
                .unwrap();
            if !state.late_leases {
                answers
                    .try_send(ok_response(state.deliveries_from(0)))
                    .unwrap();
            }
        }
        tokio::spawn(serve_receive(self.clone(), requests, answers));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}
