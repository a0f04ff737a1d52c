//! Lists and describes transactions and producers, and aborts a transaction that a partition has
//! open.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse,
    TransactionalId, WriteTxnMarkersRequest, WriteTxnMarkersResponse, list_transactions_response,
};
use quorate_machine::command::{Marker, Permission};
use quorate_machine::read::AppenderInfo;
use quorate_service::Context;

use super::requests::permit;
use super::{KIND, Partition, Phase, State, Transaction, orphans};
use crate::caller::{Caller, permit_any};
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::{ITEM_BYTES, REQUEST_PARTITIONS_MAX};
use crate::wire::topic_name;
use crate::{cluster, ledger};

pub(super) const VIEW_PERMISSIONS: &[Permission] =
    &[Permission::Publish, Permission::Peek, Permission::Manage];
/// Maximum producers listed per partition.
const PRODUCERS_MAX: usize = 4 * REQUEST_PARTITIONS_MAX;

pub(crate) async fn describe(
    caller: &Caller,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    for transactional_id in BTreeSet::from_iter(request.transactional_ids) {
        let find = async {
            let context = caller.admit().await?;
            permit(&context, VIEW_PERMISSIONS, &transactional_id)?;
            let mut own =
                Transaction::read(&caller.gateway, context.clone(), &transactional_id).await?;
            own.state
                .partitions
                .retain(|it| permit_any(&context, &it.topic).is_ok());
            caller.reserve(own.state.partitions.len() * ITEM_BYTES)?;
            if own.exists() {
                Ok(own.state)
            } else {
                Err(Code::TransactionalIdNotFound.into())
            }
        };
        let found = find.await.map_err(Fault::for_coordinator);
        let error_code = found.code();
        let state = found.unwrap_or_default();
        let listed = |all: &[Partition]| {
            build!(TopicData {
                topic: topic_name(&all[0].topic),
                partitions: all.iter().map(|it| it.index as i32).collect()
            })
        };
        transaction_states.push(build!(TransactionState {
            error_code,
            transactional_id,
            transaction_state: format!("{:?}", state.phase()).into(),
            transaction_timeout_ms: state.timeout_ms,
            transaction_start_time_ms: if state.phase() == Phase::Empty {
                -1
            } else {
                state.started_at_ms.cast_signed()
            },
            producer_id: state.producer.into(),
            producer_epoch: state.epoch as i16,
            topics: state
                .partitions
                .chunk_by(|one, other| one.topic == other.topic)
                .map(listed)
                .collect(),
        }));
    }
    build!(DescribeTransactionsResponse { transaction_states })
}

pub(crate) async fn list(
    caller: &Caller,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let service = caller.service();
    let mut transaction_states = Vec::new();
    // Only the coordinator lists transactions. Clients query every node and merge the responses.
    if service.other_leader(caller.home_shard()).await.is_some() {
        return ListTransactionsResponse::default();
    }
    let find = async {
        let context = caller.admit_caught_up().await?;
        let states = BTreeSet::from_iter(request.state_filters.iter().map(|it| it.as_str()));
        let producers = BTreeSet::from_iter(request.producer_id_filters.iter().map(|it| it.0));
        ledger::for_each_state(
            service,
            &context,
            &ledger::prefix(KIND),
            |_, state: State| {
                let phase = format!("{:?}", state.phase());
                let age_ms = service
                    .time_ms(&context)
                    .saturating_sub(state.started_at_ms);
                let is_wanted = (states.is_empty() || states.contains(&*phase))
                    && (producers.is_empty() || producers.contains(&state.producer))
                    && age_ms.cast_signed() > request.duration_filter;
                if is_wanted && permit(&context, VIEW_PERMISSIONS, &state.id).is_ok() {
                    transaction_states.push(build!(list_transactions_response::TransactionState {
                        transactional_id: TransactionalId(state.id.into()),
                        producer_id: state.producer.into(),
                        transaction_state: phase.into(),
                    }));
                }
            },
        )
        .await?;
        let bytes = transaction_states
            .iter()
            .map(|it| ITEM_BYTES + it.transactional_id.len())
            .sum();
        caller
            .reserve(bytes)
            .inspect_err(|_| transaction_states.clear())
    };
    let loading = |it: Fault| {
        if it.is_not_leader() {
            Code::CoordinatorLoadInProgress.into()
        } else {
            it.for_coordinator()
        }
    };
    build!(ListTransactionsResponse {
        error_code: find.await.map_err(loading).code(),
        transaction_states
    })
}

