//! Lists and describes transactions and producers, and aborts a transaction in a partition.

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
    DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse, TransactionalId,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse, list_transactions_response,
};
use quorate_machine::command::{Mark, Marker, Permission};
use quorate_machine::read::AppenderInfo;
use quorate_node::service::Context;

use super::requests::permit;
use super::{KIND, Partition, Phase, State, Transaction};
use crate::caller::Caller;
use crate::fault::{Fault, Told as _};
use crate::ledger;
use crate::limits::REQUEST_PARTITIONS_MAX;
use crate::wire::topic_name;

const LOOK: &[Permission] = &[Permission::Publish, Permission::Peek, Permission::Manage];
/// The producers in one response.
const PRODUCERS_MAX: usize = 4 * REQUEST_PARTITIONS_MAX;

pub(crate) async fn describe(
    caller: &Caller,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    for transactional_id in std::collections::BTreeSet::from_iter(request.transactional_ids) {
        let find = async {
            let context = caller.admit().await?;
            permit(&context, LOOK, &transactional_id)?;
            let own = Transaction::read(&caller.gateway, context, &transactional_id).await?;
            if own.exists() { Ok(own.state) } else { Err(Code::TransactionalIdNotFound.into()) }
        };
        let found = find.await.map_err(Fault::of_coordinator);
        let (error_code, state) = (found.code(), found.unwrap_or_default());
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
            topics: state.partitions.chunk_by(|one, other| one.topic == other.topic).map(listed).collect(),
        }));
    }
    build!(DescribeTransactionsResponse { transaction_states })
}

pub(crate) async fn list(caller: &Caller, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let (service, mut transaction_states) = (caller.service(), Vec::new());
    // Clients ask every node, and join the answers.
    if service.other_leader(caller.home_shard()).await.is_some() {
        return ListTransactionsResponse::default();
    }
    let find = async {
        let context = caller.home().await?;
        ledger::states(service, &context, &ledger::prefix(KIND), |_, state: State| {
            let (phase, age_ms) = (
                format!("{:?}", state.phase()),
                service.time_ms(&context).saturating_sub(state.started_at_ms),
            );
            let is_wanted = (request.state_filters.is_empty()
                || request.state_filters.iter().any(|it| *it == *phase))
                && (request.producer_id_filters.is_empty()
                    || request.producer_id_filters.contains(&state.producer.into()))
                && age_ms.cast_signed() > request.duration_filter;
            if is_wanted && permit(&context, LOOK, &state.id).is_ok() {
                transaction_states.push(build!(list_transactions_response::TransactionState {
                    transactional_id: TransactionalId(state.id.into()),
                    producer_id: state.producer.into(),
                    transaction_state: phase.into(),
                }));
            }
        })
    };
    let loading = |it: Fault| {
        if it.is_elsewhere() { Code::CoordinatorLoadInProgress.into() } else { it.of_coordinator() }
    };
    build!(ListTransactionsResponse { error_code: find.await.map_err(loading).code(), transaction_states })
}

fn producers(
    caller: &Caller,
    (context, topic): (&Context, &str),
    count_max: usize,
) -> Result<Vec<AppenderInfo>, Fault> {
    let all = caller.service().appenders(context, topic, count_max)?;
    all.ok_or_else(|| Fault::new(Code::InvalidRequest, "too many producers; ask for fewer partitions"))
}

pub(crate) async fn describe_producers(
    caller: &Caller,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let (mut led, mut topics, mut left) = (caller.partitions(true), Vec::new(), PRODUCERS_MAX);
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
            let found = led.find(&topic.name, partition_index).await.and_then(|(context, _)| {
                let all = producers(caller, (&context, &topic.name), left)?;
                left -= all.len();
                Ok(all)
            });
            let (error_code, error_message) = (found.code(), found.message());
            let active_producers = found.unwrap_or_default().into_iter().map(listed).collect();
            partitions.push(build!(PartitionResponse {
                partition_index,
                error_code,
                error_message,
                active_producers
            }));
        }
        topics.push(build!(TopicResponse { name: topic.name, partitions }));
    }
    build!(DescribeProducersResponse { topics })
}

/// For a transaction that its coordinator has lost. Whoever may manage the topic may do this.
pub(crate) async fn abort(caller: &Caller, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let (mut led, mut markers) = (caller.partitions(true), Vec::new());
    for marker in request.markers {
        let mut topics = Vec::new();
        for topic in marker.topics {
            let mut partitions = Vec::new();
            for partition_index in topic.partition_indexes {
                let abort = async {
                    let (context, _) = led.find(&topic.name, partition_index).await?;
                    let producer =
                        u64::try_from(marker.producer_id.0).ok().filter(|_| !marker.transaction_result);
                    let producer = producer.ok_or(Code::InvalidRequest)?;
                    crate::caller::permit(&context, Permission::Manage, &topic.name)?;
                    let mut open = producers(caller, (&context, &topic.name), PRODUCERS_MAX)?;
                    open.retain(|it| it.producer == producer && it.open_from.is_some());
                    let mark = |it: AppenderInfo| Mark {
                        namespace: context.namespace().into(),
                        queue: topic.name.to_string(),
                        producer,
                        owner: it.owner,
                        marker: Marker::Abort.into(),
                        ..Mark::default()
                    };
                    Ok::<_, Fault>(
                        caller.service().mark(&context, open.into_iter().map(mark).collect()).await?,
                    )
                };
                partitions.push(build!(WritableTxnMarkerPartitionResult {
                    partition_index,
                    error_code: abort.await.code()
                }));
            }
            topics.push(build!(WritableTxnMarkerTopicResult { name: topic.name, partitions }));
        }
        markers.push(build!(WritableTxnMarkerResult { producer_id: marker.producer_id, topics }));
    }
    build!(WriteTxnMarkersResponse { markers })
}
