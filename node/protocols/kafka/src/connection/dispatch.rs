//! The table of supported Kafka requests: the advertised versions of each, and its handler.

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, RequestHeader};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::{ResponseError as Code, messages as wire};
use quorate_service::FIRST;

use super::scram;
use crate::caller::Caller;
use crate::frame::{Head, Response, decode};
use crate::{cluster, groups, log, share, topics, transactions};

/// Which node handles a request.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    /// The node that the client chose.
    Here,
    /// The leader of the namespace's home shard. Clients may send the request to any node.
    Home,
    /// The leader of shard 0. Clients may send the request to any node.
    First,
}

macro_rules! requests {
    ($($key:ident $request:ident $min:literal..=$max:literal $at:ident $handler:path;)*) => {
        const HANDLED: &[(ApiKey, i16, i16, Route)] = &[$((ApiKey::$key, $min, $max, Route::$at),)*];

        fn run<'a>(caller: &'a Caller, head: Head, body: Bytes) -> Option<BoxFuture<'a, Option<Response>>> {
            match head.key {
                $(ApiKey::$key => {
                    let request = decode::<wire::$request>(head.key, head.version, body)?;
                    Some(Box::pin(async move {
                        let body = $handler(caller, request).await;
                        caller.encode(Box::new(move || head.respond(&body))).await
                    }))
                })*
                _ => None,
            }
        }

        /// Decodes the body of a request other than Produce and SASL. Returns whether it is well
        /// formed.
        pub fn decode_only(key: i16, version: i16, body: Bytes) -> bool {
            match ApiKey::try_from(key) {
                $(Ok(ApiKey::$key) => decode::<wire::$request>(ApiKey::$key, version, body).is_some(),)*
                _ => false,
            }
        }
    };
}

requests! {
    Fetch FetchRequest 0..=13 Here log::fetch::fetch;
    ListOffsets ListOffsetsRequest 0..=9 Here log::offsets::list;
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest 0..=4 Here log::offsets::find_epoch_end;
    DeleteRecords DeleteRecordsRequest 0..=2 Here log::offsets::delete_records;
    Metadata MetadataRequest 0..=13 Here topics::metadata::metadata;
    DescribeCluster DescribeClusterRequest 0..=1 Here topics::metadata::describe_cluster;
    FindCoordinator FindCoordinatorRequest 0..=6 Here topics::metadata::find_coordinator;
    CreateTopics CreateTopicsRequest 0..=7 Home topics::admin::create_topics;
    DeleteTopics DeleteTopicsRequest 0..=6 Home topics::admin::delete_topics;
    CreatePartitions CreatePartitionsRequest 0..=3 Home topics::admin::create_partitions;
    DescribeConfigs DescribeConfigsRequest 0..=4 Home topics::configs::describe;
    AlterConfigs AlterConfigsRequest 0..=2 Home topics::configs::alter;
    IncrementalAlterConfigs IncrementalAlterConfigsRequest 0..=1 Home topics::configs::alter_incrementally;
    JoinGroup JoinGroupRequest 0..=9 Here groups::requests::join;
    SyncGroup SyncGroupRequest 0..=5 Here groups::requests::sync;
    Heartbeat HeartbeatRequest 0..=4 Here groups::requests::heartbeat;
    LeaveGroup LeaveGroupRequest 0..=5 Here groups::requests::leave;
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest 0..=1 Here groups::heartbeats::handle_consumer;
    ShareGroupHeartbeat ShareGroupHeartbeatRequest 1..=1 Here groups::heartbeats::handle_share;
    OffsetCommit OffsetCommitRequest 0..=9 Here groups::offsets::commit;
    OffsetFetch OffsetFetchRequest 0..=9 Here groups::offsets::fetch;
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
    DescribeAcls DescribeAclsRequest 0..=3 Here topics::acls::describe;
    CreateAcls CreateAclsRequest 0..=3 Here topics::acls::create;
    DeleteAcls DeleteAclsRequest 0..=3 Here topics::acls::delete;
    DescribeClientQuotas DescribeClientQuotasRequest 0..=1 Here topics::acls::describe_quotas;
    DescribeLogDirs DescribeLogDirsRequest 0..=4 Here log::sizes::describe;
}

