//! Creates and deletes topics, and adds partitions. The home shard's leader serves these requests.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use quorate_machine::command::{LogConfig, Permission};
use quorate_service::Context;
use quorate_terms::limits::QUEUE_NAME_BYTES_MAX;
use quorate_terms::partitions::PARTITIONS_MAX;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::names_of;
use super::withheld;
use crate::caller::{Caller, permit};
use crate::cluster;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::{CALL_TIMEOUT, ITEM_BYTES};
use crate::settings::{self, Configs};
use crate::state::topics::{Topic, WithholdReason, is_name};
use crate::wire::{text, topic_name};

const PLACEMENT: &str = "replicas cannot be assigned by hand: Quorate places its shards itself";

/// Errors that mean that the caller may create the topic, but not with the requested settings.
const REFUSALS: [Code; 5] = [
    Code::InvalidConfig,
    Code::InvalidPartitions,
    Code::InvalidReplicaAssignment,
    Code::InvalidReplicationFactor,
    Code::PolicyViolation,
];

/// How many topics of one request are created or deleted concurrently.
const CONCURRENCY: usize = 32;
/// Maximum time that a request waits for its changes to reach all partitions.
const WAIT_MAX: Duration = Duration::from_secs(60);

fn deadline(timeout_ms: i32) -> Instant {
    Instant::now() + WAIT_MAX.min(Duration::from_millis(timeout_ms.max(0) as u64))
}

pub(crate) async fn auto_create(caller: &Caller, name: &str) -> Result<(), Fault> {
    if withheld::is_withheld(caller, name).await? {
        return Err(Code::UnknownTopicOrPartition.into());
    }
    let topic = build!(CreatableTopic {
        name: topic_name(name),
        num_partitions: -1,
        replication_factor: -1
    });
    create(caller, &topic, false, deadline(0), &Mutex::default())
        .await
        .map(drop)
}

pub(crate) async fn create_topics(
    caller: &Caller,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let deadline = deadline(request.timeout_ms);
    let widening = &Mutex::default();
    let one = |topic: CreatableTopic| async move {
        let created = create(caller, &topic, request.validate_only, deadline, widening)
            .await
            .map_err(Fault::for_controller);
        if !request.validate_only
            && created
                .as_ref()
                .is_err_and(|fault| REFUSALS.contains(&fault.code))
        {
            withheld::record_refusal(caller, &topic.name).await;
        }
        let error_code = created.code();
        let error_message = created.message();
        let result = created
            .unwrap_or_default()
            .with_name(topic.name)
            .with_error_code(error_code);
        result.with_error_message(error_message)
    };
    build!(CreateTopicsResponse {
        topics: stream::iter(request.topics)
            .map(one)
            .buffered(CONCURRENCY)
            .collect()
            .await
    })
}

async fn create(
    caller: &Caller,
    topic: &CreatableTopic,
    only_validates: bool,
    deadline: Instant,
    widening: &Mutex<()>,
) -> Result<CreatableTopicResult, Fault> {
    caller.charge_change(0, &topic.name).await?;
    let service = caller.service();
    let context = caller.admit_caught_up().await?;
    let name = topic.name.as_str();
    if !is_name(name) {
        let rule = format!(
            "a topic name has 1 to {QUEUE_NAME_BYTES_MAX} characters from a-z A-Z 0-9 . _ -"
        );
        return Err(Fault::new(Code::InvalidTopicException, rule));
    }
    permit(&context, Permission::Manage, name)?;
    if service.log(&context, name).is_ok() {
        return Err(Fault::new(
            Code::TopicAlreadyExists,
            format!("Topic '{name}' already exists."),
        ));
    }
    if !topic.assignments.is_empty() {
        return Err(Fault::new(Code::InvalidReplicaAssignment, PLACEMENT));
    }
    let partitions = if topic.num_partitions == -1 {
        caller.gateway.config.partitions
    } else {
        check_partition_count(topic.num_partitions)?
    };
    let replicas = service.replica_nodes(context.shard()).len() as i16;
    if topic.replication_factor != -1 && !(1..=replicas).contains(&topic.replication_factor) {
        let problem = format!(
            "the replication factor must be 1 to {replicas}; every topic gets {replicas} replicas"
        );
        return Err(Fault::new(Code::InvalidReplicationFactor, problem));
    }
    let given = topic.configs.iter().filter_map(|it| {
        Some(LogConfig {
            name: it.name.to_string(),
            value: it.value.as_ref()?.to_string(),
        })
    });
    let settings = settings::resolve(given.collect(), replicas as usize)?;
    caller.reserve(settings::TOPIC.len() * ITEM_BYTES)?;
    let listed = |(name, value, is_set): (&str, &str, bool)| {
        let config_source = settings::config_source_code(is_set);
        build!(CreatableTopicConfigs {
            name: text(name),
            value: Some(text(value)),
            config_source
        })
    };
    let configs = Some(
        Configs::new(settings::TOPIC, &settings.configs)
            .all()
            .map(listed)
            .collect(),
    );
    let mut result = build!(CreatableTopicResult {
        num_partitions: partitions as i32,
        replication_factor: replicas,
        configs
    });
    if !only_validates {
        let alone = widening.lock().await;
        grow_namespace(caller, &context, partitions).await?;
        drop(alone);
        let done = service
            .create_log(&context, (name, partitions), settings)
            .await;
        service
            .await_partitions(&context, (name, deadline), done)
            .await?;
        withheld::forget_refusal(caller, &context, name).await;
        result.topic_id = service
            .log(&context, name)
            .map(|log| Topic::of(&log).id())
            .unwrap_or_default();
    }
    Ok(result)
}

