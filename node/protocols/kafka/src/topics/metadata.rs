//! Tells clients where topics and coordinators are. Any node serves these requests.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, MetadataRequest, MetadataResponse,
};
use kafka_protocol::protocol::StrBytes;
use quorate_service::logs::brokers::{Broker, View};
use quorate_service::{Context, Target};
use quorate_terms::partitions::bind;
use tokio::task::coop::consume_budget;

use super::{find, names_of};
use crate::caller::usage::distinct;
use crate::caller::{Caller, permit_any};
use crate::cluster::{self, broker_id};
use crate::limits::ITEM_BYTES;
use crate::log::LEADER_EPOCH;
use crate::operations;
use crate::state::topics::{Topic, is_name};
use crate::wire::{text, topic_name};

/// Maximum topics that one request auto-creates. Clients ask again for the others.
const CREATED_MAX: usize = 16;
/// The steps charged for each attempt to create a topic, even a failed one.
const CREATION_STEPS: usize = 32;

fn cluster_id(caller: &Caller) -> StrBytes {
    let id = caller
        .service()
        .member_id()
        .map(|it| it.cluster_id)
        .unwrap_or_default();
    base64::engine::general_purpose::URL_SAFE_NO_PAD
        .encode(id)
        .into()
}

/// The broker to report as controller: the leader of the namespace's home shard, if known. Any node
/// would work, because all forward administrative requests, but naming the leader saves a hop.
fn controller(caller: &Caller, view: &View) -> BrokerId {
    let me = || broker_id(caller.service().member_id().map_or(0, |it| it.node_id));
    view.leader(caller.home_shard())
        .map_or_else(me, |leader| broker_id(leader.node))
        .into()
}

pub(crate) async fn metadata(caller: &Caller, request: MetadataRequest) -> MetadataResponse {
    let Ok(context) = caller
        .admit_anywhere()
        .await
        .inspect_err(|_| caller.close())
    else {
        return MetadataResponse::default();
    };
    let mut topics = Vec::new();
    let mut names = None;
    if let Some(asked) = request
        .topics
        .filter(|topics| caller.version > 0 || !topics.is_empty())
    {
        let ids = Vec::from_iter(asked.iter().map(|it| it.topic_id).filter(|id| !id.is_nil()));
        let known = names_of(caller, &ids).await;
        let mut all = BTreeSet::new();
        for one in asked {
            consume_budget().await;
            match known.get(&one.topic_id) {
                _ if one.topic_id.is_nil() => all.extend(one.name.map(|name| name.to_string())),
                Some(name) => all.extend([name.clone()]),
                None => {
                    let error_code = Code::UnknownTopicId.code();
                    let name = (caller.version < 12).then(Default::default);
                    topics.push(build!(MetadataResponseTopic {
                        error_code,
                        name,
                        topic_id: one.topic_id
                    }));
                }
            }
        }
        names = Some(Vec::from_iter(all));
    }
    let creates = request.allow_auto_topic_creation && caller.gateway.config.auto_creates;
    let found = look_up_topics(caller, &context, names, creates).await;
    let widest = found
        .values()
        .flatten()
        .map(|topic| topic.partitions)
        .max()
        .unwrap_or(0);
    let shard_of = |partition| {
        caller
            .service()
            .shard_for(&Target::Namespace(bind(&caller.login.namespace, partition)))
    };
    let shards = Vec::from_iter((0..widest).map(shard_of));
    let view = caller
        .gateway
        .brokers
        .view(caller.login.listener, &shards)
        .await;
    let partitions = Vec::from_iter(
        (0..)
            .zip(shards)
            .map(|(index, shard)| partition_metadata(caller, &view, index, shard)),
    );
    for (name, topic) in found {
        consume_budget().await;
        let mut one = build!(MetadataResponseTopic {
            name: Some(topic_name(&name))
        });
        let has_memory = |it: Topic| {
            caller
                .reserve(it.partitions as usize * ITEM_BYTES)
                .map(|()| it)
                .or(Err(Code::LeaderNotAvailable))
        };
        match topic.and_then(has_memory) {
            Ok(topic) => {
                one.topic_id = topic.id();
                one.partitions = partitions[..topic.partitions as usize].to_vec();
                if request.include_topic_authorized_operations {
                    one.topic_authorized_operations = operations::allowed_on_topic(&context, &name);
                }
            }
            Err(code) => one.error_code = code.code(),
        }
        topics.push(one);
    }
    let brokers = view.brokers.iter().map(broker_metadata).collect();
    let controller_id = controller(caller, &view);
    let cluster_authorized_operations =
        cluster_operations(&context, request.include_cluster_authorized_operations);
    build!(MetadataResponse {
        brokers,
        cluster_id: Some(cluster_id(caller)),
        controller_id,
        topics,
        cluster_authorized_operations
    })
}

fn broker_metadata(broker: &Broker) -> MetadataResponseBroker {
    build!(MetadataResponseBroker {
        node_id: broker_id(broker.node).into(),
        host: text(&broker.host),
        port: broker.port.into()
    })
}

fn cluster_operations(context: &Context, is_asked: bool) -> i32 {
    if is_asked {
        operations::allowed_on_cluster(context)
    } else {
        operations::NOT_ASKED
    }
}

