//! The requests of idempotent and transactional producers.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, ProducerId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use quorate_machine::command::{Marker, Permission, Put, Subject};
use quorate_service::Context;
use quorate_service::access::Need;
use quorate_service::logs::LedgerWrite;
use quorate_terms::partitions::bind;
use twox_hash::XxHash3_64;

use super::{Partition, Phase, Transaction, stalls};
use crate::caller::{self, Caller, permit_key};
use crate::fault::{ErrorFields as _, Fault};
use crate::groups;
use crate::groups::offsets::{self, Offset};
use crate::ledger;
use crate::limits::{ID_BYTES_MAX, TRANSACTION_TIMEOUT_MS_MAX};
use crate::state::group::Committer;
use crate::state::topics::is_name;

pub(crate) fn permit(context: &Context, any_of: &[Permission], id: &str) -> Result<(), Fault> {
    if !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(Code::InvalidRequest.into());
    }
    permit_key(
        context,
        any_of,
        &format!("kafka/transaction/{id}"),
        Code::TransactionalIdAuthorizationFailed,
    )
}

/// Returns a function that maps errors to the codes that this client understands. `fenced_from` is
/// the request's first version that has `PRODUCER_FENCED`.
fn to_client_error(caller: &Caller, fenced_from: i16) -> impl Fn(Fault) -> Fault {
    let is_old = caller.version < fenced_from;
    move |fault| match fault.code {
        Code::ProducerFenced if is_old => Code::InvalidProducerEpoch.into(),
        _ if fault.is_conflict() => Code::ConcurrentTransactions.into(),
        _ => fault.for_coordinator(),
    }
}

async fn load(caller: &Caller, id: &str) -> Result<Transaction, Fault> {
    let context = caller.admit().await?;
    permit(&context, &[Permission::Publish], id)?;
    Transaction::load(&caller.gateway, context, id).await
}

impl Transaction {
    fn check_producer(&self, producer: ProducerId, epoch: i16) -> Result<(), Fault> {
        match i32::from(epoch) {
            _ if !self.exists() || producer.0 != self.state.producer => {
                Err(Code::InvalidProducerIdMapping.into())
            }
            epoch if epoch == self.state.epoch => Ok(()),
            // The transaction timed out. This code makes the Java client abort and ask for the new
            // epoch.
            epoch if Some(epoch) == self.state.former_epoch => {
                Err(Code::InvalidProducerEpoch.into())
            }
            _ => Err(Code::ProducerFenced.into()),
        }
    }

    /// Opens a transaction unless one is open, and adds the partitions and the group to it.
    async fn add(&mut self, partitions: &[Partition], group: Option<&str>) -> Result<(), Fault> {
        let now_ms = self.now_ms();
        let before = (
            self.state.phase(),
            self.state.partitions.len(),
            self.state.groups.len(),
        );
        let state = &mut self.state;
        if state.phase() != Phase::Ongoing {
            // Derive the serial from the clock, so that it also increases across a restore.
            state.serial = (state.serial + 1).max(now_ms * 1000);
            state.started_at_ms = now_ms;
            state.set_phase(Phase::Ongoing);
            state.recoveries.clear();
        }
        let directory = self.gateway.service.directory();
        for index in BTreeSet::from_iter(partitions.iter().map(|it| it.index)) {
            let shard = directory
                .catalogue()
                .shard_of(&bind(self.context.namespace(), index));
            state
                .recoveries
                .entry(shard)
                .or_insert_with(|| directory.last_recovery(shard));
        }
        state.partitions = BTreeSet::from_iter(state.partitions.iter().chain(partitions).cloned())
            .into_iter()
            .collect();
        let group = group.filter(|group| state.groups.iter().all(|known| known != group));
        state.groups.extend(group.map(str::to_owned));
        if before != (state.phase(), state.partitions.len(), state.groups.len()) {
            self.save().await?;
        }
        self.send_markers(partitions, Marker::Begin)
            .await
            .map_err(|fault| Fault {
                code: Code::ConcurrentTransactions,
                ..fault
            })
    }
}

/// Each shard adds a constant to its producer ids. That constant stays below this limit, so that
/// JavaScript numbers can represent the ids exactly.
const FIRST_PRODUCER_MAX: u64 = 1 << 50;

/// Allocates a producer id from a new KV version, obtained by deleting an absent key. KV versions
/// never repeat in a namespace, even after a restore.
async fn allocate_producer_id(caller: &Caller, context: &Context) -> Result<i64, Fault> {
    let puts = vec![Put {
        key: ledger::prefix("producer"),
        delete: true,
        ..Put::default()
    }];
    let version = caller
        .service()
        .write_ledger(
            context,
            LedgerWrite {
                puts,
                ..LedgerWrite::default()
            },
        )
        .await?;
    // Add a constant derived from the shard's identity, so that producer ids do not repeat. Before
    // format version 7, a data shard that is recreated after a restore reuses its KV versions.
    let catalogue = caller.service().directory().catalogue();
    let identity = catalogue
        .layout
        .shard(context.shard())
        .map_or(0, |shard| XxHash3_64::oneshot(&shard.cluster_id));
    Ok((version + identity % FIRST_PRODUCER_MAX).cast_signed())
}

