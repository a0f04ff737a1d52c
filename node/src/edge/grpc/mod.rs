//! The public gRPC API. Decodes requests, calls the [service layer](crate::service) and encodes responses.

mod cluster;
mod consumer;
mod convert;
mod credentials;
mod kv;
mod namespaces;
mod producer;
mod queues;
mod schedules;
mod settings;
pub mod status;
mod subscriptions;
mod transactions;
mod users;

use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use quorate_machine::reply::Refusal;
use quorate_proto::v1::cluster_server::ClusterServer;
use quorate_proto::v1::consumer_server::ConsumerServer;
use quorate_proto::v1::kv_server::KvServer;
use quorate_proto::v1::namespaces_server::NamespacesServer;
use quorate_proto::v1::producer_server::ProducerServer;
use quorate_proto::v1::queues_server::QueuesServer;
use quorate_proto::v1::schedules_server::SchedulesServer;
use quorate_proto::v1::state_server::StateServer;
use quorate_proto::v1::subscriptions_server::SubscriptionsServer;
use quorate_proto::v1::transactions_server::TransactionsServer;
use quorate_proto::v1::users_server::UsersServer;
use quorate_terms::limits::{FRAME_BYTES_MAX, REQUEST_BYTES_MAX};
use tokio_stream::StreamExt as _;
use tonic::body::Body;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Response, Status, Streaming};
use tower::layer::util::{Identity, Stack};
use tower::util::MapResponseLayer;

use super::listen::answer::Whole;
use super::listen::request::HalfRead;
use super::listen::shares::{Share, Shares};
use crate::service::access::Principal;
use crate::service::access::credentials::Credentials;
use crate::service::error::Overload;
use crate::service::{Context, Service};
use status::Failure;

/// Largest request of a service that is sent no messages, in bytes.
const SETTINGS_BYTES_MAX: usize = 1024 * 1024;
/// What a client may send ahead, in bytes: on a call, and on a connection. As much lies here unread at worst.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// Headers of a request, in bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

type Answer = http::Response<Body>;
/// What stands around every service: bounds on requests that are not complete, and a reason for those that
/// cannot be read.
type Layers = Stack<MapResponseLayer<fn(Answer) -> Answer>, Stack<HalfRead, Identity>>;

/// All services, each a trait that this implements.
#[derive(Clone)]
pub struct Api(Service, Arc<Shares>);

/// The requests of a stream as the service takes them. Ends when the client is gone; what cannot be read is
/// told.
fn requests<R, T>(
    stream: Streaming<R>,
    read: impl Fn(R) -> Result<T, Failure>,
) -> impl Stream<Item = Result<T, Failure>> {
    stream.map_while(move |next| match next {
        Ok(request) => Some(read(request)),
        Err(status) => Failure::unreadable(&status).map(Err),
    })
}

impl Api {
    /// The API of a node.
    pub fn new(service: Service) -> Self {
        Self(service, Arc::default())
    }

    async fn admit(&self, who: &Credentials, namespace: String) -> Result<Context, Failure> {
        Ok(self.0.admit(who, namespace).await?)
    }

    /// An answer that may be long, with the room that it takes until the client has taken it.
    fn long<T: prost::Message>(&self, answer: T) -> Result<Response<T>, Status> {
        let room = self.0.send_budget().try_acquire(answer.encoded_len()).map_err(Failure::from)?;
        let mut response = Response::new(answer);
        response.extensions_mut().insert(Whole::new(room));
        Ok(response)
    }

    /// Counts a stream's connection among those of its namespace and its user, as long as it is held.
    fn share(&self, context: &Context, connection: Option<u64>) -> Result<[Option<Share>; 2], Failure> {
        let Some(connection) = connection else { return Ok([None, None]) };
        let (of_namespace, of_user) = self.0.connections_max(context);
        let share = |whose: String, max| self.1.take(whose, connection, max);
        let in_namespace = share(format!("namespace {}", context.namespace()), of_namespace);
        if in_namespace.is_none() {
            return Err(Refusal::QuotaReached { what: "connections", limit: of_namespace }.into());
        }
        let Principal::User(user) = context.principal() else { return Ok([in_namespace, None]) };
        let of_user = share(format!("user {}", user.name), of_user);
        if of_user.is_none() {
            return Err(Overload::UserConnections.into());
        }
        Ok([in_namespace, of_user])
    }

    /// All services on one router, with health and reflection. Half-sent messages hold at most so many bytes.
    pub async fn router(
        &self,
        half_read_bytes_max: usize,
    ) -> Result<Router<Layers>, tonic_reflection::server::Error> {
        let (send_budget, meters) = (self.0.send_budget().clone(), self.0.meters());
        let half_read = HalfRead::new(half_read_bytes_max, REQUEST_BYTES_MAX, send_budget, move |answer| {
            if let Some(reason) = status::reason(answer) {
                meters.refused_call(&reason);
            }
        });
        let (health, health_service) = tonic_health::server::health_reporter();
        health.set_service_status("", tonic_health::ServingStatus::Serving).await;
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
            .layer(MapResponseLayer::new(status::with_reason as fn(Answer) -> Answer))
            .add_service(health_service)
            .add_service(reflection)
            .add_service(ProducerServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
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
            .add_service(SubscriptionsServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX))
            .add_service(TransactionsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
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
            .add_service(UsersServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX))
            .add_service(
                NamespacesServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(
                SchedulesServer::new(self.clone())
                    .max_decoding_message_size(SETTINGS_BYTES_MAX)
                    .max_encoding_message_size(usize::MAX),
            )
            .add_service(ClusterServer::new(self.clone()).max_decoding_message_size(SETTINGS_BYTES_MAX));
        Ok(router)
    }
}
