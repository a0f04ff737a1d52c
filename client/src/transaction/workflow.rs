//! The parts of a transaction that concern workflow runs.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use quorate_proto::v1;
use quorate_terms::failure;
use tokio::time::timeout;

use super::{Transaction, settles_delivery};
use crate::consumer::Delivery;
use crate::core::Core;
use crate::error::{Error, Reason, Refusal};
use crate::message::{Encoder, Message, decode_outgoing};
use crate::partitioned::destination;
use crate::runs::{RunId, locate};

const JSON: &str = "application/json";
const LOCATE_TIMEOUT: Duration = Duration::from_secs(2);

/// A signal whose message does not name its run's partition yet.
pub(super) struct Unlocated {
    /// Index of the signal's entry in the request's `addresses`.
    address: usize,
    run: RunId,
}

impl Transaction {
    /// Fails a message for good. If it is a step of a workflow, it is acknowledged, and the step
    /// fails with this error. Any other message is parked.
    pub fn fail<T>(self, delivery: &Delivery<T>, error: &str) -> Self {
        let (reason, stack) = failure::split(error);
        if !delivery.is_step() {
            return self.park(delivery, reason);
        }
        let mut all = self.ack_with_result(delivery, &());
        let found = all
            .parts
            .settle
            .iter()
            .position(|lease| settles_delivery(lease, delivery));
        if let Some(nth) = found {
            all.parts.settle[nth].report =
                Some(failure::join(failure::cut_reason(reason), stack).into());
            all.parts.failures.push(nth as u32);
        }
        all
    }

    /// Makes the transaction append `record` to the journal of the run that `delivery` has leased.
    pub(crate) fn with_record<T>(mut self, delivery: &Delivery<T>, record: v1::RunRecord) -> Self {
        self.leases.add(delivery);
        self.jobs.clear();
        self.parts.record = Some(Box::new(record));
        // Do not wait for messages to reach other partitions. A workflow's steps keep their order
        // anyway, and a full queue must not hold up the worker.
        self.without_waiting_for_arrival()
    }

    /// Adds a step's message, or a message for a workflow run such as a signal or a cancel.
    /// `address` tells the server which step or run the message concerns.
    pub(crate) fn push_addressed(
        mut self,
        queue: &str,
        message: Message<Bytes>,
        content_type: &str,
        address: v1::RunAddress,
    ) -> Self {
        let nth = self.parts.publish.len() as u32;
        self.parts.addresses.push(v1::RunAddress { nth, ..address });
        self.push(queue, Ok(message.value), content_type, message.meta)
    }

    /// Adds a signal for a workflow run. The run's partition is looked up at commit time.
    pub(crate) fn push_signal(
        mut self,
        workflow: &str,
        run: RunId,
        event: &str,
        value: Bytes,
        id: &str,
    ) -> Self {
        let address = v1::RunAddress {
            kind: v1::RunAddressKind::Signal.into(),
            run: run.id.clone(),
            name: event.into(),
            id: id.into(),
            ..v1::RunAddress::default()
        };
        let index = self.parts.addresses.len();
        self.unlocated.push(Unlocated {
            address: index,
            run,
        });
        self.push_addressed(workflow, Message::new(value), JSON, address)
    }

    /// Removes the first signal addressed to `target`, which is a run id or a workflow name.
    /// Returns false if there is none.
    pub(crate) fn remove_signal(&mut self, target: &str) -> bool {
        let addresses = &mut self.parts.addresses;
        let is_it = |it: &v1::RunAddress| {
            let workflow = &self.parts.publish[it.nth as usize].queue;
            it.kind() == v1::RunAddressKind::Signal && (it.run == target || workflow == target)
        };
        let Some(index) = addresses.iter().position(is_it) else {
            return false;
        };
        let nth = addresses.remove(index).nth;
        addresses[index..].iter_mut().for_each(|it| it.nth -= 1);
        self.parts.publish.remove(nth as usize);
        self.unlocated.retain(|signal| signal.address != index);
        for signal in &mut self.unlocated {
            signal.address -= usize::from(signal.address > index);
        }
        true
    }

    /// Looks up the partition of each signal's workflow run. Runs never move, so the result stays
    /// valid.
    pub(super) async fn locate_runs(&mut self) -> Result<(), Error> {
        let partitions = try_join_all(
            self.unlocated
                .iter()
                .map(|signal| self.partition_of_run(signal)),
        )
        .await?;
        if let [partition] = partitions[..]
            && partition > 0
            && self.has_only_one_signal()
        {
            self.bind(partition);
        }
        for (signal, partition) in std::mem::take(&mut self.unlocated)
            .into_iter()
            .zip(partitions)
        {
            let nth = self.parts.addresses[signal.address].nth as usize;
            let encoded = &mut self.parts.publish[nth].messages[0];
            let (mut meta, body, _) = decode_outgoing(encoded.clone())
                .map_err(|error| Error::Encode(error.to_string()))?;
            meta.set_partition(Some(partition));
            *encoded = Encoder::new(JSON).encode(meta, body);
        }
        Ok(())
    }