pub(crate) async fn init_producer_id(
    caller: &Caller,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let done = match &request.transactional_id {
        Some(id) => init_transactional_id(caller, id, &request)
            .await
            .map_err(to_client_error(caller, 4)),
        None => {
            let allocate = async {
                let context = caller.admit().await?;
                let permitted = context.principal().permit(
                    context.namespace(),
                    Need::To(Permission::Publish, Subject::Some),
                );
                permitted.map_err(|_| Code::ClusterAuthorizationFailed)?;
                Ok((allocate_producer_id(caller, &context).await?, 0))
            };
            // Make the client retry on the same node: without a transactional id, it has no
            // coordinator to look for.
            let retried = |it: Fault| {
                if it.code.is_retriable() {
                    Code::CoordinatorLoadInProgress.into()
                } else {
                    it
                }
            };
            allocate.await.map_err(retried)
        }
    };
    let error_code = done.code();
    let (producer, epoch) = done.unwrap_or((-1, -1));
    build!(InitProducerIdResponse {
        error_code,
        producer_id: producer.into(),
        producer_epoch: epoch as i16
    })
}

async fn init_transactional_id(
    caller: &Caller,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<(i64, i32), Fault> {
    if !(1..=TRANSACTION_TIMEOUT_MS_MAX).contains(&request.transaction_timeout_ms) {
        return Err(Code::InvalidTransactionTimeout.into());
    }
    let mut own = load(caller, id).await?;
    // A producer that sends its epoch is resuming after an error, and must not replace a newer
    // producer.
    let claimed =
        (request.producer_id.0 >= 0 && own.exists()).then_some(i32::from(request.producer_epoch));
    let is_repeat = claimed.is_some() && claimed == own.state.former_epoch;
    if claimed.is_some_and(|epoch| {
        request.producer_id.0 != own.state.producer || epoch != own.state.epoch && !is_repeat
    }) {
        return Err(Code::ProducerFenced.into());
    }
    own.state.timeout_ms = request.transaction_timeout_ms;
    if own.exists() && !is_repeat {
        if own.state.phase() != Phase::Ongoing {
            own.state.set_phase(Phase::Empty);
        }
        own.fence(claimed.is_some()).await?;
        own.complete().await.map_err(|fault| Fault {
            code: Code::ConcurrentTransactions,
            ..fault
        })?;
        if own.state.phase() != Phase::Empty {
            own.state.set_phase(Phase::Empty);
            own.save().await?;
        }
    }
    // Allocate a new producer id before the epochs run out. The highest epoch is reserved for
    // fencing.
    if !own.exists() || own.state.epoch >= i32::from(i16::MAX) - 1 {
        own.state.producer = allocate_producer_id(caller, &own.context).await?;
        own.state.epoch = 0;
        own.state.former_epoch = None;
        own.state.set_phase(Phase::Empty);
        own.save().await?;
    }
    Ok((own.state.producer, own.state.epoch))
}

pub(crate) async fn add_partitions(
    caller: &Caller,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let topics = &request.v3_and_below_topics;
    let mut codes = Vec::new();
    let add = async {
        let mut own = load(caller, &request.v3_and_below_transactional_id).await?;
        own.check_producer(
            request.v3_and_below_producer_id,
            request.v3_and_below_producer_epoch,
        )?;
        let mut partitions = BTreeSet::new();
        let counts = Vec::from_iter(
            topics
                .iter()
                .map(|it| (it.name.as_str(), it.partitions.len())),
        );
        caller.charge_partitions(counts).await?;
        for topic in topics {
            for index in &topic.partitions {
                tokio::task::coop::consume_budget().await;
                let checked = check_partition(caller, &own.context, &topic.name, *index)
                    .map_err(Fault::for_coordinator);
                codes.push(checked.code());
                partitions.extend(checked);
            }
        }
        if codes.iter().any(|code| *code != 0) {
            return Err(Code::OperationNotAttempted.into());
        }
        own.add(&Vec::from_iter(partitions), None).await
    };
    let for_all = add.await.map_err(to_client_error(caller, 2)).code();
    let mut codes = codes.into_iter();
    let mut results = Vec::new();
    for topic in topics {
        let each = topic.partitions.iter().map(|index| {
            let partition_error_code = codes.next().filter(|code| *code != 0).unwrap_or(for_all);
            build!(AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code
            })
        });
        results.push(build!(AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: each.collect()
        }));
    }
    build!(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: results
    })
}

