//! Fan-in, and waiting for an event with a timeout, as steps of a transaction.

use std::time::Duration;

use quorate_terms::limits::HEADERS_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::Codec;
use crate::consumer::Delivery;
use crate::error::Error;
use crate::json;
use crate::message::Message;
use crate::queue::Queue;
use crate::transaction::coordination::{Continuation, Coordinated, Step};
use crate::transaction::{EVENT, Transaction};

const CHILDREN_MAX: u32 = 100_000;
/// It has to fit in a header.
const EVENT_BYTES_MAX: usize = 4096;

impl Transaction {
    /// Marks child `index` (from 0) of the fan-in `name` as done. The transaction that completes all `of`
    /// children, at most 100,000, publishes its `message`. A repeated child has no effect.
    ///
    /// The state is in the key `fan-in/NAME`, which expires seven days after completion.
    ///
    /// With a partitioned queue, all children must have the same message key, `name` must contain that key,
    /// and the transaction must come from `Job::local`. Otherwise it fails with `CROSS_PARTITION`.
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
    ///
    /// With a partitioned queue, the rules of [`Transaction::fan_in`] apply. The message must go to the same
    /// partition, and the signal must come from a client that is bound to it.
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
        if message.meta.key.is_empty() && message.meta.partition().is_none() {
            // Otherwise its id would take it to another partition.
            message.meta.set_partition(self.core.calls.bound());
        }
        // Another id could belong to another message, which would swallow this one or be cancelled for it.
        let own_id = std::mem::replace(&mut message.meta.id, format!("event/{name}"));
        let refuse = |what| Err(Error::Config(format!("event {name:?}: the message cannot have {what}")));
        let then = match &message.meta {
            _ if !own_id.is_empty() => refuse("an id of its own"),
            meta if meta.delay.is_some() || meta.deliver_at.is_some() => refuse("a delay of its own"),
            meta if meta.headers.len() >= HEADERS_MAX + usize::from(meta.partition().is_some()) => {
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
        Ok(Continuation::new(queue.name(), &queue.encode(message)?))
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
