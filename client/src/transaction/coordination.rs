//! Commits the steps of a fan-in or an event.
//!
//! Each keeps a JSON record in the key-value store. The commit reads the records, adds the writes and
//! publishes that follow from them, and requires them to be unchanged. If one has changed, it starts again
//! without involving the handler.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_proto::v1;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::answers::MessageState;
use crate::error::{Error, Reason, Unmet};
use crate::kv::Kv;
use crate::message::{self, Encoder, Meta};
use crate::message_status;
use crate::partitioned::{cross, destination};
use crate::subscriptions::Subscriptions;
use crate::transaction::Transaction;

/// Name of the header in which the message of [`Transaction::wait_for_event`] carries the event, as JSON.
pub const EVENT: &str = "quorate-event";

/// How long a finished record stays, to recognise repeats, and how long an event waits for its waiter.
const KEPT: Duration = Duration::from_secs(7 * 86_400);
const PAUSE_MS_MAX: u64 = 100;

/// A step, with the key of its record.
pub(crate) struct Coordinated(pub(crate) String, pub(crate) Step);

pub(crate) enum Step {
    Child { index: u32, of: u32, then: Continuation },
    Wait { timeout: Duration, then: Continuation },
    Signal { event: String },
}

/// A queue, and an encoded message in Base64.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Continuation {
    queue: String,
    message: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    /// `done` has a bit for each child, in Base64.
    FanIn {
        of: u32,
        remaining: u32,
        done: String,
    },
    Waiting(Continuation),
    /// The event came first.
    Early(String),
    /// The event came after the timeout.
    Late(String),
    Delivered,
}

impl Continuation {
    pub(crate) fn new(queue: &str, encoded: &[u8]) -> Self {
        Self { queue: queue.into(), message: STANDARD.encode(encoded) }
    }

    fn message(&self) -> (Meta, Bytes, String) {
        let encoded = STANDARD.decode(&self.message).unwrap_or_default();
        message::decode_outgoing(encoded.into()).unwrap_or_default()
    }

    fn publish(&self, parts: &mut v1::TransactRequest, change: impl FnOnce(&mut Meta)) {
        let (mut meta, body, content_type) = self.message();
        change(&mut meta);
        let messages = vec![Encoder::new(&content_type).encode(meta, body)];
        parts.publish.push(v1::PublishTo { queue: self.queue.clone(), messages });
    }

    fn deliver(&self, parts: &mut v1::TransactRequest, event: &str) -> Record {
        self.publish(parts, |meta| meta.headers.push((EVENT.into(), event.to_owned().into())));
        Record::Delivered
    }
}

