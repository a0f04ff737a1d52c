//! Divides a consumer's credit among partitions. Does no I/O.
//!
//! Every partition needs some credit, or its messages would never arrive. With many partitions,
//! those shares add up to more than the consumer's credit. If too many messages stay leased, the
//! surplus is released, and the partitions that have messages take turns. Partitions without
//! messages keep their credit, so nothing has to poll them.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_simpoint::{Bug, planted};
use tokio::time::Instant;

/// How long the partitions may together lease more than the credit before messages are released.
/// Also the initial wait for a message from a partition that is given credit again.
const GRACE: Duration = Duration::from_millis(100);
/// Maximum doublings of the wait for a message from a partition that is given credit again. The
/// wait doubles each time its messages have to be released.
const DOUBLINGS_MAX: u32 = 5;

/// The leases of one partition's session.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) held: usize,
    pub(crate) buffered: usize,
    pub(crate) is_connected: bool,
}

/// Divides a consumer's credit among partitions. If there is too little for all, they take turns.
#[derive(Debug)]
pub(crate) struct Turns {
    credit: u32,
    /// The last non-zero credit. It still limits how many messages the application may hold after
    /// the credit is set to 0.
    limit: u32,
    /// Minimum credit per partition.
    floor: u32,
    /// For each partition, how often its buffered messages were released since the application last
    /// took a message from that partition.
    releases: Vec<u32>,
    /// The partitions without credit, in the order in which they get it back.
    waiting: VecDeque<usize>,
    /// The partitions that were just given credit again, each with the time by which it should
    /// deliver a message.
    invited: Vec<(usize, Instant)>,
    /// How many partitions in a row were given credit but delivered nothing. For each such miss,
    /// one more partition gets credit concurrently.
    misses: usize,
    surplus_since: Option<Instant>,
    /// Whether only partition 0 delivers, because the queue has just been partitioned.
    only_first: bool,
}

impl Turns {
    pub(crate) fn new(credit: u32, floor: u32) -> Self {
        Self {
            credit,
            limit: credit,
            floor,
            releases: vec![0],
            waiting: VecDeque::new(),
            invited: Vec::new(),
            misses: 0,
            surplus_since: None,
            only_first: false,
        }
    }

    pub(crate) fn set_credit(&mut self, credit: u32) {
        self.credit = credit;
        self.limit = if credit > 0 { credit } else { self.limit };
        if !self.is_scarce() {
            self.waiting.clear();
            self.invited.clear();
        }
    }

    pub(crate) fn set_partitions(&mut self, partitions: usize) {
        self.releases.resize(partitions, 0);
        self.waiting.clear();
        self.invited.clear();
    }

    /// Gives all credit to partition 0, or divides it again. Returns whether that is a change.
    pub(crate) fn set_only_first(&mut self, only_first: bool) -> bool {
        let is_change = std::mem::replace(&mut self.only_first, only_first) != only_first;
        if is_change {
            self.set_partitions(self.releases.len());
        }
        is_change
    }

    /// Whether the partitions together may lease more than the credit.
    pub(crate) fn is_scarce(&self) -> bool {
        self.releases.len() > 1
            && !self.only_first
            && (1..self.floor as usize * self.releases.len()).contains(&self.limit())
    }

    /// Maximum messages that the application may hold.
    pub(crate) fn limit(&self) -> usize {
        self.limit as usize
    }

    /// A partition's normal share of the credit, even if the partition is now waiting for its turn
    /// and has none.
    pub(crate) fn base_credit(&self, partition: usize) -> u32 {
        if self.only_first {
            return if partition == 0 { self.credit } else { 0 };
        }
        let partitions = self.releases.len() as u32;
        let even =
            self.credit / partitions + u32::from((partition as u32) < self.credit % partitions);
        if planted(Bug::PartitionStarved) {
            even
        } else {
            even.max(self.floor.min(self.credit))
        }
    }

    /// The current target credit of each partition.
    pub(crate) fn credits(&self) -> Vec<u32> {
        let mut all: Vec<u32> = (0..self.releases.len())
            .map(|partition| self.base_credit(partition))
            .collect();
        self.waiting
            .iter()
            .for_each(|partition| all[*partition] = 0);
        all
    }

