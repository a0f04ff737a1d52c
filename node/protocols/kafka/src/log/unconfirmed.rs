//! Tracks a connection's unconfirmed batches. A failed batch changes the responses to the batches
//! pipelined behind it.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;

use crate::fault::Fault;
use crate::limits::REQUEST_PARTITIONS_MAX;

/// How many consecutive out-of-order batches get a retriable error. A producer can have four
/// batches in flight behind a failed one, and this allows twice that.
const GAPS_MAX: u8 = 8;

/// Identifies a sequence of batches: topic, partition, producer and epoch.
type Lane = (String, i32, u64, u32);

/// Tracks, for one connection, each producer and partition that has a batch without a final result.
#[derive(Default)]
pub(crate) struct Unconfirmed(Mutex<BTreeMap<Lane, Batches>>);

struct Batches {
    /// The first sequence number of the oldest unconfirmed batch; `None` after an invalid batch.
    oldest: Option<u32>,
    /// How many consecutive batches were out of order.
    gaps: u8,
}

impl Unconfirmed {
    /// Registers a batch, and returns whether it follows an unconfirmed one.
    ///
    /// A partition accepts any sequence number in the first batch from an unknown producer. If the
    /// first of several pipelined batches fails, the partition must not accept the second one as
    /// the producer's first.
    pub(super) fn begin(&self, lane: Lane, sequence: u32) -> bool {
        let mut all = self.0.lock();
        if all.len() > REQUEST_PARTITIONS_MAX {
            all.clear();
        }
        let batches = all.entry(lane).or_insert(Batches {
            oldest: None,
            gaps: 0,
        });
        *batches.oldest.get_or_insert(sequence) != sequence
    }

    /// Returns a batch's result as it is sent to the client. Must be called in response order.
    ///
    /// A gap in the sequence numbers is at first reported as a retriable error. The missing batch
    /// has usually just failed, here or on the former leader. If librdkafka got
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER` instead, it would resend all unconfirmed batches under a new
    /// epoch, and duplicate those that were already stored.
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
            // The client does not resend an invalid batch, so no retry can close the gap in its
            // sequence numbers.
            Err(fault) if fault.code == Code::InvalidRecord => {
                let gaps = GAPS_MAX;
                all.insert(lane, Batches { oldest: None, gaps });
                return Err(fault);
            }
            result => {
                all.remove(&lane);
                return result;
            }
        };
        let batches = all.entry(lane).or_insert(Batches {
            oldest: Some(sequence),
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
