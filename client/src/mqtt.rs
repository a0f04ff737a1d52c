//! The calls of the nodes' MQTT gateway. They are not part of the client's stable interface.

use quorate_proto::unary::Unary;
use quorate_proto::v1;
use quorate_proto::v1::mqtt_sessions_client::MqttSessionsClient;
use tonic::{Status, Streaming};

use crate::calls::Caller;
use crate::error::Error;
use crate::router::ATTEMPT_MAX;

/// Calls the service `MqttSessions` on the leader of the client's namespace.
pub struct MqttSessions(pub(crate) Caller);

/// Keeps a connection the holder of its session until it is dropped.
pub struct MqttHold(Streaming<v1::MqttSessionEvent>);

impl MqttHold {
    /// Waits for the next event; `None` if the stream is lost.
    pub async fn next(&mut self) -> Option<v1::MqttSessionEvent> {
        self.0.message().await.ok()?
    }
}

impl MqttSessions {
    /// Opens or resumes a session.
    pub async fn open(
        &self,
        request: &v1::OpenMqttSessionRequest,
    ) -> Result<(v1::MqttSessionEvent, MqttHold), Error> {
        let attempt = |channel, _| async move {
            let mut client = MqttSessionsClient::new(channel);
            let mut stream = client.open(request.clone()).await?.into_inner();
            let first = stream.message().await?;
            let first = first.ok_or_else(|| Status::unavailable("the stream ended early"))?;
            Ok((first, MqttHold(stream)))
        };
        let call = (self.0.router).call_with_link(self.0.deadline(), ATTEMPT_MAX, attempt);
        Ok(Box::pin(call).await.map_err(|failed| *failed.error)?.value)
    }

    /// Makes one of the service's other calls.
    pub async fn call<Q: Unary>(&self, request: Q) -> Result<Q::Answer, Error> {
        self.0.write_with_long_timeout(request).await
    }
}
