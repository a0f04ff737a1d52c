//! gRPC handlers for the `Namespaces` service: namespaces and their quotas.

use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_machine::command::Quotas;
use quorate_machine::read::NamespaceInfo;
use quorate_proto::v1;
use quorate_proto::v1::namespaces_server::Namespaces;
use quorate_service::admin::namespaces::{Listed, NewQuotas};
use quorate_service::error::QueryError;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::{connection, credentials};
use super::status::Failure;

#[tonic::async_trait]
impl Namespaces for Api {
    async fn create(
        &self,
        request: Request<v1::CreateNamespaceRequest>,
    ) -> Result<Response<v1::CreateNamespaceResponse>, Status> {
        let caller = credentials(&request);
        let v1::CreateNamespaceRequest {
            name,
            quotas,
            partitions,
        } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let created = self
            .0
            .create_namespace(&context, name, quotas_in(quotas), partitions)
            .await;
        Ok(Response::new(v1::CreateNamespaceResponse {
            shard: created.map_err(Failure::from)?,
        }))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateNamespaceRequest>,
    ) -> Result<Response<v1::UpdateNamespaceResponse>, Status> {
        let caller = credentials(&request);
        let v1::UpdateNamespaceRequest {
            name,
            quotas,
            revision,
        } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let updated = self
            .0
            .update_namespace(&context, &name, quotas_in(quotas), revision)
            .await;
        Ok(Response::new(v1::UpdateNamespaceResponse {
            revision: updated.map_err(Failure::from)?,
        }))
    }

    async fn add_partitions(
        &self,
        request: Request<v1::AddPartitionsRequest>,
    ) -> Result<Response<v1::AddPartitionsResponse>, Status> {
        let caller = credentials(&request);
        let v1::AddPartitionsRequest {
            name,
            partitions,
            shards,
        } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let added = self
            .0
            .add_partitions(&context, &name, partitions, shards)
            .await;
        Ok(Response::new(v1::AddPartitionsResponse {
            partitions: added.map_err(Failure::from)?,
        }))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteNamespaceRequest>,
    ) -> Result<Response<v1::DeleteNamespaceResponse>, Status> {
        let caller = credentials(&request);
        let v1::DeleteNamespaceRequest { name } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        self.0
            .delete_namespace(&context, &name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::DeleteNamespaceResponse {}))
    }

    async fn list(
        &self,
        request: Request<v1::ListNamespacesRequest>,
    ) -> Result<Response<v1::ListNamespacesResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListNamespacesRequest { after, limit } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let (found, more) = self
            .0
            .namespaces(&context, &after, limit)
            .await
            .map_err(Failure::from)?;
        let namespaces = found.into_iter().map(namespace_out).collect();
        self.budgeted_response(&context, v1::ListNamespacesResponse { namespaces, more })
    }

    async fn show(
        &self,
        request: Request<v1::ShowNamespaceRequest>,
    ) -> Result<Response<v1::ShowNamespaceResponse>, Status> {
        let caller = credentials(&request);
        let v1::ShowNamespaceRequest { name } = request.into_inner();
        let context = self.admit(&caller, name).await?;
        let namespace = Some(namespace_out(
            self.0
                .listed_namespace(&context)
                .await
                .map_err(Failure::from)?,
        ));
        Ok(Response::new(v1::ShowNamespaceResponse { namespace }))
    }

    type OccupyStream = BoxStream<'static, Result<v1::Occupied, Status>>;

    async fn occupy(
        &self,
        request: Request<v1::OccupyRequest>,
    ) -> Result<Response<Self::OccupyStream>, Status> {
        let caller = credentials(&request);
        let connection = connection(&request);
        let request = request.into_inner();
        let context = self.admit(&caller, request.namespace).await?;
        let ended = self
            .0
            .occupy(context.clone())
            .await
            .map_err(Failure::from)?;
        let share = self.count_connection(&context, connection)?;
        let listed = (self.0).add_gateway_connection(&context, &request.protocol, &request.name);
        let last = stream::once(async move {
            let _held = (share, listed);
            Err(Failure::from(QueryError::from(ended.await)).into())
        });
        Ok(Response::new(
            stream::iter([Ok(v1::Occupied {})]).chain(last).boxed(),
        ))
    }
}

fn quotas_in(quotas: Option<v1::Quotas>) -> NewQuotas {
    let v1::Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        ..
    } = quotas.unwrap_or_default();
    let (keys, idempotency_keys) = quotas
        .map(|it| (it.keys, it.idempotency_keys))
        .unwrap_or_default();
    let others = Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        ..Quotas::default()
    };
    NewQuotas {
        others,
        keys,
        idempotency_keys,
    }
}

fn namespace_out(
    Listed {
        info,
        shard,
        is_available,
        partition_shards,
        ..
    }: Listed,
) -> v1::Namespace {
    let NamespaceInfo {
        name,
        revision,
        quotas,
        queues,
        subscriptions,
        consumers,
        producers,
        keys,
        bytes,
        ..
    } = info;
    let quotas = v1::Quotas {
        queues: quotas.queues,
        subscriptions: quotas.subscriptions,
        consumers: quotas.consumers,
        bytes: quotas.bytes,
        messages_per_second: quotas.messages_per_second,
        connections: quotas.connections,
        keys: Some(quotas.keys),
        idempotency_keys: Some(quotas.idempotency_keys),
    };
    let quotas = Some(quotas);
    let idempotency_keys = info.idempotency_keys;
    v1::Namespace {
        name,
        revision,
        quotas,
        queues,
        subscriptions,
        consumers,
        producers,
        keys,
        bytes,
        idempotency_keys,
        shard,
        unavailable: !is_available,
        partition_shards,
    }
}