    /// Records that the application took a message. Returns whether its partition must now give up
    /// its credit to a waiting one.
    pub(crate) fn on_message_taken(&mut self, partition: usize) -> bool {
        self.releases[partition] = 0;
        self.misses = 0;
        self.invited.retain(|(invited, _)| *invited != partition);
        let ends = !self.waiting.is_empty() && !self.waiting.contains(&partition);
        if ends {
            self.waiting.push_back(partition);
        }
        ends
    }

    /// Whether [`Turns::rotate_credit`] may have something to do even if no load changes.
    pub(crate) fn needs_timer(&self) -> bool {
        !self.waiting.is_empty() || self.surplus_since.is_some()
    }

    /// Rotates credit among the partitions. Returns the partitions that must release their buffered
    /// messages. `next` is the partition that the application takes from next.
    pub(crate) fn rotate_credit(
        &mut self,
        loads: &[Load],
        next: usize,
        now: Instant,
    ) -> Vec<usize> {
        let used: usize = loads.iter().map(|load| load.held + load.buffered).sum();
        if used <= self.limit() {
            self.surplus_since = None;
            self.start_turns(loads, (self.limit() - used) / self.floor as usize, now);
            return Vec::new();
        }
        if now < *self.surplus_since.get_or_insert(now) + GRACE {
            return Vec::new();
        }
        self.surplus_since = None;
        let mut capacity = self
            .limit()
            .saturating_sub(loads.iter().map(|load| load.held).sum());
        let mut released = Vec::new();
        for partition in (0..loads.len()).map(|offset| (next + offset) % loads.len()) {
            match capacity.checked_sub(loads[partition].buffered) {
                Some(left) => capacity = left,
                None => released.push(partition),
            }
        }
        for partition in &released {
            self.releases[*partition] = DOUBLINGS_MAX.min(self.releases[*partition] + 1);
            self.invited.retain(|(invited, _)| invited != partition);
            if !self.waiting.contains(partition) {
                self.waiting.push_back(*partition);
            }
        }
        released
    }

    fn start_turns(&mut self, loads: &[Load], capacity: usize, now: Instant) {
        let may_deliver = |load: Load| load.is_connected && load.held + load.buffered == 0;
        self.invited
            .retain(|(partition, _)| may_deliver(loads[*partition]));
        self.misses += self
            .invited
            .extract_if(.., |(_, until)| *until <= now)
            .count();
        while capacity > 0 && self.invited.len() < capacity + self.misses {
            let Some(partition) = self.waiting.pop_front() else {
                return;
            };
            if may_deliver(loads[partition]) {
                self.invited
                    .push((partition, now + GRACE * (1 << self.releases[partition])));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turns(credit: u32, partitions: usize) -> Turns {
        let mut turns = Turns::new(credit, 1);
        turns.set_partitions(partitions);
        turns
    }

    fn loads(all: [(usize, usize); 3]) -> [Load; 3] {
        all.map(|(held, buffered)| Load {
            held,
            buffered,
            is_connected: true,
        })
    }

    #[test]
    fn consumer_credit_is_split_across_partitions_with_at_least_one_each() {
        assert_eq!(turns(8, 3).credits(), [3, 3, 2]);
        assert_eq!(turns(1, 3).credits(), [1, 1, 1]);
        assert_eq!(turns(0, 3).credits(), [0, 0, 0]);
        assert!(turns(2, 3).is_scarce() && !turns(3, 3).is_scarce() && !turns(0, 3).is_scarce());
    }

    #[tokio::test]
    async fn partitions_take_turns_receiving_credit_once_the_prefetch_limit_is_exceeded() {
        let mut turns = turns(1, 3);
        let start = Instant::now();
        let full = loads([(1, 0), (0, 1), (0, 1)]);
        let idle = loads([(0, 0); 3]);
        assert!(turns.rotate_credit(&full, 1, start).is_empty());
        let now = start + GRACE;
        assert_eq!(turns.rotate_credit(&full, 1, now), [1, 2]);
        assert_eq!(turns.credits(), [1, 0, 0]);
        assert!(turns.on_message_taken(0));
        for (partition, credits) in [(1, [0, 1, 0]), (2, [0, 0, 1]), (0, [1, 0, 0])] {
            turns.rotate_credit(&idle, 0, now);
            assert_eq!(turns.credits(), credits);
            assert!(turns.on_message_taken(partition));
        }
        // Empty partitions keep their credit.
        for seconds in 0..3 {
            turns.rotate_credit(&idle, 0, now + Duration::from_secs(seconds));
        }
        assert_eq!(turns.credits(), [1, 1, 1]);
        assert!(!turns.needs_timer());
    }
}
