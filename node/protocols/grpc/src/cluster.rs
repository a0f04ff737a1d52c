//! gRPC handlers for the `Cluster` service: membership, leadership, backups and maintenance.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_machine::Versions;
use quorate_machine::command::{Actor, Layout, Recorded, ShardEntry};
use quorate_net::openmetrics;
use quorate_proto::v1;
use quorate_proto::v1::cluster_server::Cluster;
use quorate_raft::{ReplicaStatus, Upkeep, Work};
use quorate_service::admin::cluster::NodeStatus;
use quorate_service::admin::diagnose::Diagnosis;
use quorate_service::admin::recover::Survivor;
use quorate_service::error::Unavailable;
use quorate_service::{FIRST, Target};
use tonic::{Request, Response, Status};

use super::credentials::credentials;
use super::layout::overview_out;
use super::status::Failure;
use super::{Api, convert};

#[tonic::async_trait]
impl Cluster for Api {
    type BackupStream = BoxStream<'static, Result<v1::BackupResponse, Status>>;

    async fn members(
        &self,
        request: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        let caller = credentials(&request);
        let context = self
            .0
            .admit_poll(&caller.credentials, Target::Node)
            .await
            .map_err(Failure::from)?;
        let found = self
            .0
            .members(&context, caller.shard.unwrap_or(FIRST))
            .await
            .map_err(Failure::from)?;
        let members = found.membership.members.iter().map(|member| v1::Member {
            id: member.id,
            name: member.peer.name.clone(),
            client_addr: member.peer.client_addr.clone(),
            peer_addr: member.peer.peer_addr.clone(),
            voter: found.membership.is_voter(member.id),
        });
        self.budgeted_response(
            &context,
            v1::MembersResponse {
                cluster_id: quorate_raft::hex(&found.cluster_id),
                members: members.collect(),
                leader_id: found.leader,
            },
        )
    }

    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_node(&caller).await?;
        let accounts = self.0.accounts(&context).await.map_err(Failure::from)?;
        let layout = self.0.directory().layout();
        let mut replicas: Vec<_> = accounts
            .iter()
            .flat_map(|node| replicas_out(node, &accounts, &layout))
            .collect();
        // A client without shard support would mistake data shard replicas for members.
        replicas.retain(|replica| replica.shard == FIRST || caller.shard.is_some());
        // Omit replicas that have moved away; their nodes are about to delete them.
        replicas.retain(|it| {
            layout
                .shard(it.shard)
                .is_none_or(|entry| entry.uses(&it.name) || entry.is_moving())
        });
        replicas.sort_by_key(|replica| replica.shard);
        self.budgeted_response(&context, v1::StatusResponse { replicas })
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_shard(&caller).await?;
        let v1::TransferLeaderRequest {
            name: to,
            instead_of,
        } = request.into_inner();
        let name = self
            .0
            .transfer_leader(&context, &to, &instead_of)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::TransferLeaderResponse { name }))
    }

    async fn drain(
        &self,
        request: Request<v1::DrainRequest>,
    ) -> Result<Response<v1::DrainResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_node(&caller).await?;
        let v1::DrainRequest { name, drained } = request.into_inner();
        self.0
            .drain(&context, &name, drained)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::DrainResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit(&caller, String::new()).await?;
        let v1::RemoveMemberRequest { name } = request.into_inner();
        self.0
            .remove_member(&context, name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::RemoveMemberResponse {}))
    }

    async fn recover(
        &self,
        request: Request<v1::RecoverRequest>,
    ) -> Result<Response<v1::RecoverResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_shard(&caller).await?;
        let survivors = self.0.survivors(&context).await.map_err(Failure::from)?;
        let member_id = self.0.replica_id(&context).map_err(Failure::from)?;
        let v1::RecoverRequest { name } = request.into_inner();
        if !name.is_empty() {
            self.0
                .recover(&context, &name)
                .await
                .map_err(Failure::from)?;
        }
        let members = survivors.into_iter().map(survivor_out).collect();
        self.budgeted_response(&context, v1::RecoverResponse { members, member_id })
    }

    async fn backup(
        &self,
        request: Request<v1::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let caller = credentials(&request);
        let context = self.admit(&caller, String::new()).await?;
        if caller.shard.is_none() && self.0.has_data_shards() {
            return Err(Failure::from(Unavailable::ClientTooOld(FIRST)).into());
        }
        let v1::BackupRequest { bytes_per_second } = request.into_inner();
        let pieces = self
            .0
            .backup(&context, bytes_per_second)
            .await
            .map_err(Failure::from)?;
        let answers = pieces.map(|data| {
            Ok(v1::BackupResponse {
                data: data.map_err(Failure::from)?,
            })
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn compact(
        &self,
        request: Request<v1::CompactRequest>,
    ) -> Result<Response<v1::CompactResponse>, Status> {
        let context = self.admit_to_shard(&credentials(&request)).await?;
        let v1::CompactRequest { name, id } = request.into_inner();
        let upkeep = Upkeep {
            id,
            work: Work::Compact,
        };
        let progress = self
            .0
            .upkeep(&context, &name, upkeep)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::CompactResponse {
            done: progress.done,
            freed_bytes: progress.bytes,
        }))
    }

    async fn scrub(
        &self,
        request: Request<v1::ScrubRequest>,
    ) -> Result<Response<v1::ScrubResponse>, Status> {
        let context = self.admit_to_shard(&credentials(&request)).await?;
        let v1::ScrubRequest {
            name,
            id,
            bytes_per_second,
        } = request.into_inner();
        let upkeep = Upkeep {
            id,
            work: Work::Scrub { bytes_per_second },
        };
        let progress = self
            .0
            .upkeep(&context, &name, upkeep)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::ScrubResponse {
            done: progress.done,
            checked_bytes: progress.bytes,
        }))
    }

    async fn diagnose(
        &self,
        request: Request<v1::DiagnoseRequest>,
    ) -> Result<Response<v1::DiagnoseResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_node(&caller).await?;
        let Diagnosis {
            name,
            program,
            settings,
            log,
            samples,
        } = self
            .0
            .diagnose(&context, &caller.credentials)
            .await
            .map_err(Failure::from)?;
        // The diagnosis is still useful without metrics.
        let metrics = openmetrics::page(samples).unwrap_or_default();
        self.budgeted_response(
            &context,
            v1::DiagnoseResponse {
                name,
                program: program.into(),
                settings,
                log,
                metrics,
            },
        )
    }

    async fn audit(
        &self,
        request: Request<v1::AuditRequest>,
    ) -> Result<Response<v1::AuditResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_shard(&caller).await?;
        let v1::AuditRequest {
            since_ms,
            user,
            from,
            limit,
        } = request.into_inner();
        let found = self
            .0
            .acts(&context, since_ms, &user, from, limit)
            .await
            .map_err(Failure::from)?;
        let acts = found.acts.into_iter().map(act_out).collect();
        self.budgeted_response(
            &context,
            v1::AuditResponse {
                acts,
                next: found.next,
            },
        )
    }

    async fn version(
        &self,
        request: Request<v1::VersionRequest>,
    ) -> Result<Response<v1::VersionResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_node(&caller).await?;
        let active = self.0.active_version(&context).map_err(Failure::from)?;
        let found = self
            .0
            .members(&context, FIRST)
            .await
            .map_err(Failure::from)?;
        let members = found.membership.members.iter().map(|member| {
            let Versions {
                reads_from,
                reads_to,
                writes,
            } = member.peer.versions;
            v1::MemberVersions {
                id: member.id,
                name: member.peer.name.clone(),
                reads_from,
                reads_to,
                writes,
            }
        });
        self.budgeted_response(
            &context,
            v1::VersionResponse {
                active,
                members: members.collect(),
            },
        )
    }

    async fn raise_version(
        &self,
        request: Request<v1::RaiseVersionRequest>,
    ) -> Result<Response<v1::RaiseVersionResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit(&caller, String::new()).await?;
        let v1::RaiseVersionRequest { to } = request.into_inner();
        let active = self
            .0
            .raise_version(&context, to)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::RaiseVersionResponse { active }))
    }

    async fn locate(
        &self,
        request: Request<v1::LocateRequest>,
    ) -> Result<Response<v1::LocateResponse>, Status> {
        self.admit_to_node(&credentials(&request)).await?;
        let v1::LocateRequest { namespace } = request.into_inner();
        let ((shard, leader), leaderless) =
            futures::join!(self.0.locate(&namespace), self.0.leaderless(&namespace));
        let shards = vec![v1::Location {
            shard,
            leader_addr: leader.unwrap_or_default(),
        }];
        Ok(Response::new(v1::LocateResponse { shards, leaderless }))
    }

    async fn shards(
        &self,
        request: Request<v1::ShardsRequest>,
    ) -> Result<Response<v1::ShardsResponse>, Status> {
        let context = self.admit_to_node(&credentials(&request)).await?;
        self.budgeted_response(
            &context,
            overview_out(self.0.overview(&context).await.map_err(Failure::from)?),
        )
    }

    async fn move_shard(
        &self,
        request: Request<v1::MoveShardRequest>,
    ) -> Result<Response<v1::MoveShardResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        let v1::MoveShardRequest { shard, from, to } = request.into_inner();
        self.0
            .move_shard(&context, shard, &from, &to)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::MoveShardResponse {}))
    }

    async fn split_shard(
        &self,
        request: Request<v1::SplitShardRequest>,
    ) -> Result<Response<v1::SplitShardResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        let v1::SplitShardRequest {
            namespaces,
            nodes,
            force,
        } = request.into_inner();
        let split = self.0.split_shard(&context, &namespaces, nodes, force);
        let shard = split.await.map_err(Failure::from)?;
        Ok(Response::new(v1::SplitShardResponse { shard }))
    }

    async fn cancel_split(
        &self,
        request: Request<v1::CancelSplitRequest>,
    ) -> Result<Response<v1::CancelSplitResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        self.0.cancel_split(&context).await.map_err(Failure::from)?;
        Ok(Response::new(v1::CancelSplitResponse {}))
    }

    async fn load(
        &self,
        request: Request<v1::LoadRequest>,
    ) -> Result<Response<v1::LoadResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        let load = self.0.load(&context).await.map_err(Failure::from)?;
        Ok(Response::new(crate::layout::load_out(load)))
    }

    async fn pin_shard(
        &self,
        request: Request<v1::PinShardRequest>,
    ) -> Result<Response<v1::PinShardResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        let v1::PinShardRequest { shard, leader } = request.into_inner();
        let pinned = self.0.pin_shard(&context, shard, &leader).await;
        pinned.map_err(Failure::from)?;
        Ok(Response::new(v1::PinShardResponse {}))
    }

    async fn set_voters(
        &self,
        request: Request<v1::SetVotersRequest>,
    ) -> Result<Response<v1::SetVotersResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        self.0
            .set_voters(&context, request.into_inner().count)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::SetVotersResponse {}))
    }

    async fn set_balancing(
        &self,
        request: Request<v1::SetBalancingRequest>,
    ) -> Result<Response<v1::SetBalancingResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        self.0
            .set_balancing(&context, request.into_inner().paused)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::SetBalancingResponse {}))
    }

    async fn set_leaving(
        &self,
        request: Request<v1::SetLeavingRequest>,
    ) -> Result<Response<v1::SetLeavingResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        let v1::SetLeavingRequest { name, leaving } = request.into_inner();
        self.0
            .set_leaving(&context, &name, leaving)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::SetLeavingResponse {}))
    }

    async fn refound_shard(
        &self,
        request: Request<v1::RefoundShardRequest>,
    ) -> Result<Response<v1::RefoundShardResponse>, Status> {
        let context = self.admit(&credentials(&request), String::new()).await?;
        let v1::RefoundShardRequest { shard, name } = request.into_inner();
        self.0
            .refound_shard(&context, shard, &name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::RefoundShardResponse {}))
    }
}

