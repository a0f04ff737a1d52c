//! gRPC handler for the `Topology` service.

use quorate_machine::command::{
    Binding, DeadLetter, DeclareQueue, Exchange, HeaderRule, Label, QueueOptions, ReadyLimit,
    RemoveQueue,
};
use quorate_machine::read::Bindings;
use quorate_proto::v1;
use quorate_proto::v1::topology_server::Topology;
use quorate_service::error::CommandError;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::credentials;
use super::queues::{create_in, queue_out};
use super::status::Failure;

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Topology for Api {
    async fn declare_queue(
        &self,
        request: Request<v1::DeclareQueueRequest>,
    ) -> Answer<v1::TopologyChanged> {
        let caller = credentials(&request);
        let v1::DeclareQueueRequest {
            queue,
            options,
            replace,
        } = request.into_inner();
        let context = self
            .admit(
                &caller,
                queue
                    .as_ref()
                    .map(|queue| queue.namespace.clone())
                    .unwrap_or_default(),
            )
            .await?;
        if queue.as_ref().is_some_and(|queue| queue.partitions > 1) {
            return Err(Failure::invalid(
                "partitions: create a partitioned queue with Queues.Create",
            )
            .into());
        }
        let command = DeclareQueue {
            create: create_in(queue.unwrap_or_default())?,
            options: options_in(options.unwrap_or_default()),
            replace,
        };
        changed_response(self.0.declare_queue(&context, command).await)
    }

    async fn get_queue(
        &self,
        request: Request<v1::GetDeclaredQueueRequest>,
    ) -> Answer<v1::DeclaredQueue> {
        let caller = credentials(&request);
        let v1::GetDeclaredQueueRequest { namespace, name } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (found, applied_index) = self
            .0
            .declared_queue(&context, &name)
            .await
            .map_err(Failure::from)?;
        let queue = Some(queue_out(found.info));
        let options = Some(options_out(found.options));
        Ok(Response::new(v1::DeclaredQueue {
            queue,
            options,
            consumers: found.consumers,
            applied_index,
        }))
    }

    async fn renew_queue(
        &self,
        request: Request<v1::RenewQueueRequest>,
    ) -> Answer<v1::TopologyChanged> {
        let caller = credentials(&request);
        let v1::RenewQueueRequest { namespace, name } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        changed_response(self.0.renew_queue(&context, name).await)
    }

    async fn remove_queue(
        &self,
        request: Request<v1::RemoveQueueRequest>,
    ) -> Answer<v1::TopologyChanged> {
        let caller = credentials(&request);
        let v1::RemoveQueueRequest {
            namespace,
            name,
            if_unused,
            if_empty,
        } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        let command = RemoveQueue {
            name,
            if_unused,
            if_empty,
            ..RemoveQueue::default()
        };
        changed_response(self.0.remove_queue(&context, command).await)
    }

    async fn declare_exchange(
        &self,
        request: Request<v1::DeclareExchangeRequest>,
    ) -> Answer<v1::TopologyChanged> {
        let caller = credentials(&request);
        let v1::DeclareExchangeRequest {
            namespace,
            exchange,
            replace,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let v1::Exchange {
            name,
            kind,
            auto_delete,
            internal,
            alternate,
            labels,
            delays,
        } = exchange.unwrap_or_default();
        let exchange = Exchange {
            kind,
            auto_delete,
            internal,
            alternate,
            labels: labels_in(labels),
            delays,
        };
        changed_response(
            self.0
                .declare_exchange(&context, name, exchange, replace)
                .await,
        )
    }

    async fn list_exchanges(
        &self,
        request: Request<v1::ListExchangesRequest>,
    ) -> Answer<v1::ListExchangesResponse> {
        let caller = credentials(&request);
        let v1::ListExchangesRequest {
            namespace,
            after,
            name,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = match name {
            Some(name) => self
                .0
                .exchange(&context, &name)
                .await
                .map(|one| (vec![(name, one)], false)),
            None => self.0.exchanges(&context, after).await,
        };
        let (found, more) = found.map_err(Failure::from)?;
        self.budgeted_response(
            &context,
            v1::ListExchangesResponse {
                exchanges: found.into_iter().map(exchange_out).collect(),
                more,
            },
        )
    }

    async fn remove_exchange(
        &self,
        request: Request<v1::RemoveExchangeRequest>,
    ) -> Answer<v1::TopologyChanged> {
        let caller = credentials(&request);
        let v1::RemoveExchangeRequest {
            namespace,
            name,
            if_unused,
        } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        changed_response(self.0.remove_exchange(&context, name, if_unused).await)
    }

    async fn bind(&self, request: Request<v1::BindRequest>) -> Answer<v1::TopologyChanged> {
        let caller = credentials(&request);
        let v1::BindRequest {
            namespace,
            binding,
            remove,
        } = request.into_inner();
        let context = self.admit_removal(&caller, namespace).await?;
        changed_response(
            self.0
                .bind(&context, binding_in(binding.unwrap_or_default()), remove)
                .await,
        )
    }

    async fn list_bindings(
        &self,
        request: Request<v1::ListBindingsRequest>,
    ) -> Answer<v1::ListBindingsResponse> {
        let caller = credentials(&request);
        let v1::ListBindingsRequest {
            namespace,
            name,
            to_queue,
            cursor,
            only_stopped,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let which = if to_queue {
            Bindings::ToQueue(&name)
        } else {
            Bindings::From(&name)
        };
        let page = match only_stopped {
            true => self.0.stopped_bindings(&context, which, &cursor).await,
            false => self.0.bindings(&context, which, &cursor).await,
        };
        let (found, cursor) = page.map_err(Failure::from)?;
        let bindings = found.into_iter().map(binding_out).collect();
        self.budgeted_response(
            &context,
            v1::ListBindingsResponse {
                bindings,
                cursor: cursor.into(),
                only_stopped,
            },
        )
    }
}

fn changed_response(result: Result<(), CommandError>) -> Answer<v1::TopologyChanged> {
    result.map_err(Failure::from)?;
    Ok(Response::new(v1::TopologyChanged {}))
}

fn exchange_out((name, exchange): (String, Exchange)) -> v1::Exchange {
    let Exchange {
        kind,
        auto_delete,
        internal,
        alternate,
        labels,
        delays,
    } = exchange;
    v1::Exchange {
        name,
        kind,
        auto_delete,
        internal,
        alternate,
        labels: labels_out(labels),
        delays,
    }
}

fn labels_in(labels: Vec<v1::Label>) -> Vec<Label> {
    labels
        .into_iter()
        .map(|v1::Label { name, value }| Label { name, value })
        .collect()
}

fn options_in(options: v1::QueueOptions) -> QueueOptions {
    let v1::QueueOptions {
        auto_delete,
        expires_ms,
        max_priority,
        key_header,
        id_header,
        ..
    } = options;
    let labels = labels_in(options.labels);
    let dead_letter = options.dead_letter.map(|to| DeadLetter {
        exchange: to.exchange,
        routing_key: to.routing_key,
    });
    let ready_limit = options.ready_limit.map(|it| ReadyLimit {
        zero_length: it.zero_length,
        zero_bytes: it.zero_bytes,
    });
    let single_active = options.single_active;
    let normal_priority = options.normal_priority;
    QueueOptions {
        labels,
        auto_delete,
        expires_ms,
        max_priority,
        key_header,
        dead_letter,
        id_header,
        ready_limit,
        single_active,
        normal_priority,
    }
}

fn binding_in(binding: v1::Binding) -> Binding {
    let v1::Binding {
        source,
        target,
        to_exchange,
        key,
        headers,
        match_any,
        labels,
    } = binding;
    let headers = headers
        .into_iter()
        .map(|v1::HeaderRule { name, value }| HeaderRule { name, value });
    Binding {
        source,
        target,
        to_exchange,
        key,
        headers: headers.collect(),
        match_any,
        labels: labels_in(labels),
    }
}

fn labels_out(labels: Vec<Label>) -> Vec<v1::Label> {
    labels
        .into_iter()
        .map(|Label { name, value }| v1::Label { name, value })
        .collect()
}

fn options_out(options: QueueOptions) -> v1::QueueOptions {
    let QueueOptions {
        auto_delete,
        expires_ms,
        max_priority,
        key_header,
        id_header,
        ..
    } = options;
    let labels = labels_out(options.labels);
    let dead_letter = options.dead_letter.map(|to| v1::DeadLetter {
        exchange: to.exchange,
        routing_key: to.routing_key,
    });
    let ready_limit = options.ready_limit.map(|it| v1::ReadyLimit {
        zero_length: it.zero_length,
        zero_bytes: it.zero_bytes,
    });
    let single_active = options.single_active;
    let normal_priority = options.normal_priority;
    v1::QueueOptions {
        labels,
        auto_delete,
        expires_ms,
        max_priority,
        key_header,
        dead_letter,
        id_header,
        ready_limit,
        single_active,
        normal_priority,
    }
}

fn binding_out(binding: Binding) -> v1::Binding {
    let Binding {
        source,
        target,
        to_exchange,
        key,
        headers,
        match_any,
        labels,
    } = binding;
    let headers = headers
        .into_iter()
        .map(|HeaderRule { name, value }| v1::HeaderRule { name, value });
    v1::Binding {
        source,
        target,
        to_exchange,
        key,
        headers: headers.collect(),
        match_any,
        labels: labels_out(labels),
    }
}
