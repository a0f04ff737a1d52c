//! Delivery check: detects lost, duplicated and reordered messages for each producer.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Tracks which messages of each producer were confirmed and received.
pub(crate) struct Tracker {
    producers: Vec<Mutex<ProducerLog>>,
}

#[derive(Default)]
struct ProducerLog {
    confirmed: Bits,
    received: Bits,
    /// Deliveries of messages that had been received before.
    repeated: u64,
    /// Messages whose sequence number is out of order by position or within their key.
    disordered: u64,
    /// The last sequence number received for each key.
    keys: BTreeMap<u64, u64>,
}

/// Results of the delivery check, as message counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Messages confirmed by the broker.
    pub confirmed: u64,
    /// Confirmed messages never received; all of them in a run without consumers.
    pub missing: u64,
    /// Duplicate deliveries, which at-least-once delivery permits.
    pub repeated: u64,
    /// First deliveries out of their producer's order, if the broker reports positions.
    pub disordered: u64,
}

#[derive(Default)]
struct Bits {
    words: Vec<u64>,
    count: u64,
}

impl Bits {
    /// Sets a bit; false if it was already set.
    fn set(&mut self, at: u64) -> bool {
        let word = usize::try_from(at / 64).expect("a run has fewer messages than memory has bits");
        if word >= self.words.len() {
            self.words.resize(word + 1, 0);
        }
        let bit = 1 << (at % 64);
        let fresh = self.words[word] & bit == 0;
        self.words[word] |= bit;
        self.count += u64::from(fresh);
        fresh
    }

    /// Counts the bits that are set here but not in `other`.
    fn count_missing_from(&self, other: &Self) -> u64 {
        let other = other.words.iter().copied().chain(std::iter::repeat(0));
        self.words
            .iter()
            .zip(other)
            .map(|(word, other)| u64::from((word & !other).count_ones()))
            .sum()
    }
}

impl Tracker {
    pub(crate) fn new(producers: u32) -> Self {
        Self {
            producers: (0..producers).map(|_| Mutex::default()).collect(),
        }
    }

    pub(crate) fn record_confirmed(&self, producer: u32, seq: u64) {
        if let Some(one) = self.producers.get(producer as usize) {
            one.lock().confirmed.set(seq);
        }
    }

    /// Records a delivery. Returns true unless the message was delivered before.
    pub(crate) fn record_received(&self, producer: u32, seq: u64) -> bool {
        let Some(one) = self.producers.get(producer as usize) else {
            return false;
        };
        let mut one = one.lock();
        let first = one.received.set(seq);
        one.repeated += u64::from(!first);
        first
    }

    /// Checks the per-key order of a first delivery.
    pub(crate) fn check_key_order(&self, producer: u32, key: u64, seq: u64) {
        if let Some(one) = self.producers.get(producer as usize) {
            let mut one = one.lock();
            let is_late = one.keys.insert(key, seq).is_some_and(|last| last > seq);
            one.disordered += u64::from(is_late);
        }
    }

    pub(crate) fn record_out_of_order(&self, producer: u32) {
        if let Some(one) = self.producers.get(producer as usize) {
            one.lock().disordered += 1;
        }
    }

    /// Whether everything confirmed was received.
    pub(crate) fn is_complete(&self) -> bool {
        self.producers.iter().all(|one| {
            let one = one.lock();
            one.confirmed.count <= one.received.count
                && one.confirmed.count_missing_from(&one.received) == 0
        })
    }

    pub(crate) fn received_count(&self) -> u64 {
        self.producers
            .iter()
            .map(|one| one.lock().received.count)
            .sum()
    }

    pub(crate) fn findings(&self) -> Findings {
        let mut all = Findings::default();
        for one in &self.producers {
            let one = one.lock();
            all.confirmed += one.confirmed.count;
            all.missing += one.confirmed.count_missing_from(&one.received);
            all.repeated += one.repeated;
            all.disordered += one.disordered;
        }
        all
    }
}

impl Findings {
    /// Whether every confirmed message was received exactly once and in order. One duplicate is
    /// allowed per failed acknowledgement.
    pub fn exactly_once_in_order(&self, failed_settles: u64) -> bool {
        self.missing == 0 && self.repeated <= failed_settles && self.disordered == 0
    }
}

/// The order of one producer's messages as one consumer sees them.
#[derive(Clone, Copy, Default)]
pub(crate) struct LastSeen {
    position: u64,
    seq: u64,
}

impl LastSeen {
    /// Records a first delivery; false if positions and sequence numbers disagree.
    pub(crate) fn record_and_check_order(&mut self, position: u64, seq: u64) -> bool {
        let ordered = self.position == 0 || (position > self.position) == (seq > self.seq);
        *self = Self { position, seq };
        ordered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes_check(tracker: &Tracker, failed_settles: u64) -> bool {
        tracker.findings().exactly_once_in_order(failed_settles)
    }

    #[test]
    fn detects_lost_duplicated_and_reordered_messages() {
        let tracker = Tracker::new(2);
        for seq in 0..200 {
            tracker.record_confirmed(1, seq);
            if seq != 130 {
                assert!(tracker.record_received(1, seq));
            }
        }
        assert!(!tracker.is_complete());
        assert_eq!(
            tracker.findings(),
            Findings {
                confirmed: 200,
                missing: 1,
                ..Findings::default()
            }
        );
        assert!(tracker.record_received(1, 130));
        assert!(tracker.is_complete() && passes_check(&tracker, 0));
        assert!(!tracker.record_received(1, 130));
        assert!(!passes_check(&tracker, 0) && passes_check(&tracker, 1));
        tracker.record_out_of_order(1);
        assert!(!passes_check(&tracker, 1));
        let found = Findings {
            confirmed: 200,
            missing: 0,
            repeated: 1,
            disordered: 1,
        };
        assert_eq!((tracker.findings(), tracker.received_count()), (found, 200));
    }

    #[test]
    fn order_check_fails_if_a_later_position_has_an_earlier_sequence_number() {
        let mut seen = LastSeen::default();
        assert!(
            seen.record_and_check_order(5, 0)
                && seen.record_and_check_order(7, 1)
                && seen.record_and_check_order(6, 0)
        );
        assert!(!seen.record_and_check_order(8, 0));
    }

    #[test]
    fn message_ordering_is_checked_per_producer_and_key() {
        let tracker = Tracker::new(2);
        for (producer, key, seq) in [(0, 7, 5), (0, 8, 1), (1, 7, 0), (0, 7, 6)] {
            tracker.check_key_order(producer, key, seq);
        }
        assert!(passes_check(&tracker, 0));
        tracker.check_key_order(0, 7, 4);
        assert!(!passes_check(&tracker, 0));
    }

    #[test]
    fn receiving_an_unconfirmed_message_is_not_a_violation() {
        let tracker = Tracker::new(1);
        tracker.record_received(0, 0);
        assert!(passes_check(&tracker, 0));
        tracker.record_confirmed(0, 1);
        assert!(
            !passes_check(&tracker, 0),
            "as many were received as confirmed, but not the same"
        );
    }
}
