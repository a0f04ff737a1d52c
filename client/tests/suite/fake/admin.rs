//! Minimal membership and queue administration RPCs for the fake server.

use quorate_proto::v1;
use quorate_proto::v1::cluster_server::Cluster;
use quorate_proto::v1::queues_server::Queues;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{Fake, status};

#[tonic::async_trait]
impl Cluster for Fake {
    type BackupStream =
        tokio_stream::Iter<std::array::IntoIter<Result<v1::BackupResponse, Status>, 2>>;

    /// Streams a backup that fails after its first chunk.
    async fn backup(
        &self,
        _: Request<v1::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let first = v1::BackupResponse {
            data: "first".into(),
        };
        Ok(Response::new(tokio_stream::iter([
            Ok(first),
            Err(status("SHUTTING_DOWN", &[])),
        ])))
    }

    async fn compact(
        &self,
        _: Request<v1::CompactRequest>,
    ) -> Result<Response<v1::CompactResponse>, Status> {
        Ok(Response::new(v1::CompactResponse {
            done: true,
            freed_bytes: 0,
        }))
    }

    async fn diagnose(
        &self,
        _: Request<v1::DiagnoseRequest>,
    ) -> Result<Response<v1::DiagnoseResponse>, Status> {
        Ok(Response::new(v1::DiagnoseResponse::default()))
    }

    async fn scrub(
        &self,
        _: Request<v1::ScrubRequest>,
    ) -> Result<Response<v1::ScrubResponse>, Status> {
        Ok(Response::new(v1::ScrubResponse {
            done: true,
            checked_bytes: 0,
        }))
    }

    async fn members(
        &self,
        _: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        self.hang_if_frozen().await;
        let state = self.state.lock();
        let leader = state
            .leader_addr
            .clone()
            .unwrap_or_else(|| self.address.clone());
        let addresses = std::iter::once(leader).chain(state.followers.clone());
        let member = |(id, client_addr)| v1::Member {
            id,
            client_addr,
            ..Default::default()
        };
        let members = (1..).zip(addresses).map(member).collect();
        Ok(Response::new(v1::MembersResponse {
            members,
            leader_id: 1,
            ..Default::default()
        }))
    }

    async fn status(
        &self,
        _: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let replica = v1::ReplicaStatus {
            id: 1,
            ..Default::default()
        };
        Ok(Response::new(v1::StatusResponse {
            replicas: vec![replica],
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let name = request.into_inner().name;
        self.check_available()
            .map(|()| Response::new(v1::TransferLeaderResponse { name }))
    }

    async fn drain(
        &self,
        _: Request<v1::DrainRequest>,
    ) -> Result<Response<v1::DrainResponse>, Status> {
        Ok(Response::new(v1::DrainResponse {}))
    }

    async fn remove_member(
        &self,
        _: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(v1::RemoveMemberResponse {}))
    }

    async fn recover(
        &self,
        _: Request<v1::RecoverRequest>,
    ) -> Result<Response<v1::RecoverResponse>, Status> {
        Ok(Response::new(v1::RecoverResponse::default()))
    }

    async fn audit(
        &self,
        _: Request<v1::AuditRequest>,
    ) -> Result<Response<v1::AuditResponse>, Status> {
        Ok(Response::new(v1::AuditResponse::default()))
    }

    async fn version(
        &self,
        _: Request<v1::VersionRequest>,
    ) -> Result<Response<v1::VersionResponse>, Status> {
        Ok(Response::new(v1::VersionResponse {
            active: 1,
            members: Vec::new(),
        }))
    }

    async fn raise_version(
        &self,
        request: Request<v1::RaiseVersionRequest>,
    ) -> Result<Response<v1::RaiseVersionResponse>, Status> {
        let active = request.into_inner().to;
        self.check_available()
            .map(|()| Response::new(v1::RaiseVersionResponse { active }))
    }

    async fn locate(
        &self,
        _: Request<v1::LocateRequest>,
    ) -> Result<Response<v1::LocateResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn shards(
        &self,
        _: Request<v1::ShardsRequest>,
    ) -> Result<Response<v1::ShardsResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn move_shard(
        &self,
        _: Request<v1::MoveShardRequest>,
    ) -> Result<Response<v1::MoveShardResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn split_shard(
        &self,
        _: Request<v1::SplitShardRequest>,
    ) -> Result<Response<v1::SplitShardResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn cancel_split(
        &self,
        _: Request<v1::CancelSplitRequest>,
    ) -> Result<Response<v1::CancelSplitResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn load(
        &self,
        _: Request<v1::LoadRequest>,
    ) -> Result<Response<v1::LoadResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn pin_shard(
        &self,
        _: Request<v1::PinShardRequest>,
    ) -> Result<Response<v1::PinShardResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn set_voters(
        &self,
        _: Request<v1::SetVotersRequest>,
    ) -> Result<Response<v1::SetVotersResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn set_balancing(
        &self,
        _: Request<v1::SetBalancingRequest>,
    ) -> Result<Response<v1::SetBalancingResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn set_leaving(
        &self,
        _: Request<v1::SetLeavingRequest>,
    ) -> Result<Response<v1::SetLeavingResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }

    async fn refound_shard(
        &self,
        _: Request<v1::RefoundShardRequest>,
    ) -> Result<Response<v1::RefoundShardResponse>, Status> {
        self.check_available()
            .map(|()| Response::new(Default::default()))
    }
}

impl Fake {
    fn change_queue(&self) -> Result<(), Status> {
        self.check_available()?;
        self.state
            .lock()
            .queue_answers
            .pop_front()
            .map_or(Ok(()), |reason| Err(status(reason, &[])))
    }
}

#[tonic::async_trait]
impl Queues for Fake {
    type ReadStream = ReceiverStream<Result<v1::ReadResponse, Status>>;

