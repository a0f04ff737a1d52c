//! Transactions, which the host sends as a list of steps, and request-reply calls.

use std::sync::Arc;

use bytes::Bytes;
use quorate_client::{Delivery, Error, StepOutcome, Transaction, Which};
use quorate_terms::failure;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::consumer::Lease;
use super::{Answer, State, workflow};
use crate::wire::{Big, Blob, ContentType, Millis, Outgoing, Reply, duration};

/// A message that the application holds.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Held {
    /// A consumer's delivery: the consumer's handle and the lease.
    Delivery(u64, Lease),
    /// A worker's job: the worker's handle, the job number, the position and the partition.
    Job(u64, u64, Big, Option<u32>),
}

impl Held {
    fn build_with_delivery(
        self,
        state: &State,
        add: impl FnOnce(&Delivery<Bytes>) -> Transaction,
    ) -> Result<Transaction, Error> {
        match self {
            Self::Delivery(consumer, lease) => {
                state.consumers.get(consumer)?.with_delivery(lease, add)
            }
            Self::Job(worker, number, Big(position), partition) => state
                .workers
                .get(worker)?
                .job(number, position, partition)
                .map(|job| add(&job))
                .ok_or(Error::StaleLease { position }),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Step {
    Ack(Held),
    /// Sends a reply and acknowledges the message.
    Reply {
        to: Held,
        json: String,
    },
    /// Acknowledges with a result.
    Result {
        of: Held,
        json: String,
    },
    /// Fails a workflow's step, or parks any other message.
    Fail {
        of: Held,
        error: String,
        stack: String,
    },
    SignalRun {
        workflow: String,
        signal: workflow::Signal,
    },
    /// Marks child `index` of a fan-in with `of` children as done. The last child to finish
    /// publishes the message.
    FanIn {
        name: String,
        index: u32,
        of: u32,
        queue: String,
        content_type: ContentType,
        message: Outgoing,
    },
    FanInTimeout {
        name: String,
        of: u32,
        timeout_ms: Millis,
        queue: String,
        content_type: ContentType,
        message: Outgoing,
    },
    WaitForEvent {
        name: String,
        timeout_ms: Millis,
        queue: String,
        content_type: ContentType,
        message: Outgoing,
    },
    Signal {
        name: String,
        json: String,
    },
    CancelUnfinished {
        queue: String,
        message: Named,
    },
    TakeParked {
        queue: String,
        subscription: String,
        position: Big,
    },
    /// With an empty queue name, the message is routed by its subject.
    Publish {
        queue: String,
        content_type: ContentType,
        message: Outgoing,
    },
    Put {
        key: String,
        value: Blob,
        ttl_ms: Option<Millis>,
    },
    Delete {
        key: String,
    },
    Cancel {
        queue: String,
        message: Named,
        if_delayed: bool,
    },
    /// Version 0 requires the key to be absent.
    RequireVersion {
        key: String,
        version: Big,
    },
    RequireTail {
        queue: String,
        position: Big,
    },
    RequireLengthBelow {
        queue: String,
        subscription: String,
        length: u64,
    },
    RequireHeld(Held),
    /// Makes the commit require a job's leases. Used when a handler commits the transaction itself.
    /// Holds the worker's handle, the job number and the first message's position.
    OfJob(u64, u64, Big),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Named {
    Position(Big),
    Id(String),
}

impl From<Named> for Which {
    fn from(named: Named) -> Self {
        match named {
            Named::Position(position) => Self::At(position.0),
            Named::Id(id) => Self::Id(id),
        }
    }
}

pub(super) fn raw_json(json: String) -> Result<Box<RawValue>, Error> {
    RawValue::from_string(json).map_err(|error| Error::Encode(error.to_string()))
}

/// Reports the progress of a job, as JSON.
pub(super) async fn report_progress(
    state: Arc<State>,
    (worker, number, position, partition, json): (u64, u64, Big, Option<u32>, String),
) -> Answer {
    let job = state
        .workers
        .get(worker)?
        .job(number, position.0, partition)
        .ok_or(Error::StaleLease {
            position: position.0,
        })?;
    job.progress(&raw_json(json)?).await.map(super::empty_reply)
}

pub(super) fn build(state: &State, steps: Vec<Step>, data: &Bytes) -> Result<Transaction, Error> {
    steps
        .into_iter()
        .try_fold(state.client.transaction(), |tx, step| {
            add_step(state, tx, step, data)
        })
}

fn add_step(
    state: &State,
    tx: Transaction,
    step: Step,
    data: &Bytes,
) -> Result<Transaction, Error> {
    let target = |queue: String, content_type: ContentType| {
        state.client.queue_with::<Bytes, _>(queue, content_type)
    };
    Ok(match step {
        Step::Ack(held) => held.build_with_delivery(state, |delivery| tx.ack(delivery))?,
        Step::Reply { to, json } => {
            let answer = raw_json(json)?;
            to.build_with_delivery(state, |delivery| tx.reply(delivery, &answer))?
        }
        Step::Result { of, json } => {
            let result = raw_json(json)?;
            of.build_with_delivery(state, |delivery| tx.ack_with_result(delivery, &result))?
        }
        Step::FanIn {
            name,
            index,
            of,
            queue,
            content_type,
            message,
        } => tx.fan_in(
            &name,
            (index, of),
            &target(queue, content_type),
            message.message(data)?,
        ),
        Step::FanInTimeout {
            name,
            of,
            timeout_ms,
            queue,
            content_type,
            message,
        } => tx.fan_in_timeout(
            &name,
            of,
            timeout_ms.0,
            &target(queue, content_type),
            message.message(data)?,
        ),
        Step::WaitForEvent {
            name,
            timeout_ms,
            queue,
            content_type,
            message,
        } => tx.wait_for_event(
            &name,
            timeout_ms.0,
            &target(queue, content_type),
            message.message(data)?,
        ),
        Step::Fail { of, error, stack } => of.build_with_delivery(state, |delivery| {
            tx.fail(delivery, &failure::join(&error, &stack))
        })?,
        Step::SignalRun { workflow, signal } => signal_run(state, tx, workflow, signal, data)?,
        Step::Signal { name, json } => tx.signal(&name, &raw_json(json)?),
        Step::CancelUnfinished { queue, message } => tx.cancel_unfinished(&queue, message),
        Step::TakeParked {
            queue,
            subscription,
            position,
        } => tx.take_parked(&queue, &subscription, position.0),
        Step::Publish {
            queue,
            content_type,
            message,
        } => tx.publish(&target(queue, content_type), message.message(data)?),
        Step::Put { key, value, ttl_ms } => tx.put_for(&key, value.bytes(data)?, duration(ttl_ms)),
        Step::Delete { key } => tx.delete(&key),
        Step::Cancel {
            queue,
            message,
            if_delayed,
        } => match if_delayed {
            true => tx.cancel_if_delayed(&queue, message),
            false => tx.cancel(&queue, message),
        },
        Step::RequireVersion { key, version } => tx.require_version(&key, version.0),
        Step::RequireTail { queue, position } => tx.require_tail(&queue, position.0),
        Step::RequireLengthBelow {
            queue,
            subscription,
            length,
        } => tx.require_length_below(&queue, &subscription, length),
        Step::RequireHeld(held) => {
            held.build_with_delivery(state, |delivery| tx.require_held(delivery))?
        }
        Step::OfJob(worker, number, Big(position)) => {
            add_jobs(state, tx, worker, number, position)?
        }
    })
}

fn signal_run(
    state: &State,
    tx: Transaction,
    workflow: String,
    signal: workflow::Signal,
    data: &Bytes,
) -> Result<Transaction, Error> {
    let workflow = state.client.workflow_ref::<(), ()>(workflow);
    let (run, event, value) = signal.into_parts(data)?;
    Ok(tx.signal_run(&workflow, run, event, &value))
}

/// Makes the transaction commit only while a handler's jobs hold their leases.
fn add_jobs(
    state: &State,
    tx: Transaction,
    worker: u64,
    number: u64,
    position: u64,
) -> Result<Transaction, Error> {
    let batch = state
        .workers
        .get(worker)
        .ok()
        .and_then(|open| open.batch(number));
    let batch = batch.ok_or(Error::StaleLease { position })?;
    Ok(batch.iter().fold(tx, |tx, job| tx.of_job(job)))
}

pub(super) async fn commit(state: Arc<State>, steps: Vec<Step>, data: Bytes) -> Answer {
    let acked = |step: &Step| match *step {
        Step::Ack(Held::Delivery(id, lease))
        | Step::Reply {
            to: Held::Delivery(id, lease),
            ..
        }
        | Step::Result {
            of: Held::Delivery(id, lease),
            ..
        } => Some((state.consumers.get(id).ok()?, lease)),
        _ => None,
    };
    let acked: Vec<_> = steps.iter().filter_map(acked).collect();
    let (done, outcomes) = build(&state, steps, &data)?.commit_with_outcomes().await?;
    for (consumer, lease) in acked {
        consumer.forget(lease);
    }
    let published = done.published.iter().flat_map(|placed| {
        let receipts = placed.receipts.iter();
        receipts.map(
            |it| json!({ "queue": placed.queue, "position": Big(it.position), "duplicate": it.duplicate }),
        )
    });
    let versions: Vec<_> = done.versions.iter().copied().map(Big).collect();
    let outcomes: Vec<_> = outcomes.into_iter().map(StepOutcome::as_str).collect();
    Ok(Reply::of(
        &json!({ "published": published.collect::<Value>(), "versions": versions, "outcomes": outcomes }),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    queue: String,
    content_type: ContentType,
    message: Outgoing,
    timeout_ms: Millis,
}

/// Sends a request. The reply's buffer holds the response as JSON.
pub(super) async fn request(state: Arc<State>, request: Request, data: Bytes) -> Answer {
    let queue = state
        .client
        .queue_with::<Bytes, _>(request.queue, request.content_type);
    let answer = queue
        .request_bytes(request.message.message(&data)?, request.timeout_ms.0)
        .await?;
    Ok(Reply::with(&(), answer.into()))
}
