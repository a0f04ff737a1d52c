//! Tracks a connection's unconfirmed batches, because one that fails changes the answer to those behind it.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;

use crate::fault::Fault;
use crate::limits::REQUEST_PARTITIONS_MAX;

/// Out-of-order batches in a row that get a retriable error: twice the four that can follow a failed one.
const GAPS_MAX: u8 = 8;

/// Topic, partition, producer and epoch.
type Lane = (String, i32, u64, u32);

/// The lanes of one connection that have a batch without a final answer.
#[derive(Default)]
pub(crate) struct Unconfirmed(Mutex<BTreeMap<Lane, Batches>>);

struct Batches {
    /// The first sequence number of the oldest.
    oldest: u32,
    /// How many in a row were out of order.
    gaps: u8,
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
        all.entry(lane)
            .or_insert(Batches {
                oldest: sequence,
                gaps: 0,
            })
            .oldest
            != sequence
    }

    /// Returns the answer for the client. Call it in the order of the responses.
    ///
    /// A gap is retriable at first, because the missing batch has usually just failed, here or on the former
    /// leader. After `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka resends all its unconfirmed batches under a
    /// new epoch, which duplicates those that were stored.
    pub(super) fn end<T>(
        &self,
        lane: Lane,
        sequence: u32,
        result: Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut all = self.0.lock();
        let is_gap = |fault: &Fault| fault.code == Code::OutOfOrderSequenceNumber;
        let fault = match result {
            Err(fault) if fault.code.is_retriable() || is_gap(&fault) => fault,
            result => {
                all.remove(&lane);
                return result;
            }
        };
        let batches = all.entry(lane).or_insert(Batches {
            oldest: sequence,
            gaps: 0,
        });
        batches.gaps = if is_gap(&fault) {
            batches.gaps.saturating_add(1)
        } else {
            0
        };
        match batches.gaps {
            1..=GAPS_MAX => Err(Fault::new(
                Code::NotEnoughReplicas,
                "an earlier batch must be retried first",
            )),
            _ => Err(fault),
        }
    }
}
