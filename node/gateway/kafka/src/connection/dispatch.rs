//! The table of requests: the versions that the gateway advertises, and who handles each.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{self as wire, ApiKey, ApiVersionsResponse, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable};
use quorate_node::service::FIRST;
use quorate_node::service::send_budget::Permit;

use super::scram;
use crate::caller::Caller;
use crate::{cluster, groups, log, share, topics, transactions};

/// Which node handles a request.
#[derive(Clone, Copy, PartialEq)]
enum At {
    /// The one that the client has chosen.
    Here,
    /// The leader of the namespace's home. Clients send it to any node.
    Home,
    /// Likewise the leader of shard 0.
    First,
}

/// A request's header.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub(crate) key: ApiKey,
    version: i16,
    correlation_id: i32,
}

/// A frame for the client; empty if it expects none.
#[derive(Default)]
pub(crate) struct Response {
    pub(crate) frame: Bytes,
    _permits: Vec<Permit>,
}

impl From<Bytes> for Response {
    fn from(frame: Bytes) -> Self {
        Self { frame, _permits: Vec::new() }
    }
}

macro_rules! requests {
    ($($key:ident $request:ident $min:literal..=$max:literal $at:ident $handler:path;)*) => {
        const HANDLED: &[(ApiKey, i16, i16, At)] = &[$((ApiKey::$key, $min, $max, At::$at),)*];

        fn run<'a>(caller: &'a Caller, head: Head, mut body: Bytes) -> Option<BoxFuture<'a, Option<Response>>> {
            match head.key {
                $(ApiKey::$key => {
                    let request = wire::$request::decode(&mut body, head.version).ok()?;
                    Some(Box::pin(async move { head.respond(&$handler(caller, request).await) }))
                })*
                _ => None,
            }
        }

        /// Decodes the body of a request other than Produce and SASL. Returns whether it is well formed.
        pub fn decode_only(key: i16, version: i16, mut body: Bytes) -> bool {
            match ApiKey::try_from(key) {
                $(Ok(ApiKey::$key) => wire::$request::decode(&mut body, version).is_ok(),)*
                _ => false,
            }
        }
    };
}

requests! {
    Fetch FetchRequest 4..=12 Here log::fetch::fetch;
    ListOffsets ListOffsetsRequest 1..=7 Here log::offsets::list;
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest 2..=4 Here log::offsets::for_leader_epoch;
    DeleteRecords DeleteRecordsRequest 0..=2 Here log::offsets::delete_records;
    Metadata MetadataRequest 0..=13 Here topics::metadata::metadata;
    DescribeCluster DescribeClusterRequest 0..=1 Here topics::metadata::describe_cluster;
    FindCoordinator FindCoordinatorRequest 0..=6 Here topics::metadata::find_coordinator;
    CreateTopics CreateTopicsRequest 2..=7 Home topics::admin::create_topics;
    DeleteTopics DeleteTopicsRequest 1..=6 Home topics::admin::delete_topics;
    CreatePartitions CreatePartitionsRequest 0..=3 Home topics::admin::create_partitions;
    DescribeConfigs DescribeConfigsRequest 1..=4 Home topics::configs::describe;
    AlterConfigs AlterConfigsRequest 0..=2 Home topics::configs::alter;
    IncrementalAlterConfigs IncrementalAlterConfigsRequest 0..=1 Home topics::configs::alter_incrementally;
    JoinGroup JoinGroupRequest 0..=9 Here groups::requests::join;
    SyncGroup SyncGroupRequest 0..=5 Here groups::requests::sync;
    Heartbeat HeartbeatRequest 0..=4 Here groups::requests::heartbeat;
    LeaveGroup LeaveGroupRequest 0..=5 Here groups::requests::leave;
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest 0..=1 Here groups::heartbeats::consumer;
    ShareGroupHeartbeat ShareGroupHeartbeatRequest 1..=1 Here groups::heartbeats::share;
    OffsetCommit OffsetCommitRequest 2..=9 Here groups::offsets::commit;
    OffsetFetch OffsetFetchRequest 1..=9 Here groups::offsets::fetch;
    OffsetDelete OffsetDeleteRequest 0..=0 Here groups::offsets::delete;
    ListGroups ListGroupsRequest 0..=5 Here groups::admin::list;
    DescribeGroups DescribeGroupsRequest 0..=5 Here groups::admin::describe;
    ConsumerGroupDescribe ConsumerGroupDescribeRequest 0..=1 Here groups::admin::describe_consumer;
    ShareGroupDescribe ShareGroupDescribeRequest 1..=1 Here groups::admin::describe_share;
    DeleteGroups DeleteGroupsRequest 0..=2 Here groups::admin::delete;
    ShareFetch ShareFetchRequest 1..=1 Here share::fetch;
    ShareAcknowledge ShareAcknowledgeRequest 1..=1 Here share::acknowledge;
    InitProducerId InitProducerIdRequest 0..=4 Home transactions::requests::init_producer_id;
    AddPartitionsToTxn AddPartitionsToTxnRequest 0..=3 Here transactions::requests::add_partitions;
    AddOffsetsToTxn AddOffsetsToTxnRequest 0..=3 Here transactions::requests::add_offsets;
    TxnOffsetCommit TxnOffsetCommitRequest 0..=3 Here transactions::requests::commit_offsets;
    EndTxn EndTxnRequest 0..=3 Here transactions::requests::end;
    DescribeTransactions DescribeTransactionsRequest 0..=0 Here transactions::admin::describe;
    ListTransactions ListTransactionsRequest 0..=1 Here transactions::admin::list;
    DescribeProducers DescribeProducersRequest 0..=0 Here transactions::admin::describe_producers;
    WriteTxnMarkers WriteTxnMarkersRequest 1..=1 Here transactions::admin::abort;
    DescribeUserScramCredentials DescribeUserScramCredentialsRequest 0..=0 First scram::describe;
    AlterUserScramCredentials AlterUserScramCredentialsRequest 0..=0 First scram::alter;
    DescribeAcls DescribeAclsRequest 1..=3 Here topics::acls::describe;
    CreateAcls CreateAclsRequest 1..=3 Here topics::acls::create;
    DeleteAcls DeleteAclsRequest 1..=3 Here topics::acls::delete;
}

