//! gRPC handler for the `Consumer` service: the stream that delivers and settles messages.

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::Attach;
use quorate_proto::v1;
use quorate_proto::v1::consumer_server::Consumer;
use quorate_proto::v1::receive_request::Request as Req;
use quorate_proto::v1::receive_response::Response as Res;
use quorate_service::messages::consume::{self, Delivery, Event, Urgency};
use quorate_service::messages::settle;
use tonic::{Request, Response, Status, Streaming};

use super::credentials::{connection, credentials};
use super::status::Failure;
use super::{Api, convert, convert_requests, large_stream, request_stream, settings};

#[tonic::async_trait]
impl Consumer for Api {
    type ReceiveStream = Pin<Box<dyn Stream<Item = Result<v1::ReceiveResponse, Status>> + Send>>;

    async fn receive(
        &self,
        request: Request<Streaming<v1::ReceiveRequest>>,
    ) -> Result<Response<Self::ReceiveStream>, Status> {
        let caller = credentials(&request);
        let connection = connection(&request);
        let mut stream = request_stream::decode_messages(request);
        let Some(Req::Attach(attach)) = stream.next().await.transpose()?.and_then(|r| r.request)
        else {
            return Err(
                Failure::invalid("the first request of a receive stream must be `attach`").into(),
            );
        };
        let context = self.admit(&caller, attach.namespace.clone()).await?;
        let needs_leases = attach.needs_leases;
        let attach = attach_in(attach);
        let share = self.count_connection(&context, connection)?;
        let events = self
            .0
            .consume_with(
                &context,
                attach,
                needs_leases,
                convert_requests(stream, request_in),
            )
            .await;
        let responses = events.map_err(Failure::from)?.map(move |event| {
            let _held = &share;
            match event {
                Ok(event) => Ok(v1::ReceiveResponse {
                    response: Some(event_out(event)),
                }),
                Err(ended) => Err(Failure::ended(ended).into()),
            }
        });
        Ok(large_stream::streaming_response(responses))
    }
}

/// Converts an attach request. The namespace comes from the request context.
fn attach_in(attach: v1::Attach) -> Attach {
    let v1::Attach {
        queue,
        subscription,
        session,
        credit,
        session_timeout_ms,
        name,
        credit_bytes,
        role,
        ..
    } = attach;
    // Copy the session name, because a slice would keep the whole request in memory for as long as
    // the stream is open.
    let session = Bytes::copy_from_slice(&session);
    Attach {
        queue,
        subscription,
        session,
        credit,
        session_timeout_ms,
        name,
        credit_bytes,
        role,
        priority: attach.priority,
        discards: attach.discards,
        executes_runs: attach.executes_runs,
        ..Attach::default()
    }
}

fn request_in(request: v1::ReceiveRequest) -> Result<consume::Request, Failure> {
    match request.request {
        Some(Req::Settle(v1::Settle {
            id,
            ranges,
            with_next,
        })) => {
            settle::check_count(ranges.len())?;
            let ranges = ranges.into_iter().map(convert::range_in).collect();
            let urgency = if with_next {
                Urgency::WithNext
            } else {
                Urgency::AtOnce
            };
            Ok(consume::Request::Settle {
                id,
                ranges,
                urgency,
            })
        }
        Some(Req::Credit(v1::Credit { credit })) => Ok(consume::Request::Credit(credit)),
        Some(Req::Detach(v1::Detach {})) => Ok(consume::Request::Detach),
        Some(Req::Attach(_)) | None => Err(Failure::invalid(
            "only `settle`, `credit` and `detach` requests may follow `attach`",
        )),
    }
}

fn event_out(event: Event) -> Res {
    match event {
        Event::Attached {
            resumed,
            settings,
            now_ms,
            holds_others,
        } => {
            let lease_ms = settings.lease_ms;
            let auto_ack = settings.auto_ack;
            let order = settings::order_out(&settings).into();
            Res::Attached(v1::Attached {
                resumed,
                lease_ms,
                order,
                auto_ack,
                now_ms,
                holds_others,
            })
        }
        Event::Deliveries { deliveries, now_ms } => {
            let deliveries = deliveries.into_iter().map(delivery_out).collect();
            Res::Deliveries(v1::Deliveries { deliveries, now_ms })
        }
        Event::Settled {
            id,
            settled,
            now_ms,
        } => Res::Settled(convert::settled_out(id, settled, now_ms)),
        Event::Credit(credit) => Res::Credit(v1::CreditSet { credit }),
        Event::Revoked { lease, is_removed } => Res::Revoked(v1::Revoked {
            is_removed,
            ..convert::revoked_out(&lease)
        }),
        Event::Detached => Res::Detached(v1::Detached {}),
    }
}

fn delivery_out(delivery: Delivery) -> v1::Delivery {
    let Delivery {
        position,
        token,
        attempt,
        redelivered,
        published_at_ms,
        lease_left_ms,
        message,
    } = delivery;
    v1::Delivery {
        position,
        token,
        attempt,
        redelivered,
        published_at_ms,
        lease_left_ms,
        message,
    }
}
