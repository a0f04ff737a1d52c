//! Transaction operations for fan-ins and events. A fan-in publishes a message once all of its
//! subtasks (children) are done. A wait for an event publishes one at the signal or timeout.

use std::time::Duration;

use quorate_proto::v1::{self, JoinKind, JoinOutcome};
use quorate_terms::joins::{
    CHILDREN_MAX, EVENT_BYTES_MAX, EVENT_HEADER, EVENT_PREFIX, FAN_IN_PREFIX, TIMEOUT_HEADER,
};
use quorate_terms::limits::HEADERS_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::Codec;
use crate::consumer::Delivery;
use crate::error::Error;
use crate::json;
use crate::message::Message;
use crate::queue::Queue;
use crate::transaction::{self, Committed, Transaction};

/// Name of the header that carries the event's JSON value. It is set on the message that
/// [`Transaction::wait_for_event`] publishes.
pub const EVENT: &str = EVENT_HEADER;

/// The effect of one fan-in or event operation (a step) in a transaction. See
/// [`Transaction::commit_with_outcomes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepOutcome {
    /// The step completed the fan-in, or matched an event with the message waiting for it. The
    /// message is published.
    Delivered,
    /// The operation is recorded, but nothing is published yet. A fan-in still waits for other
    /// children. An event still lacks its signal or its waiting message.
    Kept,
    /// The fan-in or the wait for the event had timed out, or the wait was cancelled. Nothing is
    /// published.
    Late,
    /// The operation repeats an earlier one, and has no effect.
    Duplicate,
    /// The fan-in's or event's state is in another partition. The step is relayed there and applied
    /// exactly once.
    Relayed,
    /// An outcome that this version of the client does not know.
    Unknown,
}

impl StepOutcome {
    /// Its name in lower case, such as `delivered`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Kept => "kept",
            Self::Late => "late",
            Self::Duplicate => "duplicate",
            Self::Relayed => "relayed",
            Self::Unknown => "unknown",
        }
    }

    fn from_wire(wire: i32) -> Self {
        match JoinOutcome::try_from(wire) {
            Ok(JoinOutcome::Delivered) => Self::Delivered,
            Ok(JoinOutcome::Kept) => Self::Kept,
            Ok(JoinOutcome::Late) => Self::Late,
            Ok(JoinOutcome::Duplicate) => Self::Duplicate,
            Ok(JoinOutcome::Relayed) => Self::Relayed,
            Ok(JoinOutcome::Unspecified) | Err(_) => Self::Unknown,
        }
    }
}

impl Transaction {
    /// Marks child `index` (from 0) of the fan-in `name` as done. `of` is the total number of
    /// children, at most 100,000. The transaction that marks the last remaining child publishes its
    /// `message`. Marking a child again has no effect. The children may run in any queue and
    /// partition.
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
        self,
        name: &str,
        (index, of): (u32, u32),
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Self {
        let join = match index < of && of <= CHILDREN_MAX {
            true => self
                .join_with_message(queue, message.into())
                .map(|join| v1::Join { index, of, ..join }),
            false => Err(Error::Config(format!(
                "fan-in {name:?}: child {index} of {of} is out of range; count from 0, up to {CHILDREN_MAX} children"
            ))),
        };
        self.with_join(JoinKind::Child, format!("{FAN_IN_PREFIX}{name}"), join)
    }

    /// Gives the fan-in `name`, which has `of` children, a timeout. If the fan-in is incomplete by
    /// then, this `message` of at most 45 KiB is published instead of the children's, and later
    /// children are [late](StepOutcome::Late). [`Delivery::timed_out`] recognises the message.
    ///
    /// Add the timeout to the transaction that publishes the children. Only a fan-in's first
    /// timeout counts.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let photos = client.queue::<u32>("photos");
    /// let failed = client.queue::<u64>("failed-albums");
    /// let both = client.transaction().publish(&photos, 0).publish(&photos, 1);
    /// both.fan_in_timeout("album-7", 2, Duration::from_secs(600), &failed, 7).commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn fan_in_timeout<T, C: Codec<T>>(
        self,
        name: &str,
        of: u32,
        timeout: Duration,
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Self {
        let timeout_ms = millis(timeout);
        let join = match (1..=CHILDREN_MAX).contains(&of) {
            true => self
                .join_with_message(queue, message.into())
                .map(|join| v1::Join {
                    of,
                    timeout_ms,
                    ..join
                }),
            false => Err(Error::Config(format!(
                "fan-in {name:?}: it needs 1 to {CHILDREN_MAX} children, not {of}"
            ))),
        };
        self.with_join(JoinKind::Timeout, format!("{FAN_IN_PREFIX}{name}"), join)
    }

