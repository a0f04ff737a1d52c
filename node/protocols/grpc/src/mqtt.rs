//! gRPC handlers for the `MqttSessions` service: the stored sessions of MQTT clients.

use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_proto::v1;
use quorate_proto::v1::mqtt_sessions_server::MqttSessions;
use quorate_service::error::QueryError;
use quorate_service::mqtt::{Connection, Copied, HoldEvent, Open, Opened, Subscription, Will};
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::{connection, credentials};
use super::status::Failure;

type Events = BoxStream<'static, Result<v1::MqttSessionEvent, Status>>;

#[tonic::async_trait]
impl MqttSessions for Api {
    type OpenStream = Events;

    async fn open(
        &self,
        request: Request<v1::OpenMqttSessionRequest>,
    ) -> Result<Response<Events>, Status> {
        let transport = connection(&request);
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self.admit(&caller, request.namespace).await?;
        let open = Open {
            clean_start: request.clean_start,
            expiry_seconds: request.expiry_seconds,
            will: request.will.map(|will| Will {
                topic: will.topic,
                message: will.message,
                retain: will.retain,
                delay_seconds: will.delay_seconds,
            }),
            resume: request.resume,
            age_ms: request.age_ms,
            earliest_ms: request.earliest_ms,
            transport,
        };
        let connection = connection_in(request.holder);
        let opened = self.0.open_mqtt_session(&context, &connection, open).await;
        Ok(Response::new(match opened.map_err(Failure::from)? {
            Some(opened) => session_events(opened),
            None => {
                let event = v1::MqttSessionEvent {
                    now_ms: self.0.mqtt_time_ms(&context),
                    ..session_lost_event()
                };
                stream::iter([Ok(event)]).boxed()
            }
        }))
    }

    async fn close(
        &self,
        request: Request<v1::CloseMqttSessionRequest>,
    ) -> Result<Response<v1::CloseMqttSessionResponse>, Status> {
        let caller = credentials(&request);
        let v1::CloseMqttSessionRequest {
            namespace,
            holder,
            discard_will,
            expiry_seconds,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        self.0
            .close_mqtt_session(
                &context,
                &connection_in(holder),
                discard_will,
                expiry_seconds,
            )
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::CloseMqttSessionResponse {}))
    }

    async fn subscribe(
        &self,
        request: Request<v1::MqttSubscribeRequest>,
    ) -> Result<Response<v1::MqttSubscribeResponse>, Status> {
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self.admit(&caller, request.namespace).await?;
        let given = request.subscription.unwrap_or_default();
        let subscription = Subscription {
            filter: given.filter,
            options: given.options,
            identifier: given.identifier,
            is_withheld: false,
        };
        let connection = connection_in(request.holder);
        let (version, needs_retained) = self
            .0
            .mqtt_subscribe(&context, &connection, subscription, given.needs_retained)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::MqttSubscribeResponse {
            version,
            needs_retained,
        }))
    }

    async fn unsubscribe(
        &self,
        request: Request<v1::MqttUnsubscribeRequest>,
    ) -> Result<Response<v1::MqttUnsubscribeResponse>, Status> {
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self.admit(&caller, request.namespace).await?;
        let version = self
            .0
            .mqtt_unsubscribe(&context, &connection_in(request.holder), &request.filter)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::MqttUnsubscribeResponse { version }))
    }

    async fn copy_retained(
        &self,
        request: Request<v1::CopyRetainedRequest>,
    ) -> Result<Response<v1::CopyRetainedResponse>, Status> {
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self.admit(&caller, request.namespace).await?;
        let connection = connection_in(request.holder);
        let copied = self
            .0
            .copy_retained(&context, &connection, &request.filter)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::CopyRetainedResponse {
            done: copied == Copied::All,
            blocked: copied == Copied::Nothing,
        }))
    }
}

fn connection_in(holder: Option<v1::MqttHolder>) -> Connection {
    let holder = holder.unwrap_or_default();
    Connection {
        client_id: holder.client_id,
        number: holder.connection,
    }
}

fn session_lost_event() -> v1::MqttSessionEvent {
    v1::MqttSessionEvent {
        lost: true,
        ..v1::MqttSessionEvent::default()
    }
}

/// The event stream of an opened MQTT session. If another connection takes over the session, the
/// server sends an event but leaves this stream open. The new connection waits until the old one
/// has closed the stream.
fn session_events(opened: Opened) -> Events {
    let subscriptions = opened.subscriptions.into_iter();
    let subscriptions = subscriptions.map(|it| v1::MqttSubscription {
        needs_retained: opened.needs_retained.contains(&it.filter),
        filter: it.filter,
        options: it.options,
        identifier: it.identifier,
        withheld: it.is_withheld,
    });
    let first = v1::MqttSessionEvent {
        present: opened.present,
        version: opened.version,
        subscriptions: subscriptions.collect(),
        packets: opened.packets,
        ..v1::MqttSessionEvent::default()
    };
    let rest = stream::unfold(opened.hold, |mut hold| async move {
        let event = match hold.next().await {
            Ok(HoldEvent::Evicted) => Ok(session_lost_event()),
            Ok(HoldEvent::NeedsConsumer) => Ok(v1::MqttSessionEvent {
                needs_consumer: true,
                ..v1::MqttSessionEvent::default()
            }),
            Err(why) => Err(Failure::from(QueryError::from(why)).into()),
        };
        Some((event, hold))
    });
    stream::iter([Ok(first)]).chain(rest).boxed()
}
