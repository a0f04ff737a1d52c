//! Handles Produce. Regardless of `acks`, a batch is confirmed once a majority has synced it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use quorate_machine::command::{Permission, Sequence};
use quorate_machine::read::LogInfo;
use quorate_machine::reply::Appended;
use quorate_service::Context;
use quorate_service::error::CommandError;
use quorate_terms::limits::QUEUE_NAME_BYTES_MAX;

use super::unconfirmed::Unconfirmed;
use crate::caller::{Caller, Partitions, permit};
use crate::fault::{ErrorFields as _, Fault};
use crate::frame::{Head, Response};
use crate::limits::{DECOMPRESSED_BYTES_MAX, ITEM_BYTES, SMALL_BYTES_MAX, THROTTLE_MAX};
use crate::settings::Configs;
use crate::transactions;
use crate::wire::decode::Batch;
use crate::wire::{self, message_sets, topic_name};

/// The first Produce version whose clients retry `KAFKA_STORAGE_ERROR`. Older ones, such as
/// kafka-python 2.0, may not.
const RETRIES_STORAGE_ERRORS: i16 = 8;
/// Larger batches are decompressed on a separate thread. Decompression cannot yield, and a large
/// input is slow even if its output is small.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// The base offset, the append time if the topic uses broker timestamps, and the log start offset.
type Stored = Result<(i64, i64, i64), Fault>;

/// Proposes the batches of a request in order. The returned future yields the response.
pub(crate) async fn start(
    caller: &Caller,
    unconfirmed: &Arc<Unconfirmed>,
    head: Head,
    body: &[u8],
) -> Option<BoxFuture<'static, Option<Response>>> {
    let request = wire::produce::request(body, caller.version)?;
    // Drop the request if the client wanted a response but has disconnected. The client has given
    // up on the request, and may have sent newer records on another connection.
    if request.acks != 0 && caller.peer.is_gone.load(Ordering::Relaxed) {
        return None;
    }
    let items: usize = request
        .topics
        .iter()
        .map(|(_, batches)| 1 + batches.len())
        .sum();
    let response_bytes = 4 * ITEM_BYTES * items
        + request
            .topics
            .iter()
            .map(|(name, _)| 2 * name.len())
            .sum::<usize>();
    if response_bytes > SMALL_BYTES_MAX {
        // Waiting for memory here cannot deadlock: the responses that hold this budget can be sent
        // without acquiring more.
        let permit = caller
            .gateway
            .budgets()
            .responses
            .share(&*caller.owner)
            .acquire(response_bytes)
            .await;
        caller.usage.lock().memory.push(permit);
    }
    let mut start = BatchProposer {
        caller,
        transactional_id: request.transactional_id,
        partitions: caller.partitions(false),
        unconfirmed,
        budget: DECOMPRESSED_BYTES_MAX,
    };
    let acks = request.acks;
    let mut topics = Vec::new();
    for (topic, batches) in request.topics {
        let mut pending = Vec::new();
        for (partition, batch) in batches {
            let started = match acks {
                -1..=1 => start.append(topic, partition, batch).await,
                _ => std::future::ready(Err(Code::InvalidRequiredAcks.into())).boxed(),
            };
            pending.push((partition, started));
        }
        topics.push((topic_name(topic), pending));
    }
    let version = caller.version;
    let throttle_time_ms = caller.throttle(Duration::ZERO);
    let memory = std::mem::take(&mut caller.usage.lock().memory);
    Some(Box::pin(async move {
        let mut responses = Vec::new();
        let mut has_failed = false;
        for (name, pending) in topics {
            let mut partition_responses = Vec::new();
            for (index, stored) in pending {
                let stored = stored
                    .await
                    .map_err(|fault| fault_for_version(version, fault));
                has_failed |= stored.is_err();
                partition_responses.push(partition_response(index, stored));
            }
            responses.push(build!(TopicProduceResponse {
                name,
                partition_responses
            }));
        }
        if acks == 0 {
            // Closing the connection is the only way to report a failure to an `acks=0` producer.
            return (!has_failed).then(Response::default);
        }
        let mut response = head.respond(&build!(ProduceResponse {
            responses,
            throttle_time_ms
        }))?;
        response.memory = memory;
        Some(response)
    }))
}