    async fn partition_of_run(&self, signal: &Unlocated) -> Result<u32, Error> {
        if let Some(partition) = signal.run.partition {
            return Ok(partition);
        }
        let address = &self.parts.addresses[signal.address];
        let (earlier, rest) = self.parts.publish.split_at(address.nth as usize);
        let workflow = &rest[0].queue;
        let partitions = self.core.counts().get(&self.core.calls, workflow).await?;
        // If this transaction also starts the workflow run, use the partition of that start
        // message.
        let starts = earlier
            .iter()
            .filter(|batch| batch.queue == *workflow)
            .flat_map(|batch| &batch.messages);
        let mut starts = starts.filter_map(|encoded| decode_outgoing(encoded.clone()).ok());
        if let Some((meta, ..)) = starts.find(|(meta, ..)| meta.id == signal.run.id) {
            return Ok(destination(&meta, partitions.max(1)).unwrap_or(0));
        }
        // Skip the lookup if the commit runs in the workflow run's partition: the commit itself
        // then refuses a bad signal. A signal relayed to another partition would be refused only
        // after the commit.
        let own = self.core.calls.bound_partition().unwrap_or(0);
        let certain = signal.run.known_partition(partitions);
        if certain == Some(own) || certain.is_some() && self.has_only_one_signal() {
            return Ok(certain.unwrap_or(own));
        }
        let found = locate_receiver(&self.core, workflow, &signal.run, &address.id);
        let may_wait = self.leases.is_empty() && self.parts.arrival() != v1::Arrival::Skip;
        if certain.is_none() && may_wait {
            return Ok(found.await?.unwrap_or(0));
        }
        // Time out the lookup. A partition that is down must not block a worker, nor a commit that
        // could go ahead and relay the signal later.
        match timeout(LOCATE_TIMEOUT, found).await {
            Ok(Ok(found)) => Ok(found.unwrap_or(0)),
            Ok(Err(error)) if !error.is_no_leader() && !error.is_out_of_time() => Err(error),
            _ => certain.ok_or_else(|| run_unreachable_error(workflow, &signal.run)),
        }
    }

    /// Whether the transaction is just one signal, and so may run in the target run's partition.
    fn has_only_one_signal(&self) -> bool {
        let parts = &self.parts;
        let others = parts.require.len()
            + parts.settle.len()
            + parts.put.len()
            + parts.cancel.len()
            + parts.take_parked.len()
            + parts.joins.len();
        others == 0
            && parts.publish.len() == 1
            && parts.record.is_none()
            && self.core.calls.bound_partition().is_none()
    }
}

/// The error for a signal whose run cannot be located. It uses `QUEUE_FULL`, so that a worker
/// treats it as backpressure: the worker postpones this message and continues with others.
fn run_unreachable_error(workflow: &str, run: &RunId) -> Error {
    Error::Refused(Refusal {
        reason: Reason::QueueFull,
        message: format!(
            "the run {:?} of {workflow:?} may be in a partition that does not answer",
            run.id
        ),
        action: "try again, or give the signal the run's key".into(),
        retry: false,
        details: [("what", "steps in transit")].into_iter().collect(),
        unmet: None,
    })
}

/// Finds the partition of the workflow run that is to receive a signal. `signal_id` may be empty.
/// If the run has finished, this fails unless the run already has a signal with that id.
pub(crate) fn locate_receiver<'a>(
    core: &'a Core,
    workflow: &'a str,
    run: &'a RunId,
    signal_id: &'a str,
) -> BoxFuture<'a, Result<Option<u32>, Error>> {
    Box::pin(async move {
        match locate(core, workflow, run, true).await {
            Err(error) if error.reason() == Some(&Reason::RunFinished) && !signal_id.is_empty() => {
                confirm_duplicate_signal(core, workflow, run, signal_id).await
            }
            found => found,
        }
    })
}

/// Checks whether a finished workflow run already has the signal `signal_id`, by sending the signal
/// to it. A finished run accepts only duplicates, and stores nothing. The signal goes directly to
/// the run's partition, because the refusal of a relayed signal would go unnoticed.
async fn confirm_duplicate_signal(
    core: &Core,
    workflow: &str,
    run: &RunId,
    signal_id: &str,
) -> Result<Option<u32>, Error> {
    let partition = locate(core, workflow, run, false).await?;
    let core = partition.map_or_else(|| core.unbound(), |it| core.partition(it));
    let message = Message::new(Bytes::new()).partition(partition.unwrap_or(0));
    let address = v1::RunAddress {
        kind: v1::RunAddressKind::Signal.into(),
        run: run.id.clone(),
        name: "repeat".into(),
        id: signal_id.into(),
        ..v1::RunAddress::default()
    };
    let repeat = Transaction::new(core).push_addressed(workflow, message, JSON, address);
    repeat.commit().await.map(|_| partition)
}