async fn list_producers(
    caller: &Caller,
    context: &Context,
    topic: &str,
) -> Result<Vec<AppenderInfo>, Fault> {
    let all = caller
        .service()
        .appenders(context, topic, PRODUCERS_MAX)
        .await?;
    caller
        .charge_steps(all.as_ref().map_or(PRODUCERS_MAX, Vec::len) / 4)
        .await?;
    all.ok_or_else(|| Fault::new(Code::InvalidRequest, "the partition has too many producers"))
}

pub(crate) async fn describe_producers(
    caller: &Caller,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut led = caller.partitions(true);
    let mut topics = Vec::new();
    let admitted = caller.admit_anywhere().await;
    let listed = |it: AppenderInfo| {
        build!(ProducerState {
            producer_id: it.producer.cast_signed().into(),
            producer_epoch: it.epoch as i32,
            last_sequence: it.last_sequence.map_or(-1, u32::cast_signed),
            last_timestamp: it.used_at_ms.cast_signed(),
            current_txn_start_offset: it.open_from.map_or(-1, u64::cast_signed),
        })
    };
    for topic in request.topics {
        let mut partitions = Vec::new();
        for partition_index in topic.partition_indexes {
            let find = async {
                let context = match led.find(&topic.name, partition_index).await {
                    // Answer from a follower's replica too, because
                    // `kafka-transactions find-hanging` asks followers.
                    Err(fault) if fault.is_not_leader() => {
                        permit_any(&admitted.clone()?, &topic.name)?;
                        caller.replica(partition_index)?
                    }
                    found => found?.0,
                };
                let all = list_producers(caller, &context, &topic.name).await?;
                caller.reserve(all.len() * ITEM_BYTES).map(|()| all)
            };
            let found = find.await;
            let error_code = found.code();
            let error_message = found.message();
            let active_producers = found.unwrap_or_default().into_iter().map(listed).collect();
            partitions.push(build!(PartitionResponse {
                partition_index,
                error_code,
                error_message,
                active_producers
            }));
        }
        topics.push(build!(TopicResponse {
            name: topic.name,
            partitions
        }));
    }
    build!(DescribeProducersResponse { topics })
}

/// Handles `WriteTxnMarkers`. Unlike in Kafka, the whole transaction is aborted. Requires the
/// manage permission on one of the transaction's topics.
pub(crate) async fn abort(
    caller: &Caller,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let mut led = caller.partitions(true);
    let mut markers = Vec::new();
    for marker in request.markers {
        let mut topics = Vec::new();
        for topic in marker.topics {
            let mut partitions = Vec::new();
            for partition_index in topic.partition_indexes {
                let abort = async {
                    let (context, _) = led.find(&topic.name, partition_index).await?;
                    let producer = u64::try_from(marker.producer_id.0)
                        .ok()
                        .filter(|_| !marker.transaction_result);
                    let producer = producer.ok_or(Code::InvalidRequest)?;
                    crate::caller::permit(&context, Permission::Manage, &topic.name)?;
                    caller
                        .charge_change(0, &format!("{producer}/{partition_index}/{}", *topic.name))
                        .await?;
                    let all = list_producers(caller, &context, &topic.name).await?;
                    let own = all.iter().filter(|it| it.producer == producer);
                    let open = Vec::from_iter(own.filter_map(|it| {
                        orphans::open_transaction_mark(&context, &topic.name, it, Marker::Abort)
                    }));
                    if open
                        .iter()
                        .any(|it| i64::from(it.epoch) > marker.producer_epoch.into())
                    {
                        return Err(Code::InvalidProducerEpoch.into());
                    }
                    if !open.is_empty() {
                        cluster::resolve(&caller.gateway, context.owner(), open).await?;
                        caller
                            .service()
                            .record_abort(&context, &format!("producer {producer}"))
                            .await;
                    }
                    Ok::<_, Fault>(())
                };
                partitions.push(build!(WritableTxnMarkerPartitionResult {
                    partition_index,
                    error_code: abort.await.code()
                }));
            }
            topics.push(build!(WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions
            }));
        }
        markers.push(build!(WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics
        }));
    }
    build!(WriteTxnMarkersResponse { markers })
}
