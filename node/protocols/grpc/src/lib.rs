//! The public gRPC API. Decodes requests, calls the [service layer](quorate_service) and encodes
//! responses.

mod cluster;
mod commit;
mod compressed;
mod consumer;
mod convert;
mod credentials;
pub mod directory;
mod forward;
mod kafka;
mod kv;
mod large_stream;
mod layout;
mod mqtt;
mod namespaces;
mod producer;
mod queues;
mod request_stream;
mod schedules;
mod schemas;
mod settings;
pub mod status;
mod subscriptions;
mod topology;
mod transactions;
mod users;
mod workflows;

use std::time::Duration;

use futures::Stream;
use quorate_net::forward::Forwarder;
use quorate_net::listen::answer::Whole;
use quorate_net::listen::request::HalfRead;
use quorate_proto::v1::cluster_server::ClusterServer;
use quorate_proto::v1::consumer_server::ConsumerServer;
use quorate_proto::v1::kafka_server::KafkaServer;
use quorate_proto::v1::kv_server::KvServer;
use quorate_proto::v1::mqtt_sessions_server::MqttSessionsServer;
use quorate_proto::v1::namespaces_server::NamespacesServer;
use quorate_proto::v1::producer_server::ProducerServer;
use quorate_proto::v1::queues_server::QueuesServer;
use quorate_proto::v1::schedules_server::SchedulesServer;
use quorate_proto::v1::schemas_server::SchemasServer;
use quorate_proto::v1::state_server::StateServer;
use quorate_proto::v1::subscriptions_server::SubscriptionsServer;
use quorate_proto::v1::topology_server::TopologyServer;
use quorate_proto::v1::transactions_server::TransactionsServer;
use quorate_proto::v1::users_server::UsersServer;
use quorate_proto::v1::workflows_server::WorkflowsServer;
use quorate_service::budgets::connections::{ConnectionId, Share};
use quorate_service::error::describe::Describe as _;
use quorate_service::{Context, FIRST, Service, Target};
use quorate_terms::limits::{FRAME_BYTES_MAX, REQUEST_BYTES_MAX};
use tokio_stream::StreamExt as _;
use tonic::body::Body;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Response, Status};
use tower::layer::util::{Identity, Stack};
use tower::util::{MapRequestLayer, MapResponseLayer};

use credentials::Caller;
use request_stream::Requests;
use status::Failure;

/// The request size limit of services that receive no queue messages, in bytes.
const SETTINGS_BYTES_MAX: usize = 1024 * 1024;
/// The size limit of a reflection request, in bytes. A reflection stream keeps a buffer as large as
/// its largest request.
const REFLECTION_BYTES_MAX: usize = 8 * 1024;
/// HTTP/2 flow-control windows per call and per connection. They bound the unread bytes buffered
/// here.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// The limit on a request's headers, in bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

type Call = http::Request<Body>;
type Answer = http::Response<Body>;
/// The middleware around every service, outermost first: limits for incomplete requests, forwarding
/// to the leader, reason codes for undecodable requests, and the decoding of request streams.
type Layers = Stack<
    MapRequestLayer<fn(Call) -> Call>,
    Stack<
        MapResponseLayer<fn(Answer) -> Answer>,
        Stack<forward::ForwardLayer, Stack<HalfRead, Identity>>,
    >,
>;

/// Implements the traits of all gRPC services.
#[derive(Clone)]
pub struct Api(Service);

/// Swaps in the real body of a streaming response, and adds a reason code to an error that was
/// raised before the handler ran.
fn finish_response(answer: Answer) -> Answer {
    status::with_reason(large_stream::replace_body(answer))
}

/// Converts a request stream for the service layer. Decoding errors are passed on, and a client
/// disconnect ends the stream.
fn convert_requests<R, T>(
    stream: Requests<R>,
    read: impl Fn(R) -> Result<T, Failure>,
) -> impl Stream<Item = Result<T, Failure>> {
    stream.map_while(move |next| match next {
        Ok(request) => Some(read(request)),
        Err(status) => Failure::unreadable(&status).map(Err),
    })
}

impl Api {
    /// Creates the gRPC API of a node.
    pub fn new(service: Service) -> Self {
        Self(service)
    }

    async fn admit(&self, caller: &Caller, namespace: String) -> Result<Context, Failure> {
        Ok(self
            .0
            .admit_for(
                &caller.credentials,
                Target::NamespaceIn(namespace, caller.shard),
            )
            .await?)
    }

