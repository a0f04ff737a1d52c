//! Fan-in, and waiting for an event with a timeout, as steps of a transaction.
//!
//! Each keeps a JSON record in the key-value store. The commit reads the records, adds the writes and
//! publishes that follow from them, and requires them to be unchanged. If one has changed, it starts again
//! without involving the handler.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use quorate_proto::v1;
use quorate_terms::limits::HEADERS_MAX;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::answers::MessageState;
use crate::codec::Codec;
use crate::consumer::Delivery;
use crate::error::{Error, Reason, Unmet};
use crate::kv::Kv;
use crate::message::Message;
use crate::queue::Queue;
use crate::subscriptions::Subscriptions;
use crate::transaction::Transaction;
use crate::{json, message_status};

/// Name of the header in which the message of [`Transaction::wait_for_event`] carries the event, as JSON.
pub const EVENT: &str = "quorate-event";

/// How long a finished record stays, to recognise repeats, and how long an event waits for its waiter.
const KEPT: Duration = Duration::from_secs(7 * 86_400);
const CHILDREN_MAX: u32 = 100_000;
/// It has to fit in a header.
const EVENT_BYTES_MAX: usize = 4096;
const PAUSE_MS_MAX: u64 = 100;

/// A step, with the key of its record.
pub(crate) struct Coordinated(String, Step);

enum Step {
    Child { index: u32, of: u32, then: Continuation },
    Wait { timeout: Duration, then: Continuation },
    Signal { event: String },
}

/// A queue, and an encoded message in Base64.
#[derive(Clone, Serialize, Deserialize)]
struct Continuation {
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
    fn message(&self) -> v1::Message {
        v1::Message::decode(&*STANDARD.decode(&self.message).unwrap_or_default()).unwrap_or_default()
    }

    fn publish(&self, parts: &mut v1::TransactRequest, change: impl FnOnce(&mut v1::Message)) {
        let mut message = self.message();
        change(&mut message);
        parts.publish.push(v1::PublishTo {
            queue: self.queue.clone(),
            messages: vec![message.encode_to_vec().into()],
        });
    }

    fn deliver(&self, parts: &mut v1::TransactRequest, event: &str) -> Record {
        let header = v1::Header { name: EVENT.into(), value: event.to_owned().into() };
        self.publish(parts, |message| message.headers.push(header));
        Record::Delivered
    }
}

impl Transaction {
    /// Marks child `index` (from 0) of the fan-in `name` as done. The transaction that completes all `of`
    /// children, at most 100,000, publishes its `message`. A repeated child has no effect.
    ///
    /// The state is in the key `fan-in/NAME`, which expires seven days after completion.
    ///
    /// ```no_run
    /// # use quorate_client::{Job, Transaction};
    /// fn resized(job: Job<(u64, u32, u32)>) -> Transaction {
    ///     let (album, index, photos) = job.value;
    ///     let albums = job.client().queue::<u64>("albums");
    ///     job.transaction().fan_in(&format!("album-{album}"), (index, photos), &albums, album)
    /// }
    /// ```
    pub fn fan_in<T, C: Codec<T>>(
        mut self,
        name: &str,
        (index, of): (u32, u32),
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Self {
        let then = match index < of && of <= CHILDREN_MAX {
            true => self.continuation(queue, message.into()),
            false => Err(Error::Config(format!(
                "fan-in {name:?}: child {index} of {of} is out of range; count from 0, up to {CHILDREN_MAX} children"
            ))),
        };
        let step = self.encoded(then).map(|then| Step::Child { index, of, then });
        self.with_step(format!("fan-in/{name}"), step)
    }

    /// Publishes `message` once: when the event `name` is [signalled](Self::signal), or else after `timeout`.
    /// [`Delivery::event`] tells which. An event that was signalled up to seven days earlier counts.
    ///
    /// The state is in the key `event/NAME`. A name has one waiter. The message gets the id `event/NAME`, and
    /// has at most 45 KiB.
    pub fn wait_for_event<T, C: Codec<T>>(
        mut self,
        name: &str,
        timeout: Duration,
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Self {
        let mut message = message.into();
        // A message that was passed on may carry an earlier event.
        message.meta.headers.retain(|(name, _)| name != EVENT);
        // Another id could belong to another message, which would swallow this one or be cancelled for it.
        let own_id = std::mem::replace(&mut message.meta.id, format!("event/{name}"));
        let refuse = |what| Err(Error::Config(format!("event {name:?}: the message cannot have {what}")));
        let then = match &message.meta {
            _ if !own_id.is_empty() => refuse("an id of its own"),
            meta if meta.delay.is_some() || meta.deliver_at.is_some() => refuse("a delay of its own"),
            meta if meta.headers.len() >= HEADERS_MAX => {
                refuse("so many headers that the event's does not fit")
            }
            _ => self.continuation(queue, message),
        };
        let step = self.encoded(then).map(|then| Step::Wait { timeout, then });
        self.with_step(format!("event/{name}"), step)
    }

    /// Signals the event `name` with a JSON value of at most 4 KiB. Only the first signal counts. It cancels
    /// the waiter's timer, which needs the permissions `manage` and `peek` on the waiter's queue.
    pub fn signal(mut self, name: &str, value: &impl Serialize) -> Self {
        let event = json::encode(value).and_then(|event| match event.len() {
            ..=EVENT_BYTES_MAX => Ok(String::from_utf8_lossy(&event).into_owned()),
            bytes => Err(format!("the event {name:?} has {bytes} bytes; the limit is {EVENT_BYTES_MAX}")),
        });
        let step = self.encoded(event.map_err(Error::Encode)).map(|event| Step::Signal { event });
        self.with_step(format!("event/{name}"), step)
    }

    fn with_step(mut self, key: String, step: Option<Step>) -> Self {
        self.coordinated.extend(step.map(|step| Coordinated(key, step)));
        self
    }

    fn continuation<T, C: Codec<T>>(
        &self,
        queue: &Queue<T, C>,
        mut message: Message<T>,
    ) -> Result<Continuation, Error> {
        if let Some(context) = self.core.tracer.current() {
            context.put_into(&mut message.meta);
        }
        Ok(Continuation { queue: queue.name().into(), message: STANDARD.encode(queue.encode(message)?) })
    }

    /// Commits, and starts again while other clients change the records.
    pub(crate) async fn coordinate(&self) -> Result<v1::TransactResponse, Error> {
        let (deadline, mut longest_ms, mut checks_timers) = (self.core.calls.deadline(), 2, false);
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
                let (id, sub) = (then.message().id, subs.first().map_or("", |sub| &sub.name));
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
                let delay_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
                then.publish(parts, |message| message.delay_ms = delay_ms.max(1));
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
                    id: then.message().id,
                    ..Default::default()
                });
                then.deliver(parts, event)
            }
            (Self::Signal { .. }, Some(record)) => record,
        })
    }
}

impl<T> Delivery<T> {
    /// The event for which [`Transaction::wait_for_event`] published this message; `None` after a timeout.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub fn event<E: DeserializeOwned>(&self) -> Result<Option<E>, Error> {
        self.meta.header(EVENT).map(serde_json::from_slice).transpose().map_err(|error| Error::WrongType {
            what: format!("the event of message {}", self.position),
            problem: error.to_string(),
        })
    }
}
