//! The start and end offsets of partitions, and a cache of the last known ones.

use std::collections::BTreeMap;

const KNOWN_ENDS_MAX: usize = 4096;

#[derive(Clone, prost::Message)]
pub(crate) struct End {
    #[prost(string, tag = "1")]
    pub(crate) topic: String,
    #[prost(uint32, tag = "2")]
    pub(crate) partition: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) start: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) end: u64,
    /// The start and the end of each range of offsets that a restore has left out.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) skipped: Vec<u64>,
    #[prost(uint64, tag = "6")]
    pub(crate) created_at_ms: u64,
}

impl End {
    /// The consumer lag of a group at `offset`. Does not count offsets that retention has deleted
    /// or that a restore has skipped.
    pub(crate) fn lag(&self, offset: u64) -> u64 {
        let from = offset.max(self.start);
        let (ranges, _) = self.skipped.as_chunks();
        let skipped = ranges
            .iter()
            .map(|&[start, end]| end.saturating_sub(start.max(from)))
            .sum();
        self.end.saturating_sub(from).saturating_sub(skipped)
    }
}

/// Caches the last known start and end offsets of each partition. With them, a running group can
/// complete its next rebalance even if a partition's shard is down.
#[derive(Default)]
pub(crate) struct KnownEnds(BTreeMap<EndKey, End>);

/// The cache key. An entry no longer matches after another data loss, or once the topic is
/// recreated.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EndKey {
    pub(crate) lost_at_ms: u64,
    pub(crate) namespace: String,
    pub(crate) place: (String, u32),
    pub(crate) origin: u64,
}

impl KnownEnds {
    /// Caches new bounds if there are any, and returns the latest known.
    pub(crate) fn update(&mut self, key: EndKey, answer: Option<End>) -> Option<&End> {
        if let Some(end) = answer {
            if self.0.len() == KNOWN_ENDS_MAX && !self.0.contains_key(&key) {
                self.0.pop_first();
            }
            self.0.insert(key.clone(), end);
        }
        self.0.get(&key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_ends_are_bounded_and_apply_only_to_their_own_loss_and_topic() {
        let mut known = KnownEnds::default();
        let about = |partition: usize| EndKey {
            place: ("t".into(), partition as u32),
            ..EndKey::default()
        };
        for partition in 0..=KNOWN_ENDS_MAX {
            known.update(about(partition), Some(End::default()));
        }
        assert_eq!(known.0.len(), KNOWN_ENDS_MAX);
        assert!(known.update(about(1), None).is_some());
        assert!(
            known
                .update(
                    EndKey {
                        lost_at_ms: 1,
                        ..about(1)
                    },
                    None
                )
                .is_none()
        );
        assert!(
            known
                .update(
                    EndKey {
                        origin: 1,
                        ..about(1)
                    },
                    None
                )
                .is_none()
        );
        assert!(
            known
                .update(
                    EndKey {
                        namespace: "other".into(),
                        ..about(1)
                    },
                    None
                )
                .is_none()
        );
    }
}