/// Converts the replicas that a node reports. Replicas that the node should have but does not
/// report are listed as unreachable.
fn replicas_out(node: &NodeStatus, all: &[NodeStatus], layout: &Layout) -> Vec<v1::ReplicaStatus> {
    let name = &node.name;
    let is_down = node.replicas.is_none();
    let mut replicas = node.replicas.clone().unwrap_or_default();
    for replica in &mut replicas {
        // A replica from before the shard's last recovery serves nothing, so do not show it as a
        // voter.
        replica.voter &= layout
            .shard(replica.shard)
            .is_none_or(|it| replica.numbers_from >= it.numbers_from);
    }
    let votes = |entry: &&ShardEntry| {
        entry.is_active && entry.to != *name && (entry.wants(name) || is_down && entry.uses(name))
    };
    let data_shards = layout.shards.iter().filter(votes).map(|entry| entry.id);
    for shard in (is_down && !node.is_data_node)
        .then_some(FIRST)
        .into_iter()
        .chain(data_shards)
    {
        if replicas.iter().all(|replica| replica.shard != shard) {
            replicas.push(ReplicaStatus {
                shard,
                role: "unreachable".into(),
                voter: !all_voters_of_recovered_shard_responded(all, shard),
                ..Default::default()
            });
        }
    }
    replicas
        .into_iter()
        .map(|replica| replica_out(node, replica))
        .collect()
}