impl Transaction {
    /// Commits, and starts again while other clients change the records.
    pub(crate) async fn coordinate(&self) -> Result<v1::TransactResponse, Error> {
        let (deadline, mut longest_ms, mut checks_timers) = (self.core.calls.deadline(), 2, false);
        self.check_timers_are_local().await?;
        loop {
            let error = match self.send(&self.resolved(checks_timers).await?).await {
                Err(error) if Instant::now() < deadline => error,
                done => return done,
            };
            let Error::Refused(refusal) = &error else { return Err(error) };
            match (refusal.unmet, &refusal.reason) {
                (Some(Unmet::Require { nth, .. }), _) if nth >= self.parts.require.len() => {}
                (_, Reason::NotDelayed | Reason::UnknownMessage) if !checks_timers => checks_timers = true,
                _ => return Err(error),
            }
            longest_ms = PAUSE_MS_MAX.min(longest_ms * 2);
            let pause_ms = self.core.calls.router.random().next_u64() % longest_ms;
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// A signal cancels the waiter's timer, so that must be in the partition of the record.
    async fn check_timers_are_local(&self) -> Result<(), Error> {
        let here = self.core.calls.bound();
        for Coordinated(key, step) in &self.coordinated {
            let Step::Wait { then, .. } = step else { continue };
            let is_local = match self.core.counts().get(&self.core.calls, &then.queue).await? {
                0 => here.unwrap_or(0) == 0,
                partitions => here.is_some() && here == destination(&then.message().0, partitions),
            };
            if !is_local {
                return Err(cross(
                    format!("{key:?} and its message to {:?} would not share a partition", then.queue),
                    "wait and signal through a client that is bound to the partition of that message",
                ));
            }
        }
        Ok(())
    }

    /// The request with the operations that follow from the current records.
    async fn resolved(&self, checks_timers: bool) -> Result<v1::TransactRequest, Error> {
        let mut by_key = BTreeMap::<&str, Vec<&Step>>::new();
        self.coordinated.iter().for_each(|Coordinated(key, step)| by_key.entry(key).or_default().push(step));
        let found = Kv::new(self.core.calls.clone()).get_all(&Vec::from_iter(by_key.keys().copied())).await?;
        let mut all = Transaction::new(self.core.clone());
        all.parts = self.parts.clone();
        for (key, mut steps) in by_key {
            let (mut record, mut is_late) = (found.get(key).map(|entry| entry.json()).transpose()?, false);
            if let Some(Record::Waiting(then)) = record.as_ref().filter(|_| checks_timers) {
                let subs = Subscriptions::new(self.core.calls.clone(), then.queue.clone()).list().await?;
                let (id, sub) = (then.message().0.id, subs.first().map_or("", |sub| &sub.name));
                let timer =
                    message_status::read(&self.core.calls, (&then.queue, sub), &id, Duration::ZERO).await?;
                is_late = timer.is_none_or(|timer| timer.state != MessageState::Delayed);
            }
            // A transaction cannot cancel a timer that it sets itself.
            steps.sort_by_key(|step| !matches!(step, Step::Signal { .. }));
            let mut ttl = Some(KEPT);
            for step in steps {
                record = Some(step.apply((key, record), is_late, &mut ttl, &mut all.parts)?);
            }
            all = all.require_unchanged(key, found.get(key)).put_json_for(key, &record, ttl);
        }
        Ok(std::mem::take(&mut all.parts))
    }
}

impl Step {
    /// Returns the next record. `is_late`: the timer of a waiter has fired.
    fn apply(
        &self,
        (key, record): (&str, Option<Record>),
        is_late: bool,
        ttl: &mut Option<Duration>,
        parts: &mut v1::TransactRequest,
    ) -> Result<Record, Error> {
        Ok(match (self, record) {
            (Self::Child { index, of, then }, record) => {
                let mut done = match record {
                    None => Vec::new(),
                    Some(Record::FanIn { of: known, done, .. }) if known == *of => {
                        STANDARD.decode(done).unwrap_or_default()
                    }
                    Some(_) => {
                        return Err(Error::Config(format!(
                            "{key:?} was started with another number of children than {of}"
                        )));
                    }
                };
                done.resize(of.div_ceil(8) as usize, 0);
                let (byte, bit) = (&mut done[*index as usize / 8], 1 << (index % 8));
                let is_new = std::mem::replace(byte, *byte | bit) & bit == 0;
                let remaining = of.saturating_sub(done.iter().map(|byte| byte.count_ones()).sum());
                if is_new && remaining == 0 {
                    then.publish(parts, |_| {});
                }
                *ttl = (remaining == 0).then_some(KEPT);
                Record::FanIn { of: *of, remaining, done: STANDARD.encode(done) }
            }
            (Self::Wait { timeout, then }, None) => {
                then.publish(parts, |meta| meta.delay = Some(Duration::from_millis(1).max(*timeout)));
                *ttl = Some(timeout.saturating_add(KEPT));
                Record::Waiting(then.clone())
            }
            (Self::Wait { then, .. }, Some(Record::Early(event))) => then.deliver(parts, &event),
            (Self::Wait { .. }, Some(_)) => {
                return Err(Error::Config(format!(
                    "{key:?} has had a waiter already; use another name, or delete that key"
                )));
            }
            (Self::Signal { event }, None) => Record::Early(event.clone()),
            (Self::Signal { event }, Some(Record::Waiting(_))) if is_late => Record::Late(event.clone()),
            (Self::Signal { event }, Some(Record::Waiting(then))) => {
                parts.cancel.push(v1::Cancel {
                    queue: then.queue.clone(),
                    id: then.message().0.id,
                    ..Default::default()
                });
                then.deliver(parts, event)
            }
            (Self::Signal { .. }, Some(record)) => record,
        })
    }
}
