//! Schedules: publish a message on a cron expression, once per occurrence.
//!
//! A schedule is stored under a reserved key in the key-value store. The leader publishes a due
//! message and writes the next due time in one transaction, conditional on the key's version
//! ([`publish`]). Each occurrence therefore produces one message even across leader changes, and
//! the state machine needs no schedule-specific command. See `docs/adr/012-schedules.md`.

mod access;
mod publish;
mod row;
mod timetable;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::check_name;
use quorate_machine::command::{Permission, SCHEDULE_PREFIX};
use quorate_machine::limits::{NAME_BYTES_MAX, PAGE_MAX};
use quorate_machine::read::{self, KvEntry, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::versions::OWNERS;
use quorate_storage::state::StateReader;

use super::access::{Need, Subject};
use super::error::{CommandError, QueryError};
use super::{Context, Service};
use crate::messages::transactions::Transaction;
use crate::shards::Shard;
pub(super) use access::permit_key;
pub(super) use publish::publish_while_leader;
use row::{Row, build_write, check_message};
use timetable::Timetable;

/// The maximum number of attempts when the schedule changes or fires concurrently.
const ATTEMPTS_MAX: u32 = 8;

/// A recurring publish of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule {
    /// The schedule's name, unique in its namespace.
    pub name: String,
    /// The cron expression: minute, hour, day of month, month and day of week, optionally preceded
    /// by the second.
    pub cron: String,
    /// The time zone, such as `Europe/Berlin`; empty means UTC.
    pub time_zone: String,
    /// The queue to publish to.
    pub queue: String,
    /// The message, encoded.
    pub message: Bytes,
    /// Skips missed occurrences instead of publishing them late.
    pub skip_missed: bool,
    /// When the schedule publishes next, by replicated time in milliseconds. 0 means never again.
    pub next_ms: u64,
    /// The time of the last occurrence that was published. 0 means none yet.
    pub last_ms: u64,
    /// Why the schedule cannot publish; empty if no cause is known.
    pub problem: String,
    /// A paused schedule publishes nothing until it is resumed, even if it is replaced.
    pub paused: bool,
}