    async fn read(
        &self,
        _: Request<v1::ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        self.check_available()?;
        let (_, nothing) = mpsc::channel(1);
        Ok(Response::new(ReceiverStream::new(nothing)))
    }

    async fn message_status(
        &self,
        _: Request<v1::MessageStatusRequest>,
    ) -> Result<Response<v1::MessageStatusResponse>, Status> {
        Err(Status::unimplemented("message_status"))
    }

    async fn create(
        &self,
        _: Request<v1::CreateQueueRequest>,
    ) -> Result<Response<v1::CreateQueueResponse>, Status> {
        self.change_queue()?;
        Ok(Response::new(v1::CreateQueueResponse {
            queue: None,
            created: true,
        }))
    }

    async fn delete(
        &self,
        _: Request<v1::DeleteQueueRequest>,
    ) -> Result<Response<v1::DeleteQueueResponse>, Status> {
        self.change_queue()?;
        Ok(Response::new(v1::DeleteQueueResponse {}))
    }

    async fn update(
        &self,
        _: Request<v1::UpdateQueueRequest>,
    ) -> Result<Response<v1::UpdateQueueResponse>, Status> {
        self.change_queue()?;
        Ok(Response::new(v1::UpdateQueueResponse { revision: 1 }))
    }

    async fn repartition(
        &self,
        _: Request<v1::RepartitionRequest>,
    ) -> Result<Response<v1::RepartitionResponse>, Status> {
        Err(Status::unimplemented("repartition"))
    }

    async fn purge(
        &self,
        _: Request<v1::PurgeQueueRequest>,
    ) -> Result<Response<v1::PurgeQueueResponse>, Status> {
        self.change_queue()?;
        Ok(Response::new(v1::PurgeQueueResponse {}))
    }

    async fn reschedule(
        &self,
        _: Request<v1::RescheduleRequest>,
    ) -> Result<Response<v1::RescheduleResponse>, Status> {
        self.change_queue()?;
        Ok(Response::new(v1::RescheduleResponse {}))
    }

    async fn list(
        &self,
        _: Request<v1::ListQueuesRequest>,
    ) -> Result<Response<v1::ListQueuesResponse>, Status> {
        self.hang_if_frozen().await;
        self.check_available()?;
        Ok(Response::new(v1::ListQueuesResponse::default()))
    }

    async fn show(
        &self,
        _: Request<v1::ShowQueueRequest>,
    ) -> Result<Response<v1::ShowQueueResponse>, Status> {
        self.check_available()?;
        Ok(Response::new(v1::ShowQueueResponse::default()))
    }

    async fn peek(
        &self,
        _: Request<v1::PeekRequest>,
    ) -> Result<Response<v1::PeekResponse>, Status> {
        self.check_available()?;
        Ok(Response::new(v1::PeekResponse::default()))
    }

    async fn stat(
        &self,
        _: Request<v1::StatRequest>,
    ) -> Result<Response<v1::StatResponse>, Status> {
        self.check_available()?;
        Ok(Response::new(v1::StatResponse::default()))
    }

    async fn trace(
        &self,
        _: Request<v1::TraceRequest>,
    ) -> Result<Response<v1::TraceResponse>, Status> {
        self.check_available()?;
        Ok(Response::new(v1::TraceResponse::default()))
    }
}