/// What the connection handles itself. Produce below version 3 is refused, but librdkafka would not compress
/// unless it is listed; Kafka 4 does the same.
const OF_CONNECTIONS: [(ApiKey, i16, i16, At); 4] = [
    (ApiKey::Produce, 0, 11, At::Here),
    (ApiKey::ApiVersions, 0, 4, At::Here),
    (ApiKey::SaslHandshake, 0, 1, At::Here),
    (ApiKey::SaslAuthenticate, 0, 2, At::Here),
];

fn find(key: ApiKey, version: i16) -> Option<At> {
    OF_CONNECTIONS
        .iter()
        .chain(HANDLED)
        .find(|it| it.0 == key && (it.1..=it.2).contains(&version))
        .map(|it| it.3)
}

impl Head {
    /// Splits a frame, and tells the caller its version and client id. `None` if the gateway cannot serve it.
    pub(crate) fn read(mut frame: Bytes, caller: &mut Caller) -> Option<(Self, Bytes)> {
        let number = |at: usize| Some(i16::from_be_bytes(*frame.get(at..)?.first_chunk()?));
        let (key, version) = (ApiKey::try_from(number(0)?).ok()?, number(2)?);
        if find(key, version).is_none() && key != ApiKey::ApiVersions {
            // Once for each kind of request, because such a client tries again at once.
            if caller.gateway.unsupported.lock().insert(key as i16) {
                tracing::warn!("closing a Kafka connection: version {version} of {key:?} is not supported");
            }
            return None;
        }
        let header = RequestHeader::decode(&mut frame, key.request_header_version(version)).ok()?;
        caller.version = version;
        caller.client_id = header.client_id.iter().flat_map(|id| id.chars()).take(255).collect();
        Some((Self { key, version, correlation_id: header.correlation_id }, frame))
    }

    pub(crate) fn respond(self, body: &impl Encodable) -> Option<Response> {
        let header = build!(ResponseHeader { correlation_id: self.correlation_id });
        let mut frame = BytesMut::with_capacity(16 + body.compute_size(self.version).unwrap_or(0));
        frame.put_i32(0);
        let encoded = header.encode(&mut frame, self.key.response_header_version(self.version));
        if let Err(error) = encoded.and_then(|()| body.encode(&mut frame, self.version)) {
            tracing::error!(
                "cannot encode version {} of a Kafka {:?} response: {error}",
                self.version,
                self.key
            );
            return None;
        }
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Some(frame.freeze().into())
    }
}

/// Handles a request. With its whole `frame`, it may be forwarded to another node.
pub(crate) async fn handle(
    caller: &Caller,
    head: Head,
    body: Bytes,
    frame: Option<Bytes>,
) -> Option<Response> {
    if head.key == ApiKey::ApiVersions {
        let listed = |&(key, min_version, max_version, _): &(ApiKey, i16, i16, At)| {
            build!(ApiVersion { api_key: key as i16, min_version, max_version })
        };
        let api_keys = OF_CONNECTIONS.iter().chain(HANDLED).map(listed).collect();
        // A newer client learns the versions from an answer in the oldest format.
        let (version, error_code) =
            find(head.key, head.version).map_or((0, Code::UnsupportedVersion.code()), |_| (head.version, 0));
        return Head { version, ..head }.respond(&build!(ApiVersionsResponse { error_code, api_keys }));
    }
    let shard = match find(head.key, head.version)? {
        At::Here => None,
        At::Home => Some(caller.home_shard()),
        At::First => Some(FIRST),
    };
    // If that fails, the handler finds that this node is not the leader, and says so in its own format.
    if let Some((shard, frame)) = shard.zip(frame)
        && let Ok(answer) = cluster::forward(caller, shard, frame).await
    {
        return Some(answer.into());
    }
    let response = run(caller, head, body)?.await.filter(|_| !caller.closes())?;
    Some(Response { _permits: std::mem::take(&mut caller.permits.lock()), ..response })
}