impl Service {
    /// Creates a schedule, or replaces one with the same name. Returns the schedule with its next
    /// due time.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn put_schedule(
        &self,
        context: &Context,
        schedule: Schedule,
    ) -> Result<Schedule, CommandError> {
        let Schedule {
            name,
            cron,
            time_zone,
            queue,
            message,
            skip_missed,
            ..
        } = schedule;
        check_name("name", &name)?;
        if context.namespace().contains('@') {
            let problem =
                "schedules belong to the whole namespace, so the request must not name one".into();
            return Err(Refusal::Invalid {
                field: "partition",
                problem,
            }
            .into());
        }
        quorate_machine::check_queue_name("queue", &queue)?;
        check_message(&message)?;
        self.validate_batch(context, &queue, std::slice::from_ref(&message), 0)
            .await?;
        let timetable = Timetable::parse(&cron, &time_zone)?;
        let key = format!("{SCHEDULE_PREFIX}{name}");
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (known, version) = self.read_schedule(context, &name, Some(&queue)).await?;
            let paused = known.as_ref().is_some_and(|known| known.paused);
            let same =
                known.filter(|known| !paused && known.cron == cron && known.time_zone == time_zone);
            let (next_ms, last_ms) = match same {
                Some(known) => (known.next_ms, known.last_ms),
                None => (
                    timetable
                        .after(self.shard(context)?.time.now_ms())
                        .unwrap_or_default(),
                    0,
                ),
            };
            if next_ms == 0 {
                let problem = format!("{cron:?} never matches a future time");
                return Err(Refusal::Invalid {
                    field: "cron",
                    problem: problem.into(),
                }
                .into());
            }
            let cron = cron.clone();
            let time_zone = time_zone.clone();
            let queue = queue.clone();
            let message = message.clone();
            let shard = self.shard(context)?;
            let owner = context
                .principal()
                .caller()
                .filter(|_| has_owners(shard))
                .map_or(0, |owner| owner.user);
            let next_ms = if paused { 0 } else { next_ms };
            let row = Row {
                cron,
                time_zone,
                queue,
                message,
                skip_missed,
                next_ms,
                last_ms,
                owner,
                paused,
            };
            match self
                .write_schedule(context, build_write(&key, version, Some(&row)))
                .await
            {
                Err(CommandError::Refused(Refusal::PreconditionFailed { .. }))
                    if attempts < ATTEMPTS_MAX => {}
                done => {
                    done?;
                    return Ok(self
                        .to_schedule(shard, context, &name, row)
                        .map_err(QueryError::from)?);
                }
            }
        }
    }

    /// Pauses a schedule, or resumes it from its next occurrence. Returns false if it does not
    /// exist.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn pause_schedule(
        &self,
        context: &Context,
        name: &str,
        paused: bool,
    ) -> Result<bool, CommandError> {
        check_name("name", name)?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (row, version) = match self.read_schedule(context, name, None).await? {
                (Some(row), version) if row.paused != paused => (row, version),
                (known, _) => return Ok(known.is_some()),
            };
            let next = Timetable::parse(&row.cron, &row.time_zone)?
                .after(self.shard(context)?.time.now_ms());
            let row = Row {
                paused,
                next_ms: next.filter(|_| !paused).unwrap_or(0),
                ..row
            };
            match self
                .write_schedule(
                    context,
                    build_write(&format!("{SCHEDULE_PREFIX}{name}"), version, Some(&row)),
                )
                .await
            {
                Err(CommandError::Refused(Refusal::PreconditionFailed { .. }))
                    if attempts < ATTEMPTS_MAX => {}
                done => return done.map(|()| true),
            }
        }
    }

    /// Deletes a schedule. Succeeds if it does not exist.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_schedule(&self, context: &Context, name: &str) -> Result<(), CommandError> {
        check_name("name", name)?;
        let key = format!("{SCHEDULE_PREFIX}{name}");
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (known, version) = self.read_schedule(context, name, None).await?;
            if known.is_none() {
                return Ok(());
            }
            match self
                .write_schedule(context, build_write(&key, version, None))
                .await
            {
                Err(CommandError::Refused(Refusal::PreconditionFailed { .. }))
                    if attempts < ATTEMPTS_MAX => {}
                done => return done,
            }
        }
    }

    /// Lists schedules sorted by name, and returns whether there are more. A schedule is listed
    /// only if the caller has a permission on its queue.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn schedules(
        &self,
        context: &Context,
        after: &str,
    ) -> Result<(Vec<Schedule>, bool), QueryError> {
        Refusal::unless_at_most("after", after.len(), NAME_BYTES_MAX, "bytes")?;
        let after = format!("{SCHEDULE_PREFIX}{after}");
        let is_visible = |entry: &KvEntry| {
            Row::decode(entry.value.clone())
                .is_ok_and(|row| context.permit(Need::Any(&row.queue)).is_ok())
        };
        let ((found, more), _) = self
            .visible_keys(
                context,
                [Need::Something],
                SCHEDULE_PREFIX,
                &after,
                PAGE_MAX,
                is_visible,
            )
            .await?;
        let shard = self.shard(context)?;
        let shown = found.into_iter().map(|KvEntry { key, value, .. }| {
            let row = Row::decode(value).unwrap_or_default(); // it was decoded above
            let may_read = access::may_read(context, &row);
            let shown = self.to_schedule(shard, context, &key[SCHEDULE_PREFIX.len()..], row)?;
            Ok(if may_read {
                shown
            } else {
                Schedule {
                    message: Bytes::new(),
                    ..shown
                }
            })
        });
        Ok((shown.collect::<Result<_, ReadError>>()?, more))
    }

    /// A stored schedule with the reason why it cannot publish, if there is one.
    fn to_schedule(
        &self,
        shard: &Shard,
        context: &Context,
        name: &str,
        row: Row,
    ) -> Result<Schedule, ReadError> {
        let problem =
            access::publishing_principal(&shard.state().read(), context.namespace(), &row)?.err();
        let failure = context.served().ok().and_then(|served| {
            served
                .schedules
                .failures
                .lock()
                .get(&(context.namespace().into(), name.into()))
                .cloned()
        });
        let failure = failure
            .filter(|(due_ms, _)| *due_ms == row.next_ms)
            .map(|(_, why)| why);
        let paused = row.paused.then(|| "it is paused".to_owned());
        let name = name.to_owned();
        let problem = problem.or(failure).or(paused).unwrap_or_default();
        let Row {
            cron,
            time_zone,
            queue,
            message,
            skip_missed,
            next_ms,
            last_ms,
            paused,
            ..
        } = row;
        Ok(Schedule {
            name,
            cron,
            time_zone,
            queue,
            message,
            skip_missed,
            next_ms,
            last_ms,
            problem,
            paused,
        })
    }

    /// Reads a schedule and its version. The caller must be allowed to publish to its current
    /// queue, and to `queue` if given.
    async fn read_schedule(
        &self,
        context: &Context,
        name: &str,
        queue: Option<&str>,
    ) -> Result<(Option<Row>, u64), CommandError> {
        let keys = [format!("{SCHEDULE_PREFIX}{name}")];
        let lookup = |state: &StateReader<'_>| read::kv(state, context.namespace(), &keys);
        let needed = queue.map_or(Need::Something, |queue| {
            Need::To(Permission::Publish, Subject::Queue(queue))
        });
        let (mut found, _) = self.query(context, [needed], lookup).await?;
        let Some(KvEntry {
            key,
            version,
            value,
            ..
        }) = found.pop()
        else {
            return Ok((None, 0));
        };
        let row = Row::decode(value).map_err(|e| CommandError::Internal(format!("{key}: {e}")))?;
        access::permit(context, Permission::Publish, name, &row)?;
        Ok((Some(row), version))
    }

    /// Commits a change to a schedule, and wakes the publishing task. Fails if the schedule has
    /// changed since it was read.
    async fn write_schedule(
        &self,
        context: &Context,
        change: Transaction,
    ) -> Result<(), CommandError> {
        self.commit(
            &context.preauthorized(has_owners(self.shard(context)?)),
            change,
        )
        .await?;
        context.served()?.schedules.changed.notify_one();
        Ok(())
    }
}

/// Whether the shard's format version supports owners and audit records for schedules.
fn has_owners(shard: &Shard) -> bool {
    shard.replica.written_version() >= OWNERS
}
