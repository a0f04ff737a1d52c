//! Commits the steps of fan-ins and events on a cluster that has not activated format version 7.
//!
//! Each fan-in or event has a JSON record in the key-value store. The commit reads the records,
//! adds the resulting writes and publishes, and requires the records to be unchanged. If a record
//! has changed, the commit starts again without rerunning the handler.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_proto::v1::{self, JoinKind, JoinOutcome};
use quorate_terms::joins::{EVENT_HEADER, KEPT_MS};
use quorate_terms::partitions::PARTITIONS_MAX;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::answers::MessageState;
use crate::error::{Error, Reason, Unmet};
use crate::kv::Kv;
use crate::message::{self, Encoder, Meta};
use crate::message_status;
use crate::partitioned::{cross_partition_error, destination};
use crate::subscriptions::Subscriptions;
use crate::transaction::Transaction;

const KEPT: Duration = Duration::from_millis(KEPT_MS);
const PAUSE_MS_MAX: u64 = 100;
const FINALIZE: &str = "upgrade all nodes, and run `quorate cluster upgrade finalize`";

/// The message to publish when a fan-in or event completes: its queue, and its encoding in Base64.
#[derive(Clone, Serialize, Deserialize)]
struct Continuation {
    queue: String,
    message: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    /// The state of a fan-in. `done` is a Base64 bitmap with one bit per child.
    FanIn {
        of: u32,
        remaining: u32,
        done: String,
    },
    Waiting(Continuation),
    /// The event was signalled before anything waited for it.
    Early(String),
    /// The event came after the timeout.
    Late(String),
    Delivered,
}

impl Continuation {
    fn of(join: &v1::Join) -> Self {
        Self {
            queue: join.queue.clone(),
            message: STANDARD.encode(&join.message),
        }
    }

    fn message(&self) -> (Meta, Bytes, String) {
        let encoded = STANDARD.decode(&self.message).unwrap_or_default();
        message::decode_outgoing(encoded.into()).unwrap_or_default()
    }

    fn publish(&self, parts: &mut v1::TransactRequest, change: impl FnOnce(&mut Meta)) {
        let (mut meta, body, content_type) = self.message();
        change(&mut meta);
        let messages = vec![Encoder::new(&content_type).encode(meta, body)];
        parts.publish.push(v1::PublishTo {
            queue: self.queue.clone(),
            messages,
        });
    }

    fn deliver(&self, parts: &mut v1::TransactRequest, event: &str) -> (Record, JoinOutcome) {
        self.publish(parts, |meta| {
            meta.headers
                .push((EVENT_HEADER.into(), event.to_owned().into()))
        });
        (Record::Delivered, JoinOutcome::Delivered)
    }
}

