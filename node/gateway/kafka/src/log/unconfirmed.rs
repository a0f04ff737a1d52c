//! Tracks a connection's pipelined batches, because one that fails changes the answer to those behind it.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;

use crate::fault::Fault;
use crate::limits::REQUEST_PARTITIONS_MAX;

/// Sequence numbers wrap around here.
const SEQUENCES: u32 = 1 << 31;

/// Topic, partition, producer and epoch.
type Lane = (String, i32, u64, u32);

/// The lanes of one connection that have a batch without a final answer.
#[derive(Default)]
pub(crate) struct Unconfirmed(Mutex<BTreeMap<Lane, Batches>>);

/// Batches by their first sequence number.
struct Batches {
    oldest: u32,
    /// The latest that was answered with a retriable error.
    failed: Option<u32>,
}

impl Unconfirmed {
    /// Returns whether the batch follows an unconfirmed one.
    ///
    /// A partition lets a producer that it does not know start at any sequence number. If the first of
    /// several pipelined batches fails, the next must not be taken for that start.
    pub(super) fn begin(&self, lane: Lane, sequence: u32) -> bool {
        let mut all = self.0.lock();
        if all.len() > REQUEST_PARTITIONS_MAX {
            all.clear();
        }
        all.entry(lane).or_insert(Batches { oldest: sequence, failed: None }).oldest != sequence
    }

    /// Returns the answer for the client. Call it in the order of the responses.
    ///
    /// A batch that is out of order because the one before it must be retried gets a retriable error too.
    /// Otherwise librdkafka raises its epoch and renumbers all unconfirmed batches, which duplicates those
    /// that were stored. If the client repeats the batch without its predecessor, it learns of the gap.
    pub(super) fn end<T>(&self, lane: Lane, sequence: u32, result: Result<T, Fault>) -> Result<T, Fault> {
        let mut all = self.0.lock();
        let is_behind =
            |failed: u32| (1..SEQUENCES / 2).contains(&(sequence.wrapping_sub(failed) % SEQUENCES));
        let fault = match result {
            Err(fault) if fault.code.is_retriable() => fault,
            Err(fault) if fault.code == Code::OutOfOrderSequenceNumber => {
                if !all.get(&lane).and_then(|batches| batches.failed).is_some_and(is_behind) {
                    return Err(fault);
                }
                Fault::new(Code::NotEnoughReplicas, "an earlier batch of this producer must be retried first")
            }
            result => {
                all.remove(&lane);
                return result;
            }
        };
        all.entry(lane).or_insert(Batches { oldest: sequence, failed: None }).failed = Some(sequence);
        Err(fault)
    }
}
