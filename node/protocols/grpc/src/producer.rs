//! gRPC handlers for the `Producer` service: the publish stream and the list of producer sessions.

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::OpenProducer;
use quorate_machine::read::ProducerInfo;
use quorate_proto::v1;
use quorate_proto::v1::producer_server::Producer;
use quorate_proto::v1::publish_request::Request as Req;
use quorate_proto::v1::publish_response::Response as Res;
use quorate_service::messages::produce::{Answer, Batch};
use tonic::{Request, Response, Status, Streaming};

use super::compressed::{decompressed, has_decompression_memory};
use super::credentials::{connection, credentials};
use super::status::Failure;
use super::{Api, convert, convert_requests, request_stream};

#[tonic::async_trait]
impl Producer for Api {
    type PublishStream = Pin<Box<dyn Stream<Item = Result<v1::PublishResponse, Status>> + Send>>;

    async fn publish(
        &self,
        request: Request<Streaming<v1::PublishRequest>>,
    ) -> Result<Response<Self::PublishStream>, Status> {
        let caller = credentials(&request);
        let connection = connection(&request);
        let mut stream = request_stream::decode_messages(request);
        let Some(Req::Open(open)) = stream.next().await.transpose()?.and_then(|r| r.request) else {
            return Err(
                Failure::invalid("the first request of a publish stream must be `open`").into(),
            );
        };
        let context = self.admit(&caller, open.namespace.clone()).await?;
        let queue = open.queue.clone();
        let share = self.count_connection(&context, connection)?;
        let stream = decompressed(stream, self.0.request_budgets(), context.owner());
        let batches = convert_requests(stream, |request: v1::PublishRequest| {
            match request.request {
                Some(Req::Batch(batch)) => Ok(batch_in(batch)),
                Some(Req::Open(_) | Req::CompressedBatch(_)) | None => {
                    Err(Failure::invalid("only `batch` requests may follow `open`"))
                }
            }
        });
        let produced = self.0.produce(&context, open_in(open), batches).await;
        let (opened, answers) = produced.map_err(Failure::from)?;
        let opened = Ok(Res::Opened(v1::ProducerOpened {
            accepts_compressed: has_decompression_memory(self.0.request_budgets(), context.owner()),
            ..convert::opened_out(opened, self.0.partitions_hint(&context, &queue))
        }));
        let service = self.0.clone();
        let answers = answers.map(move |answer| match answer {
            Ok(answer) => Ok(answer_out(answer, || {
                service.partitions_hint(&context, &queue)
            })),
            Err(e) => Err(Failure::ended(e).into()),
        });
        let responses = futures::stream::once(std::future::ready(opened)).chain(answers);
        let wrapped = responses.map(move |response| {
            let _held = &share;
            response.map(|response| v1::PublishResponse {
                response: Some(response),
            })
        });
        Ok(Response::new(Box::pin(wrapped)))
    }

    async fn list(
        &self,
        request: Request<v1::ListProducersRequest>,
    ) -> Result<Response<v1::ListProducersResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListProducersRequest {
            namespace,
            after,
            limit,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .producers(&context, &after, limit)
            .await
            .map_err(Failure::from)?;
        let ((sessions, more), applied_index) = found;
        let sessions = sessions.into_iter().map(session_out).collect();
        self.budgeted_response(
            &context,
            v1::ListProducersResponse {
                sessions,
                more,
                applied_index,
            },
        )
    }
}

/// Converts a request to open a session. The namespace comes from the request context.
pub(super) fn open_in(open: v1::OpenProducer) -> OpenProducer {
    let v1::OpenProducer {
        session,
        ttl_ms,
        holder,
        resume,
        ..
    } = open;
    // Copy the holder id, because a slice would keep the whole request in memory for as long as the
    // stream is open.
    let holder = Bytes::copy_from_slice(&holder);
    OpenProducer {
        session,
        ttl_ms,
        holder,
        resume,
        ..OpenProducer::default()
    }
}

fn batch_in(batch: v1::PublishBatch) -> Batch {
    let v1::PublishBatch {
        queue,
        first_seq,
        acked_seq,
        messages,
        close,
    } = batch;
    Batch {
        queue,
        first_seq,
        acked_seq,
        messages,
        close,
    }
}

fn answer_out(answer: Answer, partitions: impl FnOnce() -> u32) -> Res {
    let Answer {
        first_seq,
        count,
        outcome,
    } = answer;
    match outcome {
        Ok(positions) => {
            let is_relayed = positions.iter().any(|run| run.first_position == 0);
            let partitions = if is_relayed { partitions() } else { 0 };
            Res::Receipt(v1::Receipt {
                first_seq,
                positions: convert::positions_out(positions),
                partitions,
            })
        }
        Err(e) => {
            let refusal = Some(Failure::from(e).into_refusal());
            Res::Refused(v1::PublishRefused {
                first_seq,
                count,
                refusal,
            })
        }
    }
}

fn session_out(session: ProducerInfo) -> v1::ProducerSession {
    let ProducerInfo {
        name,
        epoch,
        last_seq,
        acked_seq,
        used_at_ms,
        ttl_ms,
    } = session;
    v1::ProducerSession {
        name,
        epoch,
        last_seq,
        acked_seq,
        used_at_ms,
        ttl_ms,
    }
}
