//! Chooses a partition in round-robin order for messages that have no explicit partition, key or
//! id.

use quorate_machine::command::{AvoidPartitions, Cargo};
use quorate_machine::limits::STALLED_OUTBOX_MS;
use quorate_machine::reply::{Outcome, Refusal, Reply};

use super::{Partitioning, Way};
use crate::naive::Naive;

impl Naive {
    pub(crate) fn avoid_partitions(&mut self, command: &AvoidPartitions) -> Outcome {
        let id = self.space(&command.namespace)?.id;
        self.transit.avoided.insert(id, command.partitions.clone());
        Ok(Reply::Done)
    }

    /// The next partition in round-robin order that can accept messages, or else this one.
    pub(super) fn next_round_robin_partition(
        &mut self,
        namespace: &str,
        name: &str,
        row: Partitioning,
        is_full: bool,
    ) -> Result<u32, Refusal> {
        if !self.has_joins {
            return Ok(row.turn);
        }
        let queue_id = self.queue_in_any_partition(namespace, name)?.id;
        let down = self
            .transit
            .avoided
            .get(&self.space(namespace)?.id)
            .cloned()
            .unwrap_or_default();
        let is_stalled = |target| {
            let way = Way {
                target,
                queue_id,
                ..Way::to_partition_zero(namespace, Cargo::Placed, name)
            };
            self.has_outbox(&way)
                && self.transit.progress_ms[&way] + STALLED_OUTBOX_MS <= self.now_ms
        };
        let is_out =
            |target| down.contains(&target) || is_full && target == row.own || is_stalled(target);
        Ok((row.turn..row.count)
            .chain(0..row.turn)
            .find(|target| !is_out(*target))
            .unwrap_or(row.own))
    }
}