fn check_partition_count(given: i32) -> Result<u32, Fault> {
    let count = u32::try_from(given)
        .ok()
        .filter(|it| (1..=PARTITIONS_MAX).contains(it));
    count.ok_or_else(|| {
        Fault::new(
            Code::InvalidPartitions,
            format!("a topic has 1 to {PARTITIONS_MAX} partitions"),
        )
    })
}

/// Grows the namespace to enough partitions within its existing shards. A Kafka client never
/// creates a shard.
async fn grow_namespace(caller: &Caller, context: &Context, partitions: u32) -> Result<(), Fault> {
    let have = caller.service().partition_shards(context).await?;
    if have.len() >= partitions as usize {
        return Ok(());
    }
    cluster::grow_namespace(caller, partitions, BTreeSet::from_iter(&have).len() as u32).await.map_err(|fault| {
        let name = &caller.login.namespace;
        let count = have.len();
        let advice = format!(
            "the namespace has {count} partitions; ask a cluster administrator to run `quorate namespace update \
             {name} --partitions {partitions}`"
        );
        if fault.code == Code::TopicAuthorizationFailed { Fault::new(Code::PolicyViolation, advice) } else { fault }
    })?;
    // Shard 0 has added the partitions. Wait until the namespace's home shard knows of them.
    let deadline = Instant::now() + CALL_TIMEOUT;
    while caller.service().partition_shards(context).await?.len() < partitions as usize {
        if Instant::now() >= deadline {
            return Err(Fault::new(
                Code::RequestTimedOut,
                "the new partitions are not ready yet",
            ));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

pub(crate) async fn create_partitions(
    caller: &Caller,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut results = Vec::new();
    let deadline = deadline(request.timeout_ms);
    for topic in request.topics {
        let done = raise_partition_count(caller, &topic, request.validate_only, deadline)
            .await
            .map_err(Fault::for_controller);
        results.push(build!(CreatePartitionsTopicResult {
            name: topic.name,
            error_code: done.code(),
            error_message: done.message()
        }));
    }
    build!(CreatePartitionsResponse { results })
}

async fn raise_partition_count(
    caller: &Caller,
    topic: &CreatePartitionsTopic,
    only_validates: bool,
    deadline: Instant,
) -> Result<(), Fault> {
    caller.charge_change(0, &topic.name).await?;
    let service = caller.service();
    let context = caller.admit_caught_up().await?;
    let partitions = check_partition_count(topic.count)?;
    permit(&context, Permission::Manage, &topic.name)?;
    let before = service.log(&context, &topic.name)?.partitions;
    if partitions <= before {
        return Err(Fault::new(
            Code::InvalidPartitions,
            format!("the topic has {before} partitions already"),
        ));
    }
    if topic
        .assignments
        .as_ref()
        .is_some_and(|all| !all.is_empty())
    {
        return Err(Fault::new(Code::InvalidReplicaAssignment, PLACEMENT));
    }
    if !only_validates {
        grow_namespace(caller, &context, partitions).await?;
        let done = service
            .raise_partitions(&context, topic.name.to_string(), partitions)
            .await;
        service
            .await_partitions(&context, (&topic.name, deadline), done)
            .await?;
    }
    Ok(())
}

pub(crate) async fn delete_topics(
    caller: &Caller,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = request
        .topic_names
        .into_iter()
        .map(|name| (Some(name), uuid::Uuid::nil()));
    let all =
        Vec::from_iter(by_name.chain(request.topics.into_iter().map(|it| (it.name, it.topic_id))));
    let ids = Vec::from_iter(
        all.iter()
            .filter(|(name, _)| name.is_none())
            .map(|(_, id)| *id),
    );
    let known = &names_of(caller, &ids).await;
    let deadline = deadline(request.timeout_ms);
    let one = |(name, topic_id): (Option<TopicName>, uuid::Uuid)| async move {
        let delete = async {
            let service = caller.service();
            let context = caller.admit_caught_up().await?;
            let named = name.as_ref().map(|name| name.as_str());
            let found = named
                .or_else(|| known.get(&topic_id).map(String::as_str))
                .ok_or(Code::UnknownTopicId)?;
            if !is_name(found) {
                return Err(Code::UnknownTopicOrPartition.into());
            }
            if named.is_none()
                && super::find_log(service, &context, found)?
                    .is_none_or(|log| Topic::of(&log).id() != topic_id)
            {
                return Err(Code::UnknownTopicId.into());
            }
            caller.charge_change(0, found).await?;
            permit(&context, Permission::Manage, found)?;
            if service.log(&context, found).is_ok() {
                caller.gateway.withheld.add(
                    &caller.login.namespace,
                    found,
                    WithholdReason::Deleted,
                );
            }
            let done = service.delete_queue(&context, found.into()).await;
            Ok(service
                .await_partitions(&context, (found, deadline), done)
                .await?)
        };
        let done = delete.await.map_err(Fault::for_controller);
        build!(DeletableTopicResult {
            name,
            topic_id,
            error_code: done.code(),
            error_message: done.message()
        })
    };
    build!(DeleteTopicsResponse {
        responses: stream::iter(all)
            .map(one)
            .buffered(CONCURRENCY)
            .collect()
            .await
    })
}
