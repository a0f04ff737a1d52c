//! Tracks a producer stream's in-flight sequence numbers, to reject gaps without writing a log
//! entry.
//!
//! Opening a session starts a new epoch, so only this stream can add messages to the session. The
//! stream therefore knows the highest sequence number that may be stored: it follows from the
//! number at the opening and the batches proposed since. Any leader would reject a batch that
//! leaves a gap after that number, whatever happens to the earlier batches.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_machine::reply::{Refusal, Reply};

/// The sequence numbers of one producer stream, shared by the half of the stream that reads batches
/// and the half that answers them.
pub struct Sequence(Mutex<Inner>);

struct Inner {
    /// The last sequence number that responses have confirmed as stored.
    stored: u64,
    /// The first and last sequence numbers of each in-flight batch, in order.
    in_flight: VecDeque<(u64, u64)>,
    /// The last stored sequence number if all in-flight batches succeed.
    expected_last: u64,
    /// The number of rejected batches.
    refused: u64,
    /// Set once the session has ended or is fenced, which is permanent.
    final_refusal: Option<Refusal>,
}

impl Sequence {
    /// Starts tracking a session that has stored everything up to `stored`.
    pub fn new(stored: u64) -> Self {
        let in_flight = VecDeque::new();
        let final_refusal = None;
        Self(Mutex::new(Inner {
            stored,
            in_flight,
            expected_last: stored,
            refused: 0,
            final_refusal,
        }))
    }

    /// The refusal that a batch starting at `first_seq` is certain to get, if any.
    pub fn refusal(&self, first_seq: u64) -> Option<Refusal> {
        let inner = self.0.lock();
        let gap = Refusal::SequenceGap {
            given: first_seq,
            last: inner.expected_last,
        };
        inner
            .final_refusal
            .clone()
            .or_else(|| (first_seq > inner.expected_last.saturating_add(1)).then_some(gap))
    }

    /// Records a proposed batch. A batch without messages ends the session.
    pub fn record_proposed(&self, first_seq: u64, count: u64) {
        let mut inner = self.0.lock();
        let batch = if count == 0 {
            (0, 0)
        } else {
            (first_seq, first_seq.saturating_add(count - 1))
        };
        inner.in_flight.push_back(batch);
        inner.expected_last = last_after_batch(inner.expected_last, batch);
    }

    /// Records the reply to the oldest in-flight batch.
    pub fn record_answer(&self, answer: &Result<Reply, Refusal>) {
        let mut inner = self.0.lock();
        let Some(batch) = inner.in_flight.pop_front() else {
            return;
        };
        match answer {
            Ok(_) => inner.stored = inner.stored.max(batch.1),
            Err(refusal) => {
                if matches!(
                    refusal,
                    Refusal::UnknownProducer | Refusal::ProducerFenced { .. }
                ) {
                    inner.final_refusal = Some(refusal.clone());
                }
                inner.refused += 1;
                inner.expected_last = inner
                    .in_flight
                    .iter()
                    .copied()
                    .fold(inner.stored, last_after_batch);
            }
        }
    }

    /// How many batches were refused.
    pub fn refused_count(&self) -> u64 {
        self.0.lock().refused
    }
}

/// The last stored sequence number after a batch, assuming that the batch is rejected only for a
/// sequence gap.
fn last_after_batch(last: u64, (first, end): (u64, u64)) -> u64 {
    if first.saturating_sub(1) <= last {
        last.max(end)
    } else {
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: Result<Reply, Refusal> = Ok(Reply::Done);

    fn queue_full_answer() -> Result<Reply, Refusal> {
        Err(Refusal::QueueFull {
            what: "messages",
            holds: 1,
            more: 1,
            limit: 1,
        })
    }

    fn gap_refusal(given: u64, last: u64) -> Option<Refusal> {
        Some(Refusal::SequenceGap { given, last })
    }

    #[test]
    fn detects_sequence_gaps() {
        let sequence = Sequence::new(10);
        assert_eq!(sequence.refusal(12), gap_refusal(12, 10));
        for fine in [0, 1, 10, 11] {
            assert_eq!(sequence.refusal(fine), None, "{fine}");
        }
        sequence.record_proposed(11, 5);
        assert_eq!(
            (sequence.refusal(16), sequence.refusal(17)),
            (None, gap_refusal(17, 15))
        );
        sequence.record_answer(&STORED);
        assert_eq!(
            (sequence.refusal(16), sequence.refusal(17)),
            (None, gap_refusal(17, 15))
        );
    }

    #[test]
    fn rejected_batch_causes_sequence_gap_errors_for_later_batches_until_it_is_resent() {
        let sequence = Sequence::new(0);
        for first in [1, 3, 5] {
            sequence.record_proposed(first, 2);
        }
        sequence.record_answer(&queue_full_answer());
        assert_eq!(
            (sequence.refusal(7), sequence.refusal(3)),
            (gap_refusal(7, 0), gap_refusal(3, 0))
        );
        assert_eq!(sequence.refusal(1), None);
        // The batch is resent while those proposed after it are still in flight.
        sequence.record_proposed(1, 2);
        sequence.record_proposed(3, 2);
        for _ in 0..2 {
            sequence.record_answer(&Err(Refusal::SequenceGap { given: 3, last: 0 }));
            assert_eq!(sequence.refusal(5), None, "what came again may be stored");
        }
        sequence.record_answer(&STORED);
        sequence.record_answer(&STORED);
        assert_eq!(
            (sequence.refusal(5), sequence.refusal(6)),
            (None, gap_refusal(6, 4))
        );
    }

    #[test]
    fn fenced_producer_session_rejects_all_later_batches() {
        let sequence = Sequence::new(4);
        sequence.record_proposed(5, 1);
        let fenced = Refusal::ProducerFenced {
            given: 1,
            current: 2,
        };
        sequence.record_answer(&Err(fenced.clone()));
        assert_eq!(
            (sequence.refusal(5), sequence.refusal(1)),
            (Some(fenced.clone()), Some(fenced))
        );
    }
}