/// The requests that the connection handles itself.
const CONNECTION_REQUESTS: [(ApiKey, i16, i16, Route); 4] = [
    (ApiKey::Produce, 0, 11, Route::Here),
    (ApiKey::ApiVersions, 0, 4, Route::Here),
    (ApiKey::SaslHandshake, 0, 1, Route::Here),
    (ApiKey::SaslAuthenticate, 0, 2, Route::Here),
];

fn find_route(key: ApiKey, version: i16) -> Option<Route> {
    CONNECTION_REQUESTS
        .iter()
        .chain(HANDLED)
        .find(|it| it.0 == key && (it.1..=it.2).contains(&version))
        .map(|it| it.3)
}

/// Splits a frame into header and body, and sets the caller's version and client id. `None` if the
/// header is malformed, or the request type or version is not supported.
pub(crate) fn read_head(mut frame: Bytes, caller: &mut Caller) -> Option<(Head, Bytes)> {
    let number = |at: usize| Some(i16::from_be_bytes(*frame.get(at..)?.first_chunk()?));
    let key = ApiKey::try_from(number(0)?).ok()?;
    let version = number(2)?;
    if find_route(key, version).is_none() && key != ApiKey::ApiVersions {
        // Log only once per request type, because a client that is disconnected here retries at
        // once.
        if caller.gateway.unsupported.lock().insert(key as i16) {
            tracing::warn!(
                "closing a Kafka connection: version {version} of {key:?} is not supported"
            );
        }
        return None;
    }
    let header = RequestHeader::decode(&mut frame, key.request_header_version(version)).ok()?;
    caller.version = version;
    caller.client_id = header
        .client_id
        .iter()
        .flat_map(|id| id.chars())
        .take(255)
        .collect();
    Some((
        Head {
            key,
            version,
            correlation_id: header.correlation_id,
        },
        frame,
    ))
}

/// Handles a request. If its whole `frame` is given, it may be forwarded to another node.
pub(crate) async fn handle(
    caller: &Caller,
    head: Head,
    body: Bytes,
    frame: Option<Bytes>,
) -> Option<Response> {
    if head.key == ApiKey::ApiVersions {
        let listed = |&(key, min_version, max_version, _): &(ApiKey, i16, i16, Route)| {
            build!(ApiVersion {
                api_key: key as i16,
                min_version,
                max_version
            })
        };
        let api_keys = CONNECTION_REQUESTS
            .iter()
            .chain(HANDLED)
            .map(listed)
            .collect();
        // If the client's `ApiVersions` version is too new, respond in version 0. The client can
        // still read the supported versions from that response.
        let (version, error_code) = find_route(head.key, head.version)
            .map_or((0, Code::UnsupportedVersion.code()), |_| (head.version, 0));
        return Head { version, ..head }.respond(&build!(ApiVersionsResponse {
            error_code,
            api_keys
        }));
    }
    let shard = match find_route(head.key, head.version)? {
        Route::Here => None,
        Route::Home => Some(caller.home_shard()),
        Route::First => Some(FIRST),
    };
    // If forwarding fails, fall through to the local handler. It reports that this node is not the
    // leader, in the response format of this request type.
    if let Some((shard, frame)) = shard.zip(frame) {
        let forwarded = match head.key {
            ApiKey::DeleteTopics => Box::pin(cluster::forward_removal(caller, shard, frame)).await,
            _ => cluster::forward(caller, shard, frame).await,
        };
        if let Ok(answer) = forwarded {
            return charge_response(caller, answer);
        }
    }
    let response = run(caller, head, body)?
        .await
        .filter(|_| !caller.should_close())?;
    charge_response(caller, response.frame)
}

/// Charges a response to the memory budget. Returns `None` if the namespace has too many unread
/// responses, and the connection is then closed.
fn charge_response(caller: &Caller, frame: Bytes) -> Option<Response> {
    let permits = std::mem::take(&mut *caller.permits.lock());
    if permits.is_empty() {
        caller.reserve_in_total(frame.len()).ok()?;
    }
    let memory = std::mem::take(&mut caller.usage.lock().memory);
    Some(Response {
        frame,
        _permits: permits,
        memory,
    })
}
