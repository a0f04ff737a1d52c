//! Serves the `Directory` service on the peer port. See [`quorate_raft::directory`] for its client.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use quorate_machine::command::{Import, Relay};
use quorate_machine::limits::ENTRY_BYTES_MAX;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::directory_server::{Directory as Rpc, DirectoryServer};
use quorate_service::admin::layout::Directory;
use quorate_service::error::describe::Describe as _;
use quorate_service::{Purpose, Service};
use tonic::{Request, Response, Status, Streaming};

/// The most catalogue bytes in one response.
const PART_BYTES: usize = 1 << 20;

/// The timeout for a stream's first request.
const FIRST_REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Serves the calls of other nodes.
pub struct Api(Service);

/// The service for the peer port.
pub fn server(service: Service) -> DirectoryServer<Api> {
    DirectoryServer::new(Api(service)).max_decoding_message_size(ENTRY_BYTES_MAX)
}

impl Api {
    /// The node's directory. Fails unless this node is a member of the cluster `cluster_id`.
    fn checked_directory(&self, cluster_id: &[u8]) -> Result<&Directory, Status> {
        match self.0.is_member() && self.0.directory().is_cluster(cluster_id) {
            true => Ok(self.0.directory()),
            false => Err(Status::failed_precondition(
                "this node is not in the caller's cluster",
            )),
        }
    }
}

#[tonic::async_trait]
impl Rpc for Api {
    type BackupStream = BoxStream<'static, Result<wire::BackupPart, Status>>;

    async fn report(
        &self,
        request: Request<wire::NodeReport>,
    ) -> Result<Response<wire::ReportResponse>, Status> {
        let report = request.into_inner();
        let stopping = self.0.until_stopping();
        let answer = stopping
            .run_until_cancelled(self.checked_directory(&report.cluster_id)?.hear(report))
            .await;
        Ok(Response::new(answer.unwrap_or_default()))
    }

    async fn fetch(
        &self,
        request: Request<wire::FetchRequest>,
    ) -> Result<Response<wire::FetchResponse>, Status> {
        let wire::FetchRequest { cluster_id, offset } = request.into_inner();
        let (revision, all) = self.checked_directory(&cluster_id)?.encoded();
        let from = all.len().min(usize::try_from(offset).unwrap_or(usize::MAX));
        let data = all.slice(from..all.len().min(from + PART_BYTES));
        Ok(Response::new(wire::FetchResponse {
            revision,
            length: all.len() as u64,
            data,
        }))
    }

    async fn find_leader(
        &self,
        request: Request<wire::ShardRequest>,
    ) -> Result<Response<wire::FindLeaderResponse>, Status> {
        let wire::ShardRequest {
            cluster_id, shard, ..
        } = request.into_inner();
        let replica = self
            .checked_directory(&cluster_id)?
            .replica(shard)
            .filter(|_| !self.0.is_stopping());
        let replica =
            replica.ok_or_else(|| Status::not_found("this node has no replica of the shard"))?;
        Ok(Response::new(wire::FindLeaderResponse {
            leads: replica.leads()
                && replica.replica.is_in_touch()
                && !self.0.directory().is_fenced(&replica),
        }))
    }

    async fn hand_over(
        &self,
        request: Request<wire::ShardRequest>,
    ) -> Result<Response<wire::HandOverResponse>, Status> {
        let wire::ShardRequest {
            cluster_id,
            shard,
            names,
        } = request.into_inner();
        self.checked_directory(&cluster_id)?
            .hand_over(shard, names.first().map_or("", String::as_str))
            .await;
        Ok(Response::new(wire::HandOverResponse {}))
    }

    async fn usage(
        &self,
        request: Request<wire::ShardRequest>,
    ) -> Result<Response<wire::UsageResponse>, Status> {
        let wire::ShardRequest {
            cluster_id,
            shard,
            names,
        } = request.into_inner();
        let namespaces = self
            .checked_directory(&cluster_id)?
            .local_usage(shard, &names)
            .await;
        let namespaces =
            namespaces.ok_or_else(|| Status::unavailable("this node does not lead the shard"))?;
        Ok(Response::new(wire::UsageResponse { namespaces }))
    }

    async fn relay(
        &self,
        request: Request<wire::RelayRequest>,
    ) -> Result<Response<wire::RelayResponse>, Status> {
        let request = request.into_inner();
        let purpose = Purpose::of(&request);
        let wire::RelayRequest {
            cluster_id,
            command,
            is_detour,
            ..
        } = request;
        self.checked_directory(&cluster_id)?;
        let command =
            Relay::decode(command).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let stopping = self.0.until_stopping();
        let serving = async {
            if is_detour {
                return self.0.serve_detour(command, purpose).await;
            }
            let answer = self.0.answer_relay(command, purpose);
            answer.await.map_err(|e| e.describe().message)
        };
        let answer = stopping.run_until_cancelled(serving).await;
        let answer = answer.ok_or_else(|| Status::unavailable("this node is stopping"))?;
        answer
            .map(Response::new)
            .map_err(Status::failed_precondition)
    }

    async fn import(
        &self,
        request: Request<wire::ImportRequest>,
    ) -> Result<Response<wire::ImportResponse>, Status> {
        let wire::ImportRequest {
            cluster_id,
            shard,
            command,
        } = request.into_inner();
        self.checked_directory(&cluster_id)?;
        let command =
            Import::decode(command).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let stopping = self.0.until_stopping();
        let answer = stopping.run_until_cancelled(self.0.answer_import(shard, command));
        let answer = answer
            .await
            .ok_or_else(|| Status::unavailable("this node is stopping"))?;
        answer.map(Response::new).map_err(Status::unavailable)
    }

    async fn gateway(
        &self,
        request: Request<wire::GatewayCall>,
    ) -> Result<Response<wire::GatewayCall>, Status> {
        let wire::GatewayCall { cluster_id, data } = request.into_inner();
        self.checked_directory(&cluster_id)?;
        let data = self.0.answer_gateway(data).await;
        let data =
            data.ok_or_else(|| Status::unavailable("this node does not serve Kafka clients"))?;
        Ok(Response::new(wire::GatewayCall {
            data,
            ..Default::default()
        }))
    }

    async fn backup(
        &self,
        request: Request<Streaming<wire::ShardRequest>>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let mut requests = request.into_inner();
        let first = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, requests.message())
            .await
            .unwrap_or(Ok(None));
        let wire::ShardRequest {
            cluster_id, shard, ..
        } = first?.unwrap_or_default();
        self.checked_directory(&cluster_id)?;
        let steps =
            tokio_stream::StreamExt::map_while(requests, |next| Some(next.ok()?.names.is_empty()));
        let failed =
            |e: quorate_service::error::QueryError| Status::unavailable(e.describe().message);
        let pieces = self.0.backup_part(shard, steps).map_err(failed)?;
        Ok(Response::new(
            pieces
                .map(move |data| {
                    Ok(wire::BackupPart {
                        data: data.map_err(failed)?,
                    })
                })
                .boxed(),
        ))
    }
}