/// Whether a shard has been through a recovery, and all its current voters have responded. The
/// catalogue cannot answer this, because it still lists the lost nodes, which no longer vote.
fn all_voters_of_recovered_shard_responded(all: &[NodeStatus], shard: u32) -> bool {
    let replicas = || {
        all.iter()
            .flat_map(|node| node.replicas.iter().flatten())
            .filter(|it| it.shard == shard && it.data_loss_epoch > 0)
    };
    let voters = replicas().filter(|it| it.voter).count();
    replicas().any(|it| it.role == "leader" && it.voters as usize == voters)
}

fn replica_out(node: &NodeStatus, replica: ReplicaStatus) -> v1::ReplicaStatus {
    let role = match replica.role.as_str() {
        "leader" => v1::Role::Leader,
        "follower" => v1::Role::Follower,
        "learner" => v1::Role::Learner,
        "candidate" => v1::Role::Candidate,
        _ => v1::Role::Unreachable,
    };
    let disk = match replica.disk.as_str() {
        "ok" => v1::DiskState::Ok,
        "low" => v1::DiskState::Low,
        "short" => v1::DiskState::Short,
        "waiting" => v1::DiskState::Waiting,
        "stalled" => v1::DiskState::Stalled,
        _ => v1::DiskState::Unspecified,
    };
    v1::ReplicaStatus {
        name: node.name.clone(),
        id: node.id,
        shard: replica.shard,
        role: role.into(),
        term: replica.term,
        last: replica.last,
        committed: replica.committed,
        applied: replica.applied,
        flushed: replica.flushed,
        purged: replica.purged,
        digest_index: replica.digest_index,
        digest: quorate_raft::hex(&replica.digest),
        client_addr: node.client_addr.clone(),
        disk_free: replica.disk_free,
        room: replica.room,
        reserve: replica.reserve,
        disk: disk.into(),
        log_stalled_ms: replica.log_stalled_ms,
        voter: if replica.shard == FIRST {
            node.voter
        } else {
            replica.voter
        },
        drained: replica.drained,
        clock_ahead_ms: node.clock_ahead_ms,
        data_loss_epoch: replica.data_loss_epoch,
        state_bytes: replica.state_bytes,
        state_free_bytes: replica.state_free_bytes,
    }
}

fn survivor_out(one: Survivor) -> v1::Survivor {
    let Survivor {
        id,
        name,
        peer_addr: _,
        voter,
        tail,
    } = one;
    let (last_term, last_index) = tail.unwrap_or_default();
    v1::Survivor {
        id,
        name,
        voter,
        answers: tail.is_some(),
        last_term,
        last_index,
    }
}

fn act_out((number, recorded): (u64, Recorded)) -> v1::Act {
    let act = convert::name_of(recorded.act());
    let Recorded {
        time_ms,
        by: Actor { user, token },
        namespace,
        subject,
        done,
        ..
    } = recorded;
    v1::Act {
        number,
        time_ms,
        user,
        token,
        act,
        namespace,
        subject,
        done,
    }
}
