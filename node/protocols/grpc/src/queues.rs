//! gRPC handlers for the `Queues` service: queue management and message inspection.

use std::pin::Pin;

use futures::{Stream, StreamExt as _};
use quorate_machine::command::{CreateQueue, Reschedule, UpdateQueue};
use quorate_machine::read::{Page, Peeked, QueueInfo, Stat, State, Stored, Trace, TraceEvent};
use quorate_machine::tables;
use quorate_proto::v1;
use quorate_proto::v1::queues_server::Queues;
use quorate_service::Target;
use quorate_service::admin::queues::Peek;
use quorate_service::messages::read::Wanted;
use tonic::{Request, Response, Status};

use super::credentials::{connection, credentials};
use super::status::Failure;
use super::{Api, convert, settings};

#[tonic::async_trait]
impl Queues for Api {
    type ReadStream = Pin<Box<dyn Stream<Item = Result<v1::ReadResponse, Status>> + Send>>;

    async fn read(
        &self,
        request: Request<v1::ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let caller = credentials(&request);
        let connection = connection(&request);
        let v1::ReadRequest {
            namespace,
            queue,
            start,
            count,
            follow,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let share = self.count_connection(&context, connection.filter(|_| follow))?;
        let wanted = Wanted {
            queue,
            start: settings::start_in(start),
            count,
            follow,
        };
        let pages = self.0.read(&context, wanted).await.map_err(Failure::from)?;
        let parts = pages.map(move |page| {
            let _held = &share;
            page.map(page_out).map_err(|e| Failure::from(e).into())
        });
        Ok(super::large_stream::streaming_response(parts))
    }

    async fn create(
        &self,
        request: Request<v1::CreateQueueRequest>,
    ) -> Result<Response<v1::CreateQueueResponse>, Status> {
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self.admit(&caller, request.namespace.clone()).await?;
        let partitions = request.partitions;
        let command = create_in(request)?;
        let created = self
            .0
            .create_partitioned_queue(&context, command, partitions)
            .await;
        let (queue, created) = created.map_err(Failure::from)?;
        Ok(Response::new(v1::CreateQueueResponse {
            queue: Some(queue_out(queue)),
            created,
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListQueuesRequest>,
    ) -> Result<Response<v1::ListQueuesResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListQueuesRequest {
            namespace,
            after,
            limit,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .queues(&context, &after, limit)
            .await
            .map_err(Failure::from)?;
        let ((queues, more), applied_index) = found;
        let queues = queues.into_iter().map(queue_out).collect();
        self.budgeted_response(
            &context,
            v1::ListQueuesResponse {
                queues,
                more,
                applied_index,
            },
        )
    }

    async fn show(
        &self,
        request: Request<v1::ShowQueueRequest>,
    ) -> Result<Response<v1::ShowQueueResponse>, Status> {
        let caller = credentials(&request);
        let v1::ShowQueueRequest {
            namespace,
            name,
            check,
            partitions_only,
        } = request.into_inner();
        if partitions_only {
            let target = Target::NamespaceIn(namespace, caller.shard);
            let context = self
                .0
                .admit_poll(&caller.credentials, target)
                .await
                .map_err(Failure::from)?;
            let (found, applied_index) =
                self.0.queue(&context, &name).await.map_err(Failure::from)?;
            let queue = v1::Queue {
                name,
                partitions: queue_out(found).partitions,
                ..Default::default()
            };
            let shown = v1::ShowQueueResponse {
                queue: Some(queue),
                applied_index,
                ..Default::default()
            };
            return Ok(Response::new(shown));
        }
        let context = self.admit(&caller, namespace).await?;
        let found = self.0.queue(&context, &name).await.map_err(Failure::from)?;
        let (queue, applied_index) = found;
        let (warnings, forwarded_from) = match check {
            true => self
                .0
                .check_queue(&context, &name)
                .await
                .map_err(Failure::from)?,
            false => Default::default(),
        };
        self.budgeted_response(
            &context,
            v1::ShowQueueResponse {
                queue: Some(queue_out(queue)),
                applied_index,
                warnings,
                forwarded_from,
            },
        )
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteQueueRequest>,
    ) -> Result<Response<v1::DeleteQueueResponse>, Status> {
        let caller = credentials(&request);
        let v1::DeleteQueueRequest { namespace, name } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        self.0
            .delete_queue(&context, name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::DeleteQueueResponse {}))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateQueueRequest>,
    ) -> Result<Response<v1::UpdateQueueResponse>, Status> {
        let caller = credentials(&request);
        let v1::UpdateQueueRequest {
            namespace,
            name,
            settings,
            revision,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (queue, routes) = settings::queue_in(settings)?;
        let command = UpdateQueue {
            name,
            queue,
            revision,
            routes,
            ..UpdateQueue::default()
        };
        let revision = self
            .0
            .update_queue(&context, command)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::UpdateQueueResponse { revision }))
    }

    async fn repartition(
        &self,
        request: Request<v1::RepartitionRequest>,
    ) -> Result<Response<v1::RepartitionResponse>, Status> {
        let caller = credentials(&request);
        let v1::RepartitionRequest {
            namespace,
            name,
            partitions,
            remap_keys,
            is_raise,
            release,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let done = match remap_keys && is_raise {
            _ if release => self.0.release_partitions(&context, name, partitions).await,
            true => self.0.raise_partitions(&context, name, partitions).await,
            false => {
                self.0
                    .repartition(&context, name, partitions, remap_keys)
                    .await
            }
        };
        done.map_err(Failure::from)?;
        Ok(Response::new(v1::RepartitionResponse {}))
    }

    async fn purge(
        &self,
        request: Request<v1::PurgeQueueRequest>,
    ) -> Result<Response<v1::PurgeQueueResponse>, Status> {
        let caller = credentials(&request);
        let v1::PurgeQueueRequest { namespace, name } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        self.0
            .purge_queue(&context, name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::PurgeQueueResponse {}))
    }

    async fn reschedule(
        &self,
        request: Request<v1::RescheduleRequest>,
    ) -> Result<Response<v1::RescheduleResponse>, Status> {
        let caller = credentials(&request);
        let v1::RescheduleRequest {
            namespace,
            queue,
            position,
            deliver_at_ms,
            id,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let command = Reschedule {
            queue,
            position,
            deliver_at_ms,
            id,
            ..Reschedule::default()
        };
        self.0
            .reschedule(&context, command)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::RescheduleResponse {}))
    }

    async fn peek(
        &self,
        request: Request<v1::PeekRequest>,
    ) -> Result<Response<v1::PeekResponse>, Status> {
        let caller = credentials(&request);
        let v1::PeekRequest {
            namespace,
            queue,
            subscription,
            from_position,
            count,
            state,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let peek = Peek {
            queue,
            subscription,
            from_position,
            count,
            state: state_in(state)?,
        };
        let found = self.0.peek(&context, peek).await.map_err(Failure::from)?;
        let ((messages, next_position), applied_index) = found;
        let messages = messages
            .into_iter()
            .map(peeked_out)
            .collect::<Result<_, _>>()?;
        self.budgeted_response(
            &context,
            v1::PeekResponse {
                messages,
                next_position,
                applied_index,
            },
        )
    }

    async fn stat(
        &self,
        request: Request<v1::StatRequest>,
    ) -> Result<Response<v1::StatResponse>, Status> {
        let caller = credentials(&request);
        let v1::StatRequest {
            namespace,
            queue,
            subscription,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .stat(&context, &queue, subscription)
            .await
            .map_err(Failure::from)?;
        let (stat, applied_index) = found;
        let in_transit = self
            .0
            .in_transit(&context, &queue)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::StatResponse {
            in_transit,
            ..stat_out(&stat, applied_index)
        }))
    }

    async fn message_status(
        &self,
        request: Request<v1::MessageStatusRequest>,
    ) -> Result<Response<v1::MessageStatusResponse>, Status> {
        let caller = credentials(&request);
        let v1::MessageStatusRequest {
            namespace,
            queue,
            subscription,
            id,
            wait_ms,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .message_status(&context, (&queue, &subscription), &id, wait_ms)
            .await;
        let (found, applied_index) = found.map_err(Failure::from)?;
        let mut response = v1::MessageStatusResponse {
            applied_index,
            ..Default::default()
        };
        if let Some(status) = found {
            response.message = Some(peeked_out(status.message)?);
            response.progress = status.progress;
            if let Some(finished) = status.finished {
                response.outcome = convert::name_of(finished.outcome);
                response.finished_at_ms = finished.at_ms;
                response.result = finished.result;
            }
        }
        self.budgeted_response(&context, response)
    }

    async fn trace(
        &self,
        request: Request<v1::TraceRequest>,
    ) -> Result<Response<v1::TraceResponse>, Status> {
        let caller = credentials(&request);
        let v1::TraceRequest {
            namespace,
            queue,
            position,
            from,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .trace(&context, &queue, position, from)
            .await
            .map_err(Failure::from)?;
        let (Trace { events, next }, applied_index) = found;
        let events = events.into_iter().map(event_out).collect();
        self.budgeted_response(
            &context,
            v1::TraceResponse {
                events,
                next,
                applied_index,
            },
        )
    }
}

fn page_out(page: Page) -> v1::ReadResponse {
    let message = |Stored {
                       position,
                       published_at_ms,
                       due_ms,
                       message,
                   }| v1::StoredMessage {
        due_at_ms: due_ms.unwrap_or(0),
        position,
        published_at_ms,
        message,
    };
    let messages = page.messages.into_iter().map(message).collect();
    let missing = page
        .missing
        .into_iter()
        .map(|(from, to)| v1::Missing { from, to })
        .collect();
    v1::ReadResponse {
        messages,
        from: page.from,
        next: page.next,
        missing,
    }
}

pub(super) fn create_in(request: v1::CreateQueueRequest) -> Result<CreateQueue, Failure> {
    let (settings, filter, forward) = settings::settings_in(request.default_subscription)?;
    let (queue, routes) = settings::queue_in(request.settings)?;
    Ok(CreateQueue {
        name: request.name,
        settings,
        queue,
        filter,
        routes,
        forward,
        ..CreateQueue::default()
    })
}

pub(super) fn queue_out(queue: QueueInfo) -> v1::Queue {
    v1::Queue {
        name: queue.name,
        default_subscription: queue
            .settings
            .map(|(settings, filter, forward)| settings::settings_out(&settings, filter, forward)),
        created_at_ms: queue.created_at_ms,
        settings: Some(settings::queue_out(&queue.queue, queue.routes)),
        revision: queue.revision,
        partitions: queue.partitions,
        is_topic: queue.is_log,
        stat: queue.stat.map(|stat| stat_out(&stat, 0)),
    }
}

/// Converts a subscription's statistics. Pass 0 as `applied_index` if the enclosing response
/// carries the index itself.
pub(super) fn stat_out(stat: &Stat, applied_index: u64) -> v1::StatResponse {
    v1::StatResponse {
        length: stat.length,
        ready: stat.ready,
        leased: stat.leased,
        delayed: stat.delayed,
        retrying: stat.retrying,
        parked: stat.parked,
        bytes: stat.bytes,
        first_position: stat.first_position,
        last_position: stat.last_position,
        oldest_age_ms: stat.oldest_age_ms,
        consumers: stat.consumers,
        applied_index,
        expired: stat.counts.expired,
        discarded: stat.counts.discarded,
        unseen: stat.unseen,
        dropped: stat.counts.dropped,
        forwarded: stat.counts.forwarded,
        not_forwarded: stat.counts.not_forwarded,
        acknowledged: stat.counts.acknowledged,
        failed: stat.counts.failed,
        in_transit: 0,
        saved_bytes: stat.saved_bytes,
    }
}

/// Converts the message state that a peek filters by. `None` means every state except done.
fn state_in(state: i32) -> Result<Option<State>, Failure> {
    Ok(match v1::MessageState::try_from(state) {
        Ok(v1::MessageState::Unspecified) => None,
        Ok(v1::MessageState::Ready) => Some(State::Ready),
        Ok(v1::MessageState::Leased) => Some(State::Leased),
        Ok(v1::MessageState::Delayed) => Some(State::Delayed),
        Ok(v1::MessageState::Retrying) => Some(State::Retrying),
        Ok(v1::MessageState::Parked) => Some(State::Parked),
        Ok(v1::MessageState::Done) => Some(State::Done),
        Err(_) => {
            return Err(Failure::not_known(
                "state",
                "ready, leased, delayed, retrying, parked, done",
            ));
        }
    })
}

fn peeked_out(peeked: Peeked) -> Result<v1::PeekedMessage, Failure> {
    let state = match peeked.state {
        State::Ready => v1::MessageState::Ready,
        State::Leased => v1::MessageState::Leased,
        State::Delayed => v1::MessageState::Delayed,
        State::Retrying => v1::MessageState::Retrying,
        State::Parked => v1::MessageState::Parked,
        State::Done => v1::MessageState::Done,
    };
    Ok(v1::PeekedMessage {
        position: peeked.position,
        state: state.into(),
        attempt: peeked.attempt,
        published_at_ms: peeked.published_at_ms,
        token: peeked.token,
        due_at_ms: peeked.due_at_ms,
        message: Some(convert::message_out(peeked.message)?),
        failures: peeked.failures.into_iter().map(failure_out).collect(),
        consumer: peeked.consumer,
        with_key: peeked.with_key,
    })
}

fn failure_out(failure: tables::Failure) -> v1::MessageFailure {
    let tables::Failure {
        time_ms,
        attempt,
        reason,
        stack,
    } = failure;
    v1::MessageFailure {
        time_ms,
        attempt,
        reason,
        stack,
    }
}

fn event_out(event: TraceEvent) -> v1::MessageEvent {
    let name = convert::name_of(event.kind);
    let TraceEvent {
        time_ms,
        subscription,
        consumer,
        token,
        attempt,
        name: of,
        user,
        reason,
        ..
    } = event;
    v1::MessageEvent {
        time_ms,
        event: name,
        subscription,
        consumer,
        token,
        attempt,
        name: of,
        user,
        reason,
    }
}
