//! Schedules: publish a message on a cron expression, once per occurrence.
//!
//! A schedule is stored under a reserved key in the key-value store. The leader publishes a due message and
//! writes the next due time in one transaction, conditional on the key's version ([`publish`]). Each
//! occurrence therefore produces one message even across leader changes, and the state machine needs no
//! schedule-specific command. See `docs/adr/012-schedules.md`.

mod publish;
mod row;
mod timetable;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::check_name;
use quorate_machine::command::Permission;
use quorate_machine::limits::{NAME_BYTES_MAX, PAGE_MAX};
use quorate_machine::read::{self, KvEntry};
use quorate_machine::reply::Refusal;
use quorate_storage::state::StateReader;

use super::access::{Need, Subject};
use super::error::{CommandError, QueryError};
use super::kv::SCHEDULES;
use super::transactions::Transaction;
use super::{Context, Service};
use row::{Row, check_message, write};
use timetable::Timetable;

/// Somebody else may change the schedule meanwhile, or it publishes, so often.
const ATTEMPTS_MAX: u32 = 8;

/// A message that is published again and again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule {
    /// Unique in its namespace.
    pub name: String,
    /// Minute, hour, day of the month, month and day of the week, with the second before them if there are
    /// six.
    pub cron: String,
    /// Such as `Europe/Berlin`; empty means UTC.
    pub time_zone: String,
    /// Where it publishes.
    pub queue: String,
    /// The message, encoded.
    pub message: Bytes,
    /// A time that could not be kept is left out, not made up for.
    pub skip_missed: bool,
    /// When it publishes next, by replicated time in milliseconds; 0: never again.
    pub next_ms: u64,
    /// The time for which it published last; 0: none yet.
    pub last_ms: u64,
}

fn schedule_of(row: Row, name: &str) -> Schedule {
    let Row { cron, time_zone, queue, message, skip_missed, next_ms, last_ms } = row;
    let name = name.to_owned();
    Schedule { name, cron, time_zone, queue, message, skip_missed, next_ms, last_ms }
}

impl Service {
    /// Creates a schedule, or replaces the one of its name. Returns it with its next time.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn put_schedule(
        &self,
        context: &Context,
        schedule: Schedule,
    ) -> Result<Schedule, CommandError> {
        let Schedule { name, cron, time_zone, queue, message, skip_missed, .. } = schedule;
        check_name("name", &name)?;
        check_name("queue", &queue)?;
        check_message(&message)?;
        let timetable = Timetable::parse(&cron, &time_zone)?;
        let key = format!("{SCHEDULES}{name}");
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (known, version) = self.schedule(context, &key, Some(&queue)).await?;
            let same = known.filter(|known| known.cron == cron && known.time_zone == time_zone);
            let (next_ms, last_ms) = match same {
                Some(known) => (known.next_ms, known.last_ms),
                None => (timetable.after(self.shard(context)?.time.now_ms()).unwrap_or_default(), 0),
            };
            if next_ms == 0 {
                let problem = format!("{cron:?} never matches a future time");
                return Err(Refusal::Invalid { field: "cron", problem: problem.into() }.into());
            }
            let (cron, time_zone, queue) = (cron.clone(), time_zone.clone(), queue.clone());
            let message = message.clone();
            let row = Row { cron, time_zone, queue, message, skip_missed, next_ms, last_ms };
            match self.write_schedule(context, write(&key, version, Some(&row))).await {
                Err(CommandError::Refused(Refusal::PreconditionFailed { .. })) if attempts < ATTEMPTS_MAX => {
                }
                done => return done.map(|()| schedule_of(row, &name)),
            }
        }
    }

    /// Deletes a schedule; one that is not there needs no deletion.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_schedule(&self, context: &Context, name: &str) -> Result<(), CommandError> {
        check_name("name", name)?;
        let key = format!("{SCHEDULES}{name}");
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (known, version) = self.schedule(context, &key, None).await?;
            if known.is_none() {
                return Ok(());
            }
            match self.write_schedule(context, write(&key, version, None)).await {
                Err(CommandError::Refused(Refusal::PreconditionFailed { .. })) if attempts < ATTEMPTS_MAX => {
                }
                done => return done,
            }
        }
    }

    /// The schedules by name of queues for which whoever asks has a permission, and whether there are more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn schedules(
        &self,
        context: &Context,
        after: &str,
    ) -> Result<(Vec<Schedule>, bool), QueryError> {
        Refusal::unless_at_most("after", after.len(), NAME_BYTES_MAX, "bytes")?;
        let after = format!("{SCHEDULES}{after}");
        let look =
            |state: &StateReader<'_>| read::kv_keys(state, context.namespace(), SCHEDULES, &after, PAGE_MAX);
        let ((found, more), _) = self.query(context, [Need::Something], look).await?;
        let found = found.into_iter().filter_map(|entry| {
            let row = Row::decode(entry.value).ok()?;
            let is_permitted = context.permit(Need::Any(&row.queue)).is_ok();
            is_permitted.then(|| schedule_of(row, entry.key.strip_prefix(SCHEDULES).unwrap_or_default()))
        });
        Ok((found.collect(), more))
    }

    /// A schedule and its version, for whoever may publish to its queue, and to the one that it is to have.
    async fn schedule(
        &self,
        context: &Context,
        key: &str,
        queue: Option<&str>,
    ) -> Result<(Option<Row>, u64), CommandError> {
        let to = |queue| Need::To(Permission::Publish, Subject::Queue(queue));
        let keys = [key.to_owned()];
        let look = |state: &StateReader<'_>| read::kv(state, context.namespace(), &keys);
        let needed = queue.map_or(Need::Something, to);
        let (mut found, _) = self.query(context, [needed], look).await?;
        let Some(KvEntry { version, value, .. }) = found.pop() else { return Ok((None, 0)) };
        let row = Row::decode(value).map_err(|e| CommandError::Internal(format!("{key}: {e}")))?;
        context.permit(to(&row.queue))?;
        Ok((Some(row), version))
    }

    /// Refused if the schedule is another by now.
    async fn write_schedule(&self, context: &Context, change: Transaction) -> Result<(), CommandError> {
        let node = self.admit_node(context.namespace().into())?;
        self.commit(&node, change).await?;
        self.0.schedules.notify_one();
        Ok(())
    }
}
