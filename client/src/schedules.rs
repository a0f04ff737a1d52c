//! Cron schedules, which publish a message exactly once per occurrence.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_proto::v1;

use crate::calls::Caller;
use crate::codec::Codec;
use crate::error::Error;
use crate::message::{Message, decode_outgoing};
use crate::queue::Queue;

/// A cron expression in a time zone.
///
/// At daylight saving changes, a skipped time fires at the first moment after the gap, and a
/// repeated time fires once. Schedules that fire hourly or more often continue through both
/// changes.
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
    /// Minute, hour, day of month, month and day of week. With six fields, the first is seconds.
    pub expression: String,
    /// IANA time zone name. Default `UTC`.
    pub time_zone: String,
    /// Skips occurrences missed by more than a minute because the cluster had no leader or no
    /// space. By default, one message is published for all missed occurrences.
    pub skip_missed: bool,
}

impl Cron {
    /// Creates a cron expression in UTC.
    pub fn new(expression: impl Into<String>) -> Self {
        Self {
            expression: expression.into(),
            time_zone: "UTC".into(),
            skip_missed: false,
        }
    }

    /// Sets the IANA time zone.
    #[must_use]
    pub fn time_zone(mut self, name: impl Into<String>) -> Self {
        self.time_zone = name.into();
        self
    }

    /// Skips missed occurrences instead of catching up.
    #[must_use]
    pub fn skip_missed(mut self) -> Self {
        self.skip_missed = true;
        self
    }
}

/// A recurring message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Schedule name, unique in the namespace.
    pub name: String,
    /// Times at which the message is published.
    pub cron: Cron,
    /// Target queue.
    pub queue: String,
    /// Message to publish. Each occurrence adds the headers `quorate-schedule` (the schedule name)
    /// and `quorate-schedule-due-ms` (the scheduled time in Unix milliseconds, as decimal digits).
    pub message: Message<Bytes>,
    /// Next occurrence by the cluster clock; `None` if there is none.
    pub next: Option<SystemTime>,
    /// Last occurrence published; `None` if there has been none.
    pub last: Option<SystemTime>,
}

/// Manages a namespace's schedules. Each occurrence publishes exactly one message, even across
/// leader changes.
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

    /// Creates or replaces a schedule. Safe to call at every startup: the next occurrence is
    /// unchanged unless the expression or time zone changes. The message is limited to 60 KiB and
    /// cannot have an id or a delivery time. The schedule publishes only while the user may publish
    /// to the queue; see [`Schedules::problems`].
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `INVALID`, `PERMISSION_DENIED`, `LIMIT_REACHED` or
    ///   `NO_SPACE`.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`], which is safe to retry.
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
        let request = v1::PutScheduleRequest {
            namespace: self.calls.namespace(),
            schedule: Some(schedule),
        };
        schedule_from_wire(
            self.calls
                .write(request)
                .await?
                .schedule
                .unwrap_or_default(),
        )
    }

    /// Deletes a schedule; succeeds if it does not exist. Messages that it already published
    /// remain.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID` or `PERMISSION_DENIED`; [`Error::NoLeader`];
    /// [`Error::Unknown`], which is safe to retry.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteScheduleRequest {
            namespace: self.calls.namespace(),
            name: name.to_owned(),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Lists the schedules, sorted by name. A schedule is listed only if the user has a permission
    /// on its queue. A schedule's message is returned empty unless the user set the schedule or may
    /// read the queue.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<Schedule>, Error> {
        self.fetch_all()
            .await?
            .into_iter()
            .map(schedule_from_wire)
            .collect()
    }

    /// Returns the schedules that cannot publish, as a map from name to cause. The cause is a
    /// missing queue, an owner who lost the permission, or the refusal of the last attempt.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn problems(&self) -> Result<BTreeMap<String, String>, Error> {
        let failing = self
            .fetch_all()
            .await?
            .into_iter()
            .filter(|schedule| !schedule.problem.is_empty());
        Ok(failing
            .map(|schedule| (schedule.name, schedule.problem))
            .collect())
    }

    async fn fetch_all(&self) -> Result<Vec<v1::Schedule>, Error> {
        let mut found = Vec::new();
        let mut after = String::new();
        loop {
            let request = v1::ListSchedulesRequest {
                namespace: self.calls.namespace(),
                after,
            };
            let page = self.calls.read(request).await?;
            after = page
                .schedules
                .last()
                .map(|last| last.name.clone())
                .unwrap_or_default();
            found.extend(page.schedules);
            if !page.more || after.is_empty() {
                return Ok(found);
            }
        }
    }
}

fn schedule_from_wire(schedule: v1::Schedule) -> Result<Schedule, Error> {
    let v1::Schedule {
        name,
        cron,
        time_zone,
        queue,
        message,
        skip_missed,
        next_ms,
        last_ms,
        ..
    } = schedule;
    let (meta, value, _) = decode_outgoing(message).map_err(|e| Error::WrongType {
        what: format!("the message of the schedule {name:?}"),
        problem: e.to_string(),
    })?;
    let at = |ms| (ms != 0).then(|| UNIX_EPOCH + Duration::from_millis(ms));
    let cron = Cron {
        expression: cron,
        time_zone,
        skip_missed,
    };
    Ok(Schedule {
        name,
        cron,
        queue,
        message: Message { value, meta },
        next: at(next_ms),
        last: at(last_ms),
    })
}
