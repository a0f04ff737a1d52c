//! gRPC handlers for the `Kv` service: get, list and watch keys in the key-value store.

use quorate_machine::read::KvEntry;
use quorate_proto::v1;
use quorate_proto::v1::kv_server::Kv;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::{connection, credentials};
use super::status::Failure;

#[tonic::async_trait]
impl Kv for Api {
    async fn get(
        &self,
        request: Request<v1::GetKvRequest>,
    ) -> Result<Response<v1::GetKvResponse>, Status> {
        let caller = credentials(&request);
        let v1::GetKvRequest { namespace, keys } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (entries, applied_index) = self.0.keys(&context, &keys).await.map_err(Failure::from)?;
        let entries = entries.into_iter().map(entry_out).collect();
        self.budgeted_response(
            &context,
            v1::GetKvResponse {
                entries,
                applied_index,
            },
        )
    }

    async fn list(
        &self,
        request: Request<v1::ListKvRequest>,
    ) -> Result<Response<v1::ListKvResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListKvRequest {
            namespace,
            prefix,
            after,
            limit,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .list_keys(&context, &prefix, &after, limit)
            .await
            .map_err(Failure::from)?;
        let ((entries, more), applied_index) = found;
        let entries = entries.into_iter().map(entry_out).collect();
        self.budgeted_response(
            &context,
            v1::ListKvResponse {
                entries,
                more,
                applied_index,
            },
        )
    }

    async fn r#await(
        &self,
        request: Request<v1::AwaitKvRequest>,
    ) -> Result<Response<v1::AwaitKvResponse>, Status> {
        let caller = credentials(&request);
        let connection = connection(&request);
        let v1::AwaitKvRequest {
            namespace,
            key,
            version,
            wait_ms,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let _share = self.count_connection(&context, connection.filter(|_| wait_ms > 0))?;
        let found = self
            .0
            .await_key(&context, key, version, wait_ms)
            .await
            .map_err(Failure::from)?;
        let (entry, applied_index) = found;
        self.budgeted_response(
            &context,
            v1::AwaitKvResponse {
                entry: entry.map(entry_out),
                applied_index,
            },
        )
    }
}

fn entry_out(entry: KvEntry) -> v1::KvEntry {
    let KvEntry {
        key,
        version,
        value,
        expires_ms,
    } = entry;
    v1::KvEntry {
        key,
        version,
        value,
        expires_ms,
    }
}

/// Serves the `Kv` service under its former name, `State`.
#[tonic::async_trait]
impl v1::state_server::State for Api {
    async fn get(
        &self,
        request: Request<v1::GetKvRequest>,
    ) -> Result<Response<v1::GetKvResponse>, Status> {
        Kv::get(self, request).await
    }

    async fn list(
        &self,
        request: Request<v1::ListKvRequest>,
    ) -> Result<Response<v1::ListKvResponse>, Status> {
        Kv::list(self, request).await
    }

    async fn r#await(
        &self,
        request: Request<v1::AwaitKvRequest>,
    ) -> Result<Response<v1::AwaitKvResponse>, Status> {
        Kv::r#await(self, request).await
    }
}