async fn look_up_topics(
    caller: &Caller,
    context: &Context,
    names: Option<Vec<String>>,
    creates: bool,
) -> BTreeMap<String, Result<Topic, Code>> {
    let is_visible = |name: &str| permit_any(context, name).is_ok();
    let by_name = |topics: Vec<Topic>| {
        topics
            .into_iter()
            .map(|topic| (topic.name.clone(), Ok(topic)))
    };
    let Some(names) = names else {
        return by_name(find(caller, None).await.0)
            .filter(|it| is_visible(&it.0))
            .collect();
    };
    let mut found = BTreeMap::new();
    let mut wanted = Vec::new();
    for name in names {
        consume_budget().await;
        match (is_name(&name), is_visible(&name)) {
            (false, _) => found.extend([(name, Err(Code::InvalidTopicException))]),
            (_, false) => found.extend([(name, Err(Code::TopicAuthorizationFailed))]),
            _ => wanted.push(name),
        }
    }
    if wanted.is_empty() {
        return found;
    }
    let (topics, is_current) = find(caller, Some(wanted.clone())).await;
    found.extend(by_name(topics));
    wanted.retain(|name| !found.contains_key(name));
    let mut created = Vec::new();
    for name in wanted {
        consume_budget().await;
        let mut code = if is_current && !creates {
            Code::UnknownTopicOrPartition
        } else {
            Code::LeaderNotAvailable
        };
        if is_current
            && creates
            && created.len() < CREATED_MAX
            && caller.charge_steps(CREATION_STEPS).await.is_ok()
        {
            match cluster::create(caller, &name)
                .await
                .map_err(|fault| fault.code)
            {
                Ok(()) | Err(Code::TopicAlreadyExists) => created.push(name.clone()),
                Err(
                    Code::NotLeaderOrFollower | Code::RequestTimedOut | Code::NotEnoughReplicas,
                ) => {}
                Err(_) => code = Code::UnknownTopicOrPartition,
            }
        }
        found.insert(name, Err(code));
    }
    if !created.is_empty() {
        found.extend(by_name(find(caller, Some(created)).await.0));
    }
    found
}

fn partition_metadata(
    caller: &Caller,
    view: &View,
    partition_index: i32,
    shard: u32,
) -> MetadataResponsePartition {
    let replica_nodes = Vec::from_iter(
        caller
            .service()
            .replica_nodes(shard)
            .into_iter()
            .map(|it| BrokerId(broker_id(it))),
    );
    let is_up = |id: &BrokerId| {
        view.brokers
            .iter()
            .any(|broker| broker_id(broker.node) == id.0 && broker.is_up)
    };
    let (isr_nodes, offline_replicas) = replica_nodes.iter().copied().partition(is_up);
    let leader = view.leader(shard);
    build!(MetadataResponsePartition {
        error_code: leader.map_or(Code::LeaderNotAvailable.code(), |_| 0),
        partition_index,
        leader_id: leader.map_or(-1, |leader| broker_id(leader.node)).into(),
        leader_epoch: LEADER_EPOCH,
        replica_nodes,
        isr_nodes,
        offline_replicas,
    })
}

pub(crate) async fn describe_cluster(
    caller: &Caller,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let Ok(context) = caller
        .admit_anywhere()
        .await
        .inspect_err(|_| caller.close())
    else {
        return DescribeClusterResponse::default();
    };
    let cluster_authorized_operations =
        cluster_operations(&context, request.include_cluster_authorized_operations);
    if request.endpoint_type != 1 {
        return build!(DescribeClusterResponse {
            error_code: Code::MismatchedEndpointType.code()
        });
    }
    let view = caller
        .gateway
        .brokers
        .view(caller.login.listener, &[])
        .await;
    let listed = |it: &Broker| {
        build!(DescribeClusterBroker {
            broker_id: broker_id(it.node).into(),
            host: text(&it.host),
            port: it.port.into()
        })
    };
    let brokers = view.brokers.iter().map(listed).collect();
    let controller_id = controller(caller, &view);
    build!(DescribeClusterResponse {
        cluster_id: cluster_id(caller),
        controller_id,
        brokers,
        cluster_authorized_operations
    })
}

/// Handles `FindCoordinator`. All groups and transactions of a namespace have the same coordinator.
pub(crate) async fn find_coordinator(
    caller: &Caller,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let home = caller.home_shard();
    let view = caller
        .gateway
        .brokers
        .view(caller.login.listener, &[home])
        .await;
    let (error_code, node_id, host, port) = match view.leader(home) {
        Some(leader) => (
            0,
            BrokerId(broker_id(leader.node)),
            text(&leader.host),
            leader.port.into(),
        ),
        None => (
            Code::CoordinatorNotAvailable.code(),
            BrokerId(-1),
            text(""),
            -1,
        ),
    };
    if caller.version < 4 {
        return build!(FindCoordinatorResponse {
            error_code,
            error_message: None,
            node_id,
            host,
            port
        });
    }
    let found = |key| {
        build!(Coordinator {
            key,
            error_code,
            error_message: None,
            node_id,
            host: host.clone(),
            port
        })
    };
    build!(FindCoordinatorResponse {
        coordinators: distinct(request.coordinator_keys)
            .into_iter()
            .map(found)
            .collect()
    })
}