    /// Like [`Self::admit`], for a call that removes something. Refuses a call that has expired,
    /// since its client may have repeated it or given up, and then have stored newer messages.
    async fn admit_removal(&self, caller: &Caller, namespace: String) -> Result<Context, Status> {
        let context = self.admit(caller, namespace).await?;
        if let Some((term, expires_ms)) = caller.expires {
            let (own_term, now_ms) = self.0.leader_clock(&context).map_err(Failure::from)?;
            if term != own_term || expires_ms < now_ms {
                return Err(status::expired(own_term, now_ms));
            }
        }
        Ok(context)
    }

    /// Admits a call to the shard that its `quorate-shard` header names, by default shard 0.
    async fn admit_to_shard(&self, caller: &Caller) -> Result<Context, Failure> {
        Ok(self
            .0
            .admit_for(
                &caller.credentials,
                Target::Shard(caller.shard.unwrap_or(FIRST)),
            )
            .await?)
    }

    /// Admits a call that any node can serve, whether or not it leads.
    async fn admit_to_node(&self, caller: &Caller) -> Result<Context, Failure> {
        Ok(self.0.admit_for(&caller.credentials, Target::Node).await?)
    }

    /// Builds a potentially large response, which counts against the send budget until the client
    /// has read it.
    fn budgeted_response<T: prost::Message>(
        &self,
        context: &Context,
        answer: T,
    ) -> Result<Response<T>, Status> {
        let permit = self
            .0
            .send_budget()
            .try_acquire(context.owner(), answer.encoded_len())
            .map_err(Failure::from)?;
        let mut response = Response::new(answer);
        response.extensions_mut().insert(Whole::new(permit));
        Ok(response)
    }

    /// Counts a stream's connection against the connection limits of its user and namespace, until
    /// the result is dropped.
    fn count_connection(
        &self,
        context: &Context,
        connection: Option<ConnectionId>,
    ) -> Result<Vec<Share>, Failure> {
        Ok(connection.map_or(Ok(Vec::new()), |connection| {
            self.0.count_connection(context, connection)
        })?)
    }

    /// Creates the node's memory budget for partially received requests.
    pub fn half_read(&self, half_read_bytes_max: usize) -> HalfRead {
        let send_budget = self.0.send_budget().clone();
        let meters = self.0.meters();
        let service = self.0.clone();
        HalfRead::new(
            half_read_bytes_max,
            REQUEST_BYTES_MAX,
            self.0.uploads().clone(),
            Box::new(move |credentials| {
                let service = service.clone();
                Box::pin(async move {
                    let name = service.user_name_for(&credentials).await;
                    name.map_err(|error| error.describe())
                })
            }),
            send_budget,
            |error| status::Failure::new(error).into(),
            move |answer| {
                if let Some(reason) = status::reason(answer) {
                    meters.refused_call(&reason);
                }
            },
        )
    }

    /// All services on one router, with health and reflection.
    pub async fn router(
        &self,
        half_read: HalfRead,
        forwarder: Forwarder,
    ) -> Result<Router<Layers>, tonic_reflection::server::Error> {
        let (health, health_service) = tonic_health::server::health_reporter();
        health
            .set_service_status("", tonic_health::ServingStatus::Serving)
            .await;
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(quorate_proto::FILE_DESCRIPTOR_SET)
            .build_v1()?;
        let router = Server::builder()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .http2_max_header_list_size(HEADER_BYTES_MAX)
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
            .layer(half_read)
            .layer(forward::ForwardLayer(forwarder))
            .layer(MapResponseLayer::new(
                finish_response as fn(Answer) -> Answer,
            ))
            .layer(MapRequestLayer::new(
                request_stream::divert_body as fn(Call) -> Call,
            ))
            .add_service(health_service)
            .add_service(reflection.max_decoding_message_size(REFLECTION_BYTES_MAX))
            .add_service(
                ProducerServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX),
            )
            .add_service(
                ConsumerServer::new(self.clone())
                    .max_decoding_message_size(REQUEST_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                QueuesServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                SubscriptionsServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX),
            )
            .add_service(
                TransactionsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX),
            )
            .add_service(
                KvServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                StateServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                UsersServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX),
            )
            .add_service(
                NamespacesServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                KafkaServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                SchemasServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                SchedulesServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                WorkflowsServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                MqttSessionsServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX),
            )
            .add_service(
                TopologyServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX),
            )
            .add_service(
                ClusterServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX),
            );
        Ok(router)
    }
}