fn fault_for_version(version: i16, fault: Fault) -> Fault {
    match fault.code {
        Code::KafkaStorageError if version < RETRIES_STORAGE_ERRORS => Fault {
            code: Code::NotEnoughReplicas,
            ..fault
        },
        _ => fault,
    }
}

fn partition_response(index: i32, stored: Stored) -> PartitionProduceResponse {
    let error_code = stored.code();
    let error_message = stored.message();
    let records = stored
        .as_ref()
        .err()
        .into_iter()
        .flat_map(|fault| &fault.records);
    let record_errors = records
        .map(|at| build!(BatchIndexAndErrorMessage { batch_index: *at }))
        .collect();
    let (base_offset, log_append_time_ms, log_start_offset) = stored.unwrap_or((-1, -1, -1));
    build!(PartitionProduceResponse {
        index,
        error_code,
        error_message,
        base_offset,
        log_append_time_ms,
        log_start_offset,
        record_errors,
    })
}

struct BatchProposer<'a> {
    caller: &'a Caller,
    transactional_id: &'a str,
    partitions: Partitions<'a>,
    unconfirmed: &'a Arc<Unconfirmed>,
    /// The bytes that the request may still decompress.
    budget: usize,
}

impl BatchProposer<'_> {
    async fn append(
        &mut self,
        topic: &str,
        partition: i32,
        bytes: &[u8],
    ) -> BoxFuture<'static, Stored> {
        // Do not track a batch whose topic name is too long. No such topic exists, and tracking the
        // batch would keep the long name in memory.
        let sequence = wire::decode::claimed_sequence(bytes)
            .filter(|_| topic.len() <= QUEUE_NAME_BYTES_MAX && !message_sets::is_one(bytes));
        let batch = sequence.map(
            |Sequence {
                 producer,
                 epoch,
                 first,
                 ..
             }| { ((topic.to_owned(), partition, producer, epoch), first) },
        );
        let follows = batch
            .clone()
            .is_some_and(|(lane, first)| self.unconfirmed.begin(lane, first));
        let started = self.propose(topic, partition, bytes, follows).await;
        let unconfirmed = Arc::clone(self.unconfirmed);
        Box::pin(async move {
            let stored = async { started?.await }.await;
            match batch {
                Some((lane, first)) => unconfirmed.end(lane, first, stored),
                None => stored,
            }
        })
    }

    async fn decode(
        &mut self,
        context: &Context,
        bytes: &[u8],
        keeps_times: bool,
    ) -> Result<Batch, Fault> {
        let is_old = self.caller.version < 3 && message_sets::is_one(bytes);
        let (is_compressed, is_transactional) = if is_old {
            (true, false)
        } else {
            wire::decode::claimed_attributes(bytes)
        };
        if is_transactional {
            transactions::requests::permit(context, &[Permission::Publish], self.transactional_id)
                .map_err(|fault| Fault {
                    code: Code::TransactionalIdAuthorizationFailed,
                    ..fault
                })?;
        }
        if !is_compressed {
            return wire::decode::batch(bytes, keeps_times, &mut self.budget);
        }
        // Even a small batch can take long to decompress, so limit each namespace to its share of
        // the threads.
        let thread = self
            .caller
            .gateway
            .budgets()
            .threads
            .share(context.owner())
            .acquire(1)
            .await;
        let mut budget = self.budget;
        let mut unpack = move |bytes: &[u8]| {
            let converted = is_old
                .then(|| message_sets::to_batch(bytes, &mut budget))
                .transpose();
            let batch = converted.and_then(|it| {
                wire::decode::batch(it.as_deref().unwrap_or(bytes), keeps_times, &mut budget)
            });
            (batch, budget)
        };
        let (batch, left) = if bytes.len() <= INLINE_BYTES_MAX {
            let done = unpack(bytes);
            tokio::task::yield_now().await;
            done
        } else {
            let bytes = bytes.to_vec();
            let work = self
                .caller
                .service()
                .run_blocking(move || (unpack(&bytes), thread));
            work.await.ok_or(Code::NotEnoughReplicas)?.0
        };
        self.budget = left;
        batch
    }

    /// The size that retention counts for a batch. As in Kafka, this is the size after compression
    /// with the topic's codec.
    async fn counted_bytes(&self, log: &LogInfo, sent: &[u8], batch: &Batch) -> usize {
        if ["producer", "uncompressed"].contains(&Configs::of(log).text("compression.type")) {
            return sent.len();
        }
        let _thread = self
            .caller
            .gateway
            .budgets()
            .threads
            .share(&*self.caller.owner)
            .acquire(1)
            .await;
        let compressed =
            zstd::bulk::compress(&batch.append.messages, zstd::DEFAULT_COMPRESSION_LEVEL);
        tokio::task::yield_now().await;
        compressed.map_or(sent.len(), |bytes| bytes.len().min(sent.len()))
    }

    async fn propose(
        &mut self,
        topic: &str,
        partition: i32,
        bytes: &[u8],
        follows: bool,
    ) -> Result<BoxFuture<'static, Stored>, Fault> {
        let service = self.caller.service();
        let (context, log) = self.partitions.find(topic, partition).await?;
        permit(&context, Permission::Publish, topic)?;
        let configs = Configs::of(&log);
        let bytes_max = configs.number("max.message.bytes");
        let has_append_times = configs.has_append_times();
        if bytes.len() as i64 > bytes_max && log.settings.is_some() {
            return Err(Fault::new(
                Code::MessageTooLarge,
                format!("the topic's max.message.bytes is {bytes_max}"),
            ));
        }
        let mut batch = self.decode(&context, bytes, !has_append_times).await?;
        if configs.has_policy("compact") && batch.append.lacks_keys {
            let fault = Fault::new(
                Code::InvalidRecord,
                "a record of a compacted topic needs a key",
            );
            let has_memory = self
                .caller
                .reserve(batch.keyless.len() * ITEM_BYTES)
                .is_ok();
            return Err(if has_memory {
                Fault {
                    records: batch.keyless,
                    ..fault
                }
            } else {
                fault
            });
        }
        let now_ms = service.time_ms(&context).cast_signed();
        let is_early = now_ms.saturating_sub(batch.times.0)
            > configs.time_limit("message.timestamp.before.max.ms");
        let is_late = batch.times.1.saturating_sub(now_ms)
            > configs.time_limit("message.timestamp.after.max.ms");
        if (is_early && batch.times.0 != -1 || is_late) && !has_append_times {
            return Err(Fault::new(
                Code::InvalidTimestamp,
                "a timestamp is outside the range that the topic allows",
            ));
        }
        let pause =
            service.charge_publish(&context, batch.append.lengths.len() as u64, THROTTLE_MAX);
        self.caller
            .throttle(*pause.as_ref().unwrap_or(&THROTTLE_MAX));
        pause.map_err(CommandError::from)?;
        batch.append.queue = topic.into();
        batch.append.sent_bytes = Some(self.counted_bytes(&log, bytes, &batch).await as u32);
        if let Some(sequence) = &mut batch.append.sequence {
            let id = sequence.is_transactional.then_some(self.transactional_id);
            sequence.follows = follows;
            sequence.owner = transactions::owner(&context, id);
        }
        let start = log.bounds.start.cast_signed();
        let of_record = |fault: Fault| match fault.code {
            Code::InvalidRequest => Fault {
                code: Code::InvalidRecord,
                ..fault
            },
            _ => fault,
        };
        let pending = service
            .append(&context, batch.append, batch.has_amqp_properties)
            .await;
        let pending = pending.map_err(|error| of_record(error.into()))?;
        Ok(Box::pin(async move {
            match pending.await.map_err(|error| of_record(error.into()))? {
                Appended::Stored { offset, time_ms } => Ok((
                    offset.cast_signed(),
                    if has_append_times {
                        time_ms.cast_signed()
                    } else {
                        -1
                    },
                    start,
                )),
                Appended::OutOfOrder => Err(Code::OutOfOrderSequenceNumber.into()),
                Appended::Fenced => Err(Code::InvalidProducerEpoch.into()),
                Appended::NotInTransaction => Err(Code::InvalidTxnState.into()),
            }
        }))
    }
}
