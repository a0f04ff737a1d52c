//! Schedules: messages that are published again and again, each time once.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_proto::v1;

use crate::calls::Caller;
use crate::codec::Codec;
use crate::error::Error;
use crate::message::{Message, decode};
use crate::queue::Queue;

/// Times by the wall clock of a place.
///
/// Where clocks are put forward, a time that does not exist is the first moment after the gap. Where they are
/// put back, a time that comes twice counts once. What repeats every hour or more often goes on through both.
///
/// ```
/// use quorate_client::Cron;
///
/// let nightly = Cron::new("0 2 * * *").time_zone("Europe/Berlin");
/// let workdays = Cron::new("30 8 * * MON-FRI").time_zone("America/New_York").skip_missed();
/// let often = Cron::new("*/10 * * * * *"); // six fields begin with the second
/// # let _ = (nightly, workdays, often);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    /// Minute, hour, day of the month, month and day of the week; six fields begin with the second.
    pub expression: String,
    /// Name in the database of time zones. Default `UTC`.
    pub time_zone: String,
    /// A time that passed more than a minute ago, because the cluster had no leader or no room, is left out.
    /// By default it is made up for, once for all that passed.
    pub skip_missed: bool,
}

impl Cron {
    /// These times, in UTC.
    pub fn new(expression: impl Into<String>) -> Self {
        Self { expression: expression.into(), time_zone: "UTC".into(), skip_missed: false }
    }

    /// The same by the clocks of another place.
    #[must_use]
    pub fn time_zone(mut self, name: impl Into<String>) -> Self {
        self.time_zone = name.into();
        self
    }

    /// What was missed is left out.
    #[must_use]
    pub fn skip_missed(mut self) -> Self {
        self.skip_missed = true;
        self
    }
}

/// A message that is published again and again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Unique in its namespace.
    pub name: String,
    /// When.
    pub cron: Cron,
    /// Where.
    pub queue: String,
    /// What. In the queue it has the headers `quorate-schedule` with the name, and `quorate-schedule-due-ms`
    /// with the time for which it was published, as decimal digits: milliseconds since 1970.
    pub message: Message<Bytes>,
    /// When it is published next, by the cluster's clock; `None`: never again.
    pub next: Option<SystemTime>,
    /// The time for which it was published last; `None`: not yet.
    pub last: Option<SystemTime>,
}

/// Schedules of a namespace. Each time has exactly one message, whoever leads the cluster then.
///
/// ```no_run
/// # use quorate_client::{Client, Cron, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let reports = client.queue::<String>("reports");
/// let nightly = Cron::new("0 2 * * *").time_zone("Europe/Berlin");
/// client.schedules().put("orders-nightly", &nightly, &reports, "orders").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Schedules {
    calls: Caller,
}

impl Schedules {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// Creates a schedule, or replaces the one of this name. Programs may do so at each start: the next time
    /// stays as it is unless the times are others. A message has at most 60 KiB, and neither an id nor a time
    /// of its own.
    ///
    /// # Errors
    /// Reasons `INVALID`, `PERMISSION_DENIED`, `LIMIT_REACHED`, `NO_SPACE`; [`Error::NoLeader`];
    /// [`Error::Unknown`]: do it again.
    pub async fn put<T, C: Codec<T>>(
        &self,
        name: &str,
        cron: &Cron,
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Result<Schedule, Error> {
        let schedule = v1::Schedule {
            name: name.to_owned(),
            cron: cron.expression.clone(),
            time_zone: cron.time_zone.clone(),
            queue: queue.name().to_owned(),
            message: queue.encode(message.into())?,
            skip_missed: cron.skip_missed,
            ..v1::Schedule::default()
        };
        let request = v1::PutScheduleRequest { namespace: self.calls.namespace(), schedule: Some(schedule) };
        schedule_in(self.calls.change(request).await?.schedule.unwrap_or_default())
    }

    /// Deletes a schedule; one that is not there needs no deletion. What it has published stays.
    ///
    /// # Errors
    /// Reasons `INVALID`, `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`]: do it again.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteScheduleRequest { namespace: self.calls.namespace(), name: name.to_owned() };
        self.calls.change(request).await.map(drop)
    }

    /// The schedules by name, those for whose queue this client's user has a permission.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<Schedule>, Error> {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let request = v1::ListSchedulesRequest { namespace: self.calls.namespace(), after };
            let page = self.calls.read(request).await?;
            after = page.schedules.last().map(|last| last.name.clone()).unwrap_or_default();
            for schedule in page.schedules {
                found.push(schedule_in(schedule)?);
            }
            if !page.more || after.is_empty() {
                return Ok(found);
            }
        }
    }
}

fn schedule_in(schedule: v1::Schedule) -> Result<Schedule, Error> {
    let v1::Schedule { name, cron, time_zone, queue, message, skip_missed, next_ms, last_ms } = schedule;
    let (meta, value, _) = decode(message).map_err(|e| Error::WrongType {
        what: format!("the message of the schedule {name:?}"),
        problem: e.to_string(),
    })?;
    let at = |ms| (ms != 0).then(|| UNIX_EPOCH + Duration::from_millis(ms));
    let cron = Cron { expression: cron, time_zone, skip_missed };
    Ok(Schedule { name, cron, queue, message: Message { value, meta }, next: at(next_ms), last: at(last_ms) })
}