impl Transaction {
    /// Commits, and retries when other clients change the records concurrently.
    pub(super) async fn commit_legacy_joins(&mut self) -> Result<v1::TransactResponse, Error> {
        let deadline = self.core.calls.deadline();
        let mut longest_ms = 2;
        let mut checks_timers = false;
        self.check_timers_are_local().await?;
        self.move_to_record_partition().await?;
        loop {
            let (parts, outcomes) = self.build_request(checks_timers).await?;
            let error = match self.send(&parts).await {
                Err(error) if Instant::now() < deadline => error,
                done => return done.map(|done| v1::TransactResponse { outcomes, ..done }),
            };
            let Error::Refused(refusal) = &error else {
                return Err(error);
            };
            match (refusal.unmet, &refusal.reason) {
                (Some(Unmet::Require { nth, .. }), _) if nth >= self.parts.require.len() => {}
                (_, Reason::NotDelayed | Reason::UnknownMessage) if !checks_timers => {
                    checks_timers = true
                }
                _ => return Err(error),
            }
            longest_ms = PAUSE_MS_MAX.min(longest_ms * 2);
            let pause_ms = self.core.calls.router.random().next_u64() % longest_ms;
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Checks that each event's timeout message is in the same partition as the event's KV record,
    /// since a signal has to cancel that message.
    async fn check_timers_are_local(&self) -> Result<(), Error> {
        let here = self.core.calls.bound_partition();
        for join in self
            .parts
            .joins
            .iter()
            .filter(|join| join.kind() == JoinKind::Wait)
        {
            let then = Continuation::of(join);
            let is_local = match self
                .core
                .counts()
                .get(&self.core.calls, &then.queue)
                .await?
            {
                0 => here.unwrap_or(0) == 0,
                partitions => here.is_some() && here == destination(&then.message().0, partitions),
            };
            if !is_local {
                return Err(cross_partition_error(
                    format!(
                        "{:?} and its message to {:?} would not share a partition",
                        join.key, then.queue
                    ),
                    FINALIZE,
                ));
            }
        }
        Ok(())
    }

    /// Makes sure that no fan-in or event gets a second KV record. New records are created only in
    /// partition 0. If an operation's record belongs to another partition, the transaction moves
    /// there. That fails if the transaction has any other part, or if the operation is a wait.
    async fn move_to_record_partition(&mut self) -> Result<(), Error> {
        let here = self.core.calls.bound_partition().unwrap_or(0);
        for join in self.parts.joins.clone() {
            if Kv::new(self.core.calls.clone())
                .get(&join.key)
                .await?
                .is_some()
            {
                continue;
            }
            let home = self.find_record(&join.key).await?.unwrap_or(0);
            if home == here {
                continue;
            }
            if join.kind() == JoinKind::Wait || self.change_count() + self.parts.require.len() > 1 {
                let why = format!(
                    "{:?} belongs to partition {home}, but the transaction runs in {here}",
                    join.key
                );
                return Err(cross_partition_error(why, FINALIZE));
            }
            self.bind(home);
        }
        Ok(())
    }

    /// Searches the partitions other than 0 for this KV key, and returns the first that has it.
    async fn find_record(&self, key: &str) -> Result<Option<u32>, Error> {
        for partition in 1..PARTITIONS_MAX {
            match Kv::new(self.core.partition(partition).calls.clone())
                .get(key)
                .await
            {
                Ok(Some(_)) => return Ok(Some(partition)),
                Ok(None) => {}
                // Stop searching: the namespace has no more partitions, or the cluster does not
                // support them.
                Err(Error::Refused(refusal)) if !refusal.retry => break,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Builds the request from the current KV records of its fan-ins and events. Also returns the
    /// outcome of each of their operations.
    async fn build_request(
        &self,
        checks_timers: bool,
    ) -> Result<(v1::TransactRequest, Vec<i32>), Error> {
        let mut by_key = BTreeMap::<&str, Vec<(usize, &v1::Join)>>::new();
        for (index, join) in self.parts.joins.iter().enumerate() {
            by_key.entry(&join.key).or_default().push((index, join));
        }
        let found = Kv::new(self.core.calls.clone())
            .get_all(&Vec::from_iter(by_key.keys().copied()))
            .await?;
        let mut all = Transaction::new(self.core.clone());
        all.parts = v1::TransactRequest {
            joins: Vec::new(),
            ..self.parts.clone()
        };
        let mut outcomes = vec![0; self.parts.joins.len()];
        for (key, mut steps) in by_key {
            let mut record = found.get(key).map(|entry| entry.json()).transpose()?;
            let mut is_late = false;
            if let Some(Record::Waiting(then)) = record.as_ref().filter(|_| checks_timers) {
                is_late = !self.is_delayed(then).await?;
            }
            // Apply signals first, because a transaction cannot cancel a timeout message that it
            // publishes itself.
            steps.sort_by_key(|(_, join)| join.kind() != JoinKind::Signal);
            let mut ttl = Some(KEPT);
            for (index, join) in steps {
                let (next, outcome) = apply_join(join, record, is_late, &mut ttl, &mut all.parts)?;
                record = Some(next);
                outcomes[index] = outcome.into();
            }
            all = all
                .require_unchanged(key, found.get(key))
                .put_json_for(key, &record, ttl);
        }
        Ok((std::mem::take(&mut all.parts), outcomes))
    }

    /// Whether the timeout message of an event is not due yet.
    async fn is_delayed(&self, then: &Continuation) -> Result<bool, Error> {
        let subs = Subscriptions::new(self.core.calls.clone(), then.queue.clone())
            .list()
            .await?;
        let sub = subs.first().map_or("", |sub| &sub.name);
        let id = then.message().0.id;
        let timer =
            message_status::await_status(&self.core.calls, &then.queue, sub, &id, Duration::ZERO)
                .await?;
        Ok(timer.is_some_and(|timer| timer.state == MessageState::Delayed))
    }
}

/// Applies one fan-in or event operation to its KV record, and returns the new record. `is_late`
/// means that the event's timeout has passed.
fn apply_join(
    join: &v1::Join,
    record: Option<Record>,
    is_late: bool,
    ttl: &mut Option<Duration>,
    parts: &mut v1::TransactRequest,
) -> Result<(Record, JoinOutcome), Error> {
    let v1::Join { key, event, .. } = join;
    let then = Continuation::of(join);
    Ok(match (join.kind(), record) {
        (JoinKind::Child, record) => apply_fan_in_child(join, record, ttl, parts)?,
        (JoinKind::Wait, None) => {
            let timeout = Duration::from_millis(join.timeout_ms.max(1));
            then.publish(parts, |meta| meta.delay = Some(timeout));
            *ttl = Some(timeout.saturating_add(KEPT));
            (Record::Waiting(then), JoinOutcome::Kept)
        }
        (JoinKind::Wait, Some(Record::Early(event))) => then.deliver(parts, &event),
        (JoinKind::Wait, Some(_)) => {
            return Err(Error::Config(format!(
                "{key:?} has had a waiter already; use another name, or delete that key"
            )));
        }
        (JoinKind::Signal, None) => (Record::Early(event.clone()), JoinOutcome::Kept),
        (JoinKind::Signal, Some(Record::Waiting(_))) if is_late => {
            (Record::Late(event.clone()), JoinOutcome::Late)
        }
        (JoinKind::Signal, Some(Record::Waiting(then))) => {
            let id = then.message().0.id;
            parts.cancel.push(v1::Cancel {
                queue: then.queue.clone(),
                id,
                ..Default::default()
            });
            then.deliver(parts, event)
        }
        (JoinKind::Signal, Some(record @ Record::Late(_))) => (record, JoinOutcome::Late),
        (JoinKind::Signal, Some(record)) => (record, JoinOutcome::Duplicate),
        (JoinKind::Timeout | JoinKind::Unspecified, _) => {
            return Err(Error::Config(format!(
                "{key:?}: a timeout needs format version 7; {FINALIZE}"
            )));
        }
    })
}

fn apply_fan_in_child(
    join: &v1::Join,
    record: Option<Record>,
    ttl: &mut Option<Duration>,
    parts: &mut v1::TransactRequest,
) -> Result<(Record, JoinOutcome), Error> {
    let v1::Join {
        ref key, index, of, ..
    } = *join;
    let mut done = match record {
        None => Vec::new(),
        Some(Record::FanIn {
            of: known, done, ..
        }) if known == of => STANDARD.decode(done).unwrap_or_default(),
        Some(_) => {
            return Err(Error::Config(format!(
                "{key:?} was started with another number of children than {of}"
            )));
        }
    };
    done.resize(of.div_ceil(8) as usize, 0);
    let byte = &mut done[index as usize / 8];
    let bit = 1 << (index % 8);
    let is_new = std::mem::replace(byte, *byte | bit) & bit == 0;
    let remaining = of.saturating_sub(done.iter().map(|byte| byte.count_ones()).sum());
    let outcome = match is_new {
        false => JoinOutcome::Duplicate,
        true if remaining > 0 => JoinOutcome::Kept,
        true => {
            Continuation::of(join).publish(parts, |_| {});
            JoinOutcome::Delivered
        }
    };
    *ttl = (remaining == 0).then_some(KEPT);
    Ok((
        Record::FanIn {
            of,
            remaining,
            done: STANDARD.encode(done),
        },
        outcome,
    ))
}
