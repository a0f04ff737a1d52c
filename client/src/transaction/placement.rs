//! Finds the partition in which a transaction runs, and refuses one that would need two.

use quorate_proto::v1;
use quorate_proto::v1::require::Condition;
use quorate_terms::partitions::REPLY_PREFIX;

use super::Transaction;
use crate::consumer::Delivery;
use crate::error::Error;
use crate::partitioned::cross_partition_error;

/// The partitions of a transaction's deliveries. An unpartitioned queue counts as partition 0.
#[derive(Clone, Default)]
pub(crate) struct Leases {
    count: usize,
    partition: Option<u32>,
    /// A second partition, if the deliveries are not all from the same one. Committing is then an
    /// error.
    other: Option<u32>,
    /// Whether any delivery is from a partitioned queue.
    is_partitioned: bool,
}

impl Leases {
    pub(crate) fn add<T>(&mut self, delivery: &Delivery<T>) {
        self.add_in_partition(delivery.partition());
    }

    pub(super) fn add_in_partition(&mut self, partition: Option<u32>) {
        self.is_partitioned |= partition.is_some();
        let partition = partition.unwrap_or(0);
        if *self.partition.get_or_insert(partition) != partition {
            self.other = Some(partition);
        }
        self.count += 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether a delivery is in the same partition as the others.
    pub(super) fn is_same_partition<T>(&self, delivery: &Delivery<T>) -> bool {
        self.partition
            .is_none_or(|partition| partition == delivery.partition().unwrap_or(0))
    }
}

impl Transaction {
    /// Binds the transaction to the partition of its leases.
    pub(super) fn bind_to_leases(&mut self) -> Result<(), Error> {
        let Some(partition) = self.leases.partition else {
            return Ok(());
        };
        let bound = self.core.calls.bound_partition();
        if let Some(other) = self.leases.other {
            let why =
                format!("the transaction has leases in the partitions {partition} and {other}");
            return Err(cross_partition_error(
                why,
                "use one transaction for each partition",
            ));
        }
        if let Some(bound) = bound.filter(|bound| *bound != partition) {
            let why = format!(
                "the lease is in partition {partition}, but the client is bound to {bound}"
            );
            return Err(cross_partition_error(
                why,
                "use the client that is local to the message, such as job.local()",
            ));
        }
        if !self.leases.is_partitioned || bound.is_some() {
            return Ok(());
        }
        if self.uses_keys() || self.names_other_messages() {
            return Err(cross_partition_error(
                format!(
                    "the transaction runs in partition {partition} because of its lease, but it has keys, \
                     requirements or cancels that name no partition"
                ),
                "if they belong to the message's key, build the transaction with job.local(); otherwise \
                 publish a message to an unpartitioned queue, and change them there",
            ));
        }
        self.bind(partition);
        Ok(())
    }

    /// Binds the transaction to partition 0 if its leases were taken before their queue got
    /// partitions. Returns whether to resend the transaction.
    pub(super) fn rebind_after_repartition(&mut self, error: &Error) -> bool {
        let (Error::Refused(refusal), Some(partitions)) = (error, error.partitions()) else {
            return false;
        };
        if self.core.calls.bound_partition().is_some()
            || self.leases.count == 0
            || self.names_other_messages()
        {
            return false;
        }
        let queue = refusal.details.get("queue").unwrap_or_default();
        self.acks
            .iter()
            .for_each(|ack| ack.report_partition_count(queue, partitions));
        // Resend a fan-in or event operation only if the transaction settles a message of the
        // partitioned queue. Before format version 7, a signal cancels a timeout message, and that
        // message may be in any partition.
        let repeats =
            self.parts.joins.is_empty() || self.parts.settle.iter().any(|it| it.queue == queue);
        if repeats {
            self.bind(0);
        }
        repeats
    }

    pub(super) fn bind(&mut self, partition: u32) {
        self.core = self.core.partition(partition);
        self.parts.namespace = self.core.calls.namespace();
    }

    /// Whether the transaction reads or writes any KV key other than a reply's.
    fn uses_keys(&self) -> bool {
        let required = self
            .parts
            .require
            .iter()
            .filter_map(|require| match &require.condition {
                Some(Condition::Version(version)) => Some(&version.key),
                _ => None,
            });
        let mut keys = self.parts.put.iter().map(|put| &put.key).chain(required);
        keys.any(|key| !key.starts_with(REPLY_PREFIX))
    }

    /// Whether the transaction depends on stored messages other than its deliveries.
    fn names_other_messages(&self) -> bool {
        let v1::TransactRequest {
            require,
            settle,
            cancel,
            take_parked,
            ..
        } = &self.parts;
        let of_queues = require
            .iter()
            .filter(|it| !matches!(it.condition, Some(Condition::Version(_))));
        of_queues.count() + settle.len() + cancel.len() + take_parked.len() > self.leases.count
    }
}