fn check_partition(
    caller: &Caller,
    context: &Context,
    topic: &str,
    index: i32,
) -> Result<Partition, Fault> {
    caller::permit(context, Permission::Publish, topic)?;
    let log = caller.service().log(
        context,
        if is_name(topic) {
            topic
        } else {
            Err(Code::UnknownTopicOrPartition)?
        },
    )?;
    let index = u32::try_from(index)
        .ok()
        .filter(|it| *it < log.partitions)
        .ok_or(Code::UnknownTopicOrPartition)?;
    // Reject ordinary queues, because an open Kafka transaction would block their consumers.
    log.settings
        .map(|_| Partition {
            topic: topic.into(),
            index,
        })
        .ok_or_else(|| Code::InvalidTopicException.into())
}

pub(crate) async fn add_offsets(
    caller: &Caller,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let add = async {
        let mut own = load(caller, &request.transactional_id).await?;
        groups::permit(&own.context, groups::USE_PERMISSIONS, &request.group_id)?;
        own.check_producer(request.producer_id, request.producer_epoch)?;
        own.add(&[], Some(&request.group_id)).await?;
        stalls::announce(caller, &request.transactional_id);
        Ok(())
    };
    build!(AddOffsetsToTxnResponse {
        error_code: add.await.map_err(to_client_error(caller, 2)).code()
    })
}

/// Stores the offsets of a `TxnOffsetCommit` request as pending. The first attempt saves the
/// transaction's serial number in `serial`. A retry fails if that number has changed, so it cannot
/// add the offsets to a later transaction.
async fn store_offsets(
    caller: &Caller,
    request: &TxnOffsetCommitRequest,
    serial: &mut Option<u64>,
) -> Result<Vec<i16>, Fault> {
    let own = load(caller, &request.transactional_id).await?;
    let group = request.group_id.as_str();
    stalls::cancel(caller, &request.transactional_id);
    own.check_producer(request.producer_id, request.producer_epoch)?;
    let is_open = own.state.phase() == Phase::Ongoing
        && *serial.get_or_insert(own.state.serial) == own.state.serial;
    if !is_open || own.state.groups.iter().all(|known| known != group) {
        return Err(Code::InvalidTxnState.into());
    }
    let counts = Vec::from_iter(
        request
            .topics
            .iter()
            .map(|it| (it.name.as_str(), it.partitions.len())),
    );
    caller.charge_partitions(counts).await?;
    let mut all = Vec::new();
    for topic in &request.topics {
        all.extend(topic.partitions.iter().map(|it| {
            Offset::new(
                &topic.name,
                it.partition_index,
                it.committed_offset,
                it.committed_leader_epoch,
                it.committed_metadata.as_ref(),
            )
        }));
    }
    let generation = request.generation_id_or_member_epoch;
    let instance = request.group_instance_id.as_deref();
    let by = Committer {
        generation,
        member: &request.member_id,
        instance,
        is_transactional: true,
    };
    offsets::store(
        caller,
        group,
        by,
        all,
        Some((own.state.producer, own.place.unchanged_condition())),
    )
    .await
}

pub(crate) async fn commit_offsets(
    caller: &Caller,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let mut serial = None;
    let mut stored = store_offsets(caller, &request, &mut serial).await;
    // Retry a write conflict here. librdkafka adds partitions concurrently, and would wait 500 ms
    // before its own retry.
    if stored.as_ref().is_err_and(Fault::is_conflict) {
        stored = store_offsets(caller, &request, &mut serial).await;
    }
    let retried = |it: Fault| {
        if it.code == Code::ConcurrentTransactions {
            Code::CoordinatorLoadInProgress.into()
        } else {
            it
        }
    };
    let mut next = offsets::error_codes(
        stored
            .map_err(to_client_error(caller, i16::MAX))
            .map_err(retried),
    );
    let mut topics = Vec::new();
    for topic in &request.topics {
        let each = topic.partitions.iter().map(|it| {
            build!(TxnOffsetCommitResponsePartition {
                partition_index: it.partition_index,
                error_code: next()
            })
        });
        topics.push(build!(TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: each.collect()
        }));
    }
    build!(TxnOffsetCommitResponse { topics })
}

pub(crate) async fn end(caller: &Caller, request: EndTxnRequest) -> EndTxnResponse {
    let end = async {
        let mut own = load(caller, &request.transactional_id).await?;
        own.check_producer(request.producer_id, request.producer_epoch)?;
        stalls::cancel(caller, &request.transactional_id);
        match (own.state.phase(), request.committed) {
            (Phase::Ongoing, commits) => {
                own.state.set_phase(if commits {
                    Phase::PrepareCommit
                } else {
                    Phase::PrepareAbort
                });
                own.save().await?;
                // The commit or abort is already durable, so ignore errors. If a partition is down,
                // a later request or the deadline task completes the transaction.
                drop(own.complete().await);
                Ok(())
            }
            (Phase::CompleteCommit, true) | (Phase::CompleteAbort, false) => Ok(()),
            _ => Err(Code::InvalidTxnState.into()),
        }
    };
    build!(EndTxnResponse {
        error_code: end.await.map_err(to_client_error(caller, 2)).code()
    })
}