    /// Publishes `message` once: when the event `name` is [signalled](Self::signal), or else after
    /// `timeout`. [`Delivery::event`] tells which of the two happened. An event that was signalled
    /// up to seven days earlier counts.
    ///
    /// The state is in the key `event/NAME`. Only one message can wait for each event name. The
    /// message gets the id `event/NAME`, and has at most 45 KiB.
    pub fn wait_for_event<T, C: Codec<T>>(
        self,
        name: &str,
        timeout: Duration,
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Self {
        let key = format!("{EVENT_PREFIX}{name}");
        let mut message = message.into();
        if message.meta.key.is_empty() && message.meta.partition().is_none() {
            // Pin the message to this partition. Otherwise it would be routed by its id, possibly
            // to another partition.
            message
                .meta
                .set_partition(self.core.calls.bound_partition());
        }
        // Remove any event header. A republished message may still carry one from an earlier wait.
        message.meta.headers.retain(|(name, _)| name != EVENT);
        // Reject a custom id, because another message could have the same id. That message would
        // deduplicate this one, or be cancelled in its place.
        let own_id = std::mem::replace(&mut message.meta.id, key.clone());
        let refuse = |what| {
            Err(Error::Config(format!(
                "event {name:?}: the message cannot have {what}"
            )))
        };
        let join = match &message.meta {
            _ if !own_id.is_empty() => refuse("an id of its own"),
            meta if meta.delay.is_some() || meta.deliver_at.is_some() => {
                refuse("a delay of its own")
            }
            meta if meta.headers.len() >= HEADERS_MAX + usize::from(meta.partition().is_some()) => {
                refuse("so many headers that the event's does not fit")
            }
            _ => self.join_with_message(queue, message),
        };
        self.with_join(
            JoinKind::Wait,
            key,
            join.map(|join| v1::Join {
                timeout_ms: millis(timeout),
                ..join
            }),
        )
    }

    /// Signals the event `name` with a JSON value of at most 4 KiB, from any partition. Only the
    /// first signal counts. [`Transaction::commit_with_outcomes`] tells whether the signal arrived
    /// before the wait timed out.
    pub fn signal(self, name: &str, value: &impl Serialize) -> Self {
        let event = json::encode(value).and_then(|event| match event.len() {
            ..=EVENT_BYTES_MAX => Ok(String::from_utf8_lossy(&event).into_owned()),
            bytes => Err(format!(
                "the event {name:?} has {bytes} bytes; the limit is {EVENT_BYTES_MAX}"
            )),
        });
        let join = event
            .map(|event| v1::Join {
                event,
                ..v1::Join::default()
            })
            .map_err(Error::Encode);
        self.with_join(JoinKind::Signal, format!("{EVENT_PREFIX}{name}"), join)
    }

    /// Commits, and also returns the outcome of each step of a fan-in or an event, in order.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, StepOutcome};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let (_, outcomes) = client.transaction().signal("paid/7", &500).commit_with_outcomes().await?;
    /// if outcomes == [StepOutcome::Late] {
    ///     println!("the order has timed out; refund the payment");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Transaction::commit`].
    pub async fn commit_with_outcomes(mut self) -> Result<(Committed, Vec<StepOutcome>), Error> {
        let done = self.commit_for_jobs().await?;
        let outcomes = done
            .outcomes
            .iter()
            .copied()
            .map(StepOutcome::from_wire)
            .collect();
        Ok((transaction::results_from_wire(done).0, outcomes))
    }

    fn with_join(mut self, kind: JoinKind, key: String, join: Result<v1::Join, Error>) -> Self {
        let join = self.ok_or_defer_error(join).map(|join| v1::Join {
            kind: kind.into(),
            key,
            ..join
        });
        self.parts.joins.extend(join);
        self
    }

    /// Builds a fan-in or event operation with only its queue and the message to publish filled in.
    fn join_with_message<T, C: Codec<T>>(
        &self,
        queue: &Queue<T, C>,
        mut message: Message<T>,
    ) -> Result<v1::Join, Error> {
        message
            .meta
            .headers
            .retain(|(name, _)| name != TIMEOUT_HEADER);
        if let Some(context) = self.core.tracer.current() {
            context.put_into(&mut message.meta);
        }
        Ok(v1::Join {
            queue: queue.name().into(),
            message: queue.encode(message)?,
            ..v1::Join::default()
        })
    }
}

fn millis(timeout: Duration) -> u64 {
    u64::try_from(timeout.as_millis())
        .unwrap_or(u64::MAX)
        .max(1)
}

impl<T> Delivery<T> {
    /// Whether the timeout of [`Transaction::wait_for_event`] or [`Transaction::fan_in_timeout`]
    /// published this message.
    pub fn timed_out(&self) -> bool {
        let is_timer = self.meta.id.starts_with(EVENT_PREFIX) && self.meta.header(EVENT).is_none();
        is_timer || self.meta.header(TIMEOUT_HEADER).is_some()
    }

    /// The event for which [`Transaction::wait_for_event`] published this message; `None` after a
    /// timeout.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub fn event<E: DeserializeOwned>(&self) -> Result<Option<E>, Error> {
        self.meta
            .header(EVENT)
            .map(serde_json::from_slice)
            .transpose()
            .map_err(|error| Error::WrongType {
                what: format!("the event of message {}", self.position),
                problem: error.to_string(),
            })
    }
}
