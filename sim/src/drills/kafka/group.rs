//! A member of a classic Kafka group, and the requests for its offsets.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, OffsetFetchRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::EVENTS;
use super::peer::{Peer, topic};

pub(super) const GROUP: &str = "members";

#[derive(Clone, Default)]
pub(super) struct Member {
    id: StrBytes,
    generation: i32,
}

pub(super) fn group_id(name: &str) -> GroupId {
    GroupId(name.to_owned().into())
}

impl Member {
    /// A client that commits without joining.
    pub(super) fn non_member() -> Self {
        Self {
            generation: -1,
            ..Self::default()
        }
    }

    /// Joins or rejoins the consumer group, which starts a new generation.
    pub(super) async fn join(&self, peer: &mut Peer) -> Result<Self, Code> {
        let join = JoinGroupRequest::default()
            .with_group_id(group_id(GROUP))
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(600_000)
            .with_rebalance_timeout_ms(2000)
            .with_protocol_type("drill".into())
            .with_protocols(vec![
                JoinGroupRequestProtocol::default().with_name("only".into()),
            ]);
        let joined = peer.call(&join, 3, |it| it.error_code).await?;
        let id = joined.member_id;
        let generation = joined.generation_id;
        let sync = SyncGroupRequest::default()
            .with_group_id(group_id(GROUP))
            .with_member_id(id.clone());
        peer.call(&sync.with_generation_id(generation), 2, |it| it.error_code)
            .await
            .map(|_| Self { id, generation })
    }

    pub(super) async fn heartbeat(&self, peer: &mut Peer) -> Result<(), Code> {
        let beat = HeartbeatRequest::default()
            .with_group_id(group_id(GROUP))
            .with_member_id(self.id.clone());
        peer.call(&beat.with_generation_id(self.generation), 2, |it| {
            it.error_code
        })
        .await
        .map(drop)
    }

    pub(super) async fn commit(&self, peer: &mut Peer, offset: i64) -> Result<(), Code> {
        let offset = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let commit = OffsetCommitRequest::default()
            .with_group_id(group_id(GROUP))
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![
                OffsetCommitRequestTopic::default()
                    .with_name(topic(EVENTS))
                    .with_partitions(vec![offset]),
            ]);
        peer.call(&commit, 7, |it| it.topics[0].partitions[0].error_code)
            .await
            .map(drop)
    }
}

/// Fetches a consumer group's committed offset in partition 0. Waits until no open transaction has
/// a pending offset there.
pub(super) async fn fetch_committed_offset(peer: &mut Peer, name: &str) -> Result<i64, Code> {
    let wanted = OffsetFetchRequestTopic::default()
        .with_name(topic(EVENTS))
        .with_partition_indexes(vec![0]);
    let fetch = OffsetFetchRequest::default()
        .with_group_id(group_id(name))
        .with_require_stable(true)
        .with_topics(Some(vec![wanted]));
    let found = peer
        .call(&fetch, 7, |it| {
            it.topics
                .first()
                .map_or(it.error_code, |topic| topic.partitions[0].error_code)
        })
        .await?;
    Ok(found.topics[0].partitions[0].committed_offset)
}
