//! Unary gRPC calls, with routing, namespace and timeout.

mod expiring;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_proto::unary::{Encoded, Unary};
use quorate_proto::v1;
use quorate_terms::partitions::{bind, split};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status};

use crate::connect::{Address, Channel, MESSAGE_BYTES_MAX};
use crate::credentials::{CredentialSource, Credentials};
use crate::error::{Error, Reason};
use crate::router::{ATTEMPT_FIRST, ATTEMPT_MAX, Failed};
use crate::routes::{Router, Target};
use expiring::ExpiringCall;

/// Makes unary calls in one namespace. The request type selects the gRPC method.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) router: Arc<Router>,
    pub(crate) namespace: Arc<str>,
    pub(crate) timeout: Duration,
}

impl Caller {
    /// The namespace as sent in requests, including any partition suffix.
    pub(crate) fn namespace(&self) -> String {
        self.namespace.to_string()
    }

    /// A caller for another namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        let namespace: Arc<str> = namespace.into();
        Self {
            router: Arc::new(self.router.to(Target::Namespace(namespace.clone()))),
            namespace,
            timeout: self.timeout,
        }
    }

    /// The namespace without any partition; empty means `default`.
    pub(crate) fn base_namespace(&self) -> &str {
        self.namespace
            .split_once('@')
            .map_or(&self.namespace, |(name, _)| name)
    }

    /// The partition that this caller is bound to, if any.
    pub(crate) fn bound_partition(&self) -> Option<u32> {
        split(&self.namespace).1
    }

    /// A caller for one partition of the namespace.
    pub(crate) fn partition(&self, partition: u32) -> Self {
        self.in_namespace(&bind(self.base_namespace(), partition))
    }

    /// A caller for the namespace as a whole.
    pub(crate) fn unbound(&self) -> Self {
        self.in_namespace(self.base_namespace())
    }

    /// A caller that addresses a shard instead of a namespace. Shard 0 stores the lists of users,
    /// namespaces and members.
    pub(crate) fn at_shard(&self, id: u32) -> Self {
        Self {
            router: Arc::new(self.router.to(Target::Shard(id))),
            ..self.clone()
        }
    }

    /// The deadline of a call that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// Sends a write to the leader. If an unanswered attempt may have been applied, the error
    /// reports an unknown outcome.
    pub(crate) async fn write<Q: Unary>(&self, request: Q) -> Result<Q::Answer, Error> {
        let answer = self
            .call_leader(self.deadline(), Call::of(&request))
            .await
            .map_err(Failed::into_write_error)?;
        decode(answer).map_err(Error::unknown)
    }

    /// [`Caller::write`] for a request that removes something. No attempt takes effect after a
    /// later one, or long after this future is dropped.
    pub(crate) async fn remove<Q: Unary>(&self, request: Q) -> Result<Q::Answer, Error> {
        let answer = self
            .call_leader_with_expiry(ATTEMPT_FIRST, Call::of(&request))
            .await;
        decode(answer.map_err(Failed::into_write_error)?).map_err(Error::unknown)
    }

    /// [`Caller::remove`] for a request that takes the server seconds.
    pub(crate) async fn remove_with_long_timeout<Q: Unary>(
        &self,
        request: Q,
    ) -> Result<Q::Answer, Error> {
        let answer = self
            .call_leader_with_expiry(ATTEMPT_MAX, Call::of(&request))
            .await;
        decode(answer.map_err(Failed::into_write_error)?).map_err(Error::unknown)
    }

    /// [`Caller::write`] for a request that takes the server seconds.
    pub(crate) async fn write_with_long_timeout<Q: Unary>(
        &self,
        request: Q,
    ) -> Result<Q::Answer, Error> {
        let answer = self
            .call_leader_with_timeout(self.deadline(), ATTEMPT_MAX, Call::of(&request))
            .await;
        decode(answer.map_err(Failed::into_write_error)?).map_err(Error::unknown)
    }

    /// [`Caller::write`] for a request that registers `credentials`. If the response is lost, this
    /// logs in with those credentials to learn whether the request was applied. A retry would not
    /// reveal that: if the request created the first user, the retry is refused as unauthenticated.
    pub(crate) async fn register_credentials<Q: Unary>(
        &self,
        request: Q,
        credentials: Option<CredentialSource>,
    ) -> Result<(), Error> {
        let Err(error) = self.write(request).await else {
            return Ok(());
        };
        let is_proof = match credentials {
            // A successful login alone proves nothing: the user may already have had this password.
            Some(CredentialSource::Password(..)) => {
                error.reason() == Some(&Reason::Unauthenticated)
            }
            Some(_) => error.reason().is_some(),
            None => false,
        };
        if is_proof && matches!(error, Error::Unknown { .. }) {
            let router = Arc::new(self.router.with_credentials(Credentials::new(credentials)?));
            let me = Self {
                router,
                ..self.clone()
            }
            .read(v1::WhoAmIRequest {})
            .await;
            if me.is_ok_and(|me| me.user.is_some() && !me.certificate) {
                return Ok(());
            }
        }
        Err(error)
    }

    /// Sends a read to the leader.
    pub(crate) async fn read<Q: Unary>(&self, request: Q) -> Result<Q::Answer, Error> {
        self.read_with_deadline(self.deadline(), request).await
    }

    /// Sends a read to the leader, with an explicit deadline.
    pub(crate) async fn read_with_deadline<Q: Unary>(
        &self,
        deadline: Instant,
        request: Q,
    ) -> Result<Q::Answer, Error> {
        decode(
            self.call_leader(deadline, Call::of(&request))
                .await
                .map_err(|failed| *failed.error)?,
        )
    }

    /// Sends a read that any node can serve.
    pub(crate) async fn read_anywhere<Q: Unary>(&self, request: Q) -> Result<Q::Answer, Error> {
        decode(self.call_any_node(None, Call::of(&request)).await?)
    }

    /// Sends a read to one specific node.
    pub(crate) async fn read_at<Q: Unary>(
        &self,
        node: Address,
        request: Q,
    ) -> Result<Q::Answer, Error> {
        decode(self.call_any_node(Some(node), Call::of(&request)).await?)
    }

    /// Asks every known node once. Those that fail or are too slow are left out.
    pub(crate) async fn read_everywhere<Q: Unary>(
        &self,
        attempt_timeout: Duration,
        request: Q,
    ) -> Vec<(Address, Q::Answer)> {
        let call = Call::of(&request);
        let answers = self
            .router
            .call_each(attempt_timeout.min(self.timeout), |channel| {
                call.send(channel)
            })
            .await;
        answers
            .into_iter()
            .filter_map(|(node, answer)| Some((node, decode(answer).ok()?)))
            .collect()
    }

    // Sends the call to the leader. The future is boxed, so that it is compiled once and does not
    // enlarge every future that awaits it.
    fn call_leader(&self, deadline: Instant, call: Call) -> BoxFuture<'_, Result<Bytes, Failed>> {
        self.call_leader_with_timeout(deadline, ATTEMPT_FIRST, call)
    }

    fn call_leader_with_timeout(
        &self,
        deadline: Instant,
        attempt_timeout: Duration,
        call: Call,
    ) -> BoxFuture<'_, Result<Bytes, Failed>> {
        Box::pin(async move {
            Ok(self
                .router
                .call_with_link(deadline, attempt_timeout, |channel, _| call.send(channel))
                .await?
                .value)
        })
    }

    fn call_leader_with_expiry(
        &self,
        attempt_timeout: Duration,
        call: Call,
    ) -> BoxFuture<'_, Result<Bytes, Failed>> {
        Box::pin(async move {
            let call = ExpiringCall::new(call);
            let attempt = |channel, _| call.send(channel);
            let called = (self.router).call_with_link(self.deadline(), attempt_timeout, attempt);
            Ok(called.await?.value)
        })
    }

    fn call_any_node(
        &self,
        only: Option<Address>,
        call: Call,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            self.router
                .call_any(only, self.deadline(), |channel| call.send(channel))
                .await
        })
    }
}

/// A request that is encoded once for all attempts.
struct Call {
    path: &'static str,
    request: Bytes,
}

impl Call {
    fn of<Q: Unary>(request: &Q) -> Call {
        Call {
            path: Q::PATH,
            request: request.encode_to_vec().into(),
        }
    }

    async fn send(&self, channel: Channel) -> Result<Bytes, Status> {
        self.send_with(channel, MetadataMap::new()).await
    }

    async fn send_with(&self, channel: Channel, metadata: MetadataMap) -> Result<Bytes, Status> {
        let mut grpc = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        grpc.ready()
            .await
            .map_err(|error| Status::unknown(format!("the channel is not ready: {error}")))?;
        let request = Request::from_parts(metadata, Extensions::new(), self.request.clone());
        let path = PathAndQuery::from_static(self.path);
        Ok(grpc.unary(request, path, Encoded).await?.into_inner())
    }
}

fn decode<A: Message + Default>(answer: Bytes) -> Result<A, Error> {
    A::decode(answer).map_err(|error| Error::Protocol(error.to_string()))
}
