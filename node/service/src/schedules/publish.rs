//! The leader's task that publishes the messages of due schedules.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::SCHEDULE_PREFIX;
use quorate_machine::limits::{PAGE_MAX, SCHEDULE_HEADERS};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, KvEntry, ReadError};
use quorate_machine::reply::Refusal;
use quorate_simpoint::{Bug, buggify, planted};

use super::access;
use super::row::{Row, build_write};
use super::timetable::Timetable;
use crate::access::Principal;
use crate::error::CommandError;
use crate::error::describe::Describe as _;
use crate::served::{Failures, Served};
use crate::shards::{Shard, ShardId};
use crate::{Context, Service};

/// An occurrence older than this counts as missed.
const MISSED_AFTER_MS: u64 = 60_000;
/// The delay before a failed publish is retried. It is also the longest sleep between checks of a
/// due time, because replicated time may advance faster than the local timer.
const PAUSE: Duration = Duration::from_secs(1);

/// The maximum number of failures whose causes are logged and kept for listings.
const FAILURES_MAX: usize = 10_000;

/// A schedule that is due.
struct Due {
    namespace: String,
    name: String,
    version: u64,
    row: Row,
}

/// Publishes the messages of due schedules whenever this node leads the shard.
pub(crate) async fn publish_while_leader(service: Service, served: Arc<Served>) {
    let shard = &served.shard;
    let mut leadership = served.shard.leadership.clone();
    let set_late = |count| served.schedules.late.store(count, Ordering::Relaxed);
    let mut moves = shard.hub.moves();
    while leadership.wait_for(|now| now.mine).await.is_ok() {
        let mut round = publish_all_due(&service, &served).await;
        if let Ok(round) = &mut round {
            *served.schedules.failures.lock() = std::mem::take(&mut round.failures);
        }
        set_late(round.as_ref().map_or(0, |round| round.failed));
        let next_ms = match round {
            Ok(Round {
                due: 0, next_ms, ..
            }) => next_ms,
            Ok(Round { failed: 0, .. }) => continue,
            Ok(_) => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            Err(e) => {
                tracing::warn!("failed to read schedules: {e:?}");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        tokio::select! {
            biased;
            _ = leadership.changed() => set_late(0),
            () = served.schedules.changed.notified() => {}
            _ = moves.changed() => {}
            () = sleep_until_ms(shard, next_ms) => {}
        }
    }
}

impl Service {
    /// Publishes the messages of due schedules in a shard that this node leads. Returns the next
    /// due time among the schedules that did not fail. A test cluster that skips time uses this to
    /// stop at each occurrence.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn run_schedules(&self, shard: ShardId) -> Result<Option<u64>, ReadError> {
        let Some(served) = self.served(shard) else {
            return Ok(None);
        };
        match publish_all_due(self, &served).await? {
            Round {
                due: 0, next_ms, ..
            } => Ok(next_ms),
            _ => Ok(publish_all_due(self, &served).await?.next_ms),
        }
    }
}

/// Sleeps until `at_ms` by the shard's clock; forever if it is `None`.
async fn sleep_until_ms(shard: &Shard, at_ms: Option<u64>) {
    let Some(at_ms) = at_ms else {
        return std::future::pending().await;
    };
    loop {
        match at_ms.saturating_sub(shard.time.now_ms()) {
            0 => return,
            left_ms => tokio::time::sleep(Duration::from_millis(left_ms).min(PAUSE)).await,
        }
    }
}

/// The result of one pass over all schedules.
#[derive(Default)]
struct Round {
    /// How many schedules were due.
    due: usize,
    /// How many of the due schedules must be retried.
    failed: usize,
    failures: Failures,
    /// The earliest due time of the schedules that were not due yet.
    next_ms: Option<u64>,
}

/// Publishes the messages of all due schedules. It holds at most one page of schedules in memory.
async fn publish_all_due(service: &Service, served: &Arc<Served>) -> Result<Round, ReadError> {
    let shard = &served.shard;
    let mut round = Round::default();
    if shard.is_importing() {
        return Ok(round);
    }
    let mut after = String::new();
    loop {
        let (namespaces, more) = read::namespaces(&shard.state().read(), &after, PAGE_MAX)?;
        for namespace in &namespaces {
            publish_due_in(&namespace.name, service, served, &mut round).await?;
        }
        match namespaces.last() {
            Some(last) if more => after.clone_from(&last.name),
            _ => return Ok(round),
        }
    }
}

async fn publish_due_in(
    namespace: &str,
    service: &Service,
    served: &Arc<Served>,
    round: &mut Round,
) -> Result<(), ReadError> {
    let shard = &served.shard;
    let mut after = String::new();
    loop {
        let (page, more) = read::kv_keys(
            &shard.state().read(),
            namespace,
            SCHEDULE_PREFIX,
            &after,
            PAGE_MAX,
        )?;
        let last = page.last().map(|entry| entry.key.clone());
        for KvEntry {
            key,
            version,
            value,
            ..
        } in page
        {
            let Ok(row) = Row::decode(value) else {
                tracing::error!(namespace, key, "failed to decode a schedule");
                continue;
            };
            match row.next_ms {
                0 => {}
                at if at <= shard.time.now_ms() => {
                    let name = key
                        .strip_prefix(SCHEDULE_PREFIX)
                        .unwrap_or_default()
                        .to_owned();
                    let due = Due {
                        namespace: namespace.to_owned(),
                        name,
                        version,
                        row,
                    };
                    round.due += 1;
                    round.failed += usize::from(
                        !publish_occurrence(service, served, due, &mut round.failures).await,
                    );
                }
                at => round.next_ms = Some(round.next_ms.map_or(at, |next| next.min(at))),
            }
        }
        match last {
            Some(last) if more => after = last,
            _ => return Ok(()),
        }
    }
}

/// Publishes the message of a schedule and writes its next due time. Returns false if the schedule
/// must be retried.
async fn publish_occurrence(
    service: &Service,
    served: &Arc<Served>,
    due: Due,
    failures: &mut Failures,
) -> bool {
    let shard = &served.shard;
    let Due {
        namespace,
        name,
        version,
        row,
    } = due;
    let now_ms = shard.time.now_ms();
    // The timetable was valid when the schedule was stored, but another release may not know its
    // time zone.
    let timetable = Timetable::parse(&row.cron, &row.time_zone).ok();
    let due_ms = due_occurrence(timetable.as_ref(), &row, now_ms);
    let next_ms = timetable
        .and_then(|timetable| timetable.after(now_ms))
        .unwrap_or_default();
    let last_ms = due_ms.unwrap_or(row.last_ms);
    let key = format!("{SCHEDULE_PREFIX}{name}");
    let mut change = build_write(
        &key,
        version,
        Some(&Row {
            next_ms,
            last_ms,
            ..row.clone()
        }),
    );
    if planted(Bug::ScheduleUnguarded) {
        change.require.clear();
    }
    let mut publisher = Ok(Principal::Node);
    if let Some(due_ms) = due_ms {
        let message = with_headers(&row.message, &name, due_ms);
        change.bytes += message.len();
        change.publish = vec![(row.queue.clone(), vec![message])];
        let found = access::publishing_principal(&shard.state().read(), &namespace, &row);
        publisher = found.unwrap_or_else(|error| Err(error.to_string()));
    }
    if buggify("node/publish/late") {
        tokio::time::sleep(2 * PAUSE).await; // meanwhile the schedule or the leader may change
    }
    let why = match publisher {
        Err(why) => why,
        Ok(_) if service.is_stopping() => return false,
        Ok(publisher) => {
            let context = Context::new(publisher, namespace.clone(), Some(served.clone()))
                .preauthorized(false);
            match service.commit(&context, change).await {
                Ok(_) => {
                    due_ms.inspect(|_| service.0.meters.scheduled());
                    return !buggify("node/publish/look_again");
                }
                // The schedule changed, or the publish succeeded and its response was lost.
                Err(
                    CommandError::Refused(Refusal::PreconditionFailed { .. })
                    | CommandError::Unknown,
                ) => {
                    return false;
                }
                Err(error) => error.describe().message,
            }
        }
    };
    let key = (namespace, name);
    if failures.len() < FAILURES_MAX {
        if served
            .schedules
            .failures
            .lock()
            .get(&key)
            .is_none_or(|(due_ms, _)| *due_ms != row.next_ms)
        {
            tracing::warn!(
                namespace = key.0,
                schedule = key.1,
                "scheduled publish failed, will retry: {why}"
            );
        }
        failures.insert(key, (row.next_ms, why));
    }
    false
}

/// The time of the occurrence to publish. A schedule that skips missed occurrences publishes its
/// latest occurrence only if that is recent, and otherwise returns `None`.
fn due_occurrence(timetable: Option<&Timetable>, row: &Row, now_ms: u64) -> Option<u64> {
    if !row.skip_missed || now_ms - row.next_ms <= MISSED_AFTER_MS {
        return Some(row.next_ms);
    }
    let first = timetable?.after(now_ms - MISSED_AFTER_MS);
    std::iter::successors(first, |at| timetable?.after(*at))
        .take_while(|at| *at <= now_ms)
        .last()
}

/// Adds headers with the schedule's name and due time.
fn with_headers(message: &Bytes, name: &str, due_ms: u64) -> Bytes {
    // The message was validated when the schedule was stored.
    let mut message = Message::decode(message.clone()).unwrap_or_default();
    let header = |name: &str, value: String| Header {
        name: name.into(),
        value: value.into(),
    };
    let [by, due] = SCHEDULE_HEADERS;
    message
        .headers
        .extend([header(by, name.into()), header(due, due_ms.to_string())]);
    message.encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_set_to_skip_missed_runs_still_fires_up_to_a_minute_late() {
        const HOUR_MS: u64 = 3_600_000;
        let hourly = Timetable::parse("0 * * * *", "").expect("a timetable");
        let row = Row {
            skip_missed: true,
            next_ms: 8 * HOUR_MS,
            ..Row::default()
        };
        let at = |row: &Row, now_ms| due_occurrence(Some(&hourly), row, now_ms);
        assert_eq!(at(&row, 8 * HOUR_MS + 60_000), Some(8 * HOUR_MS));
        assert_eq!(at(&row, 10 * HOUR_MS + 5_000), Some(10 * HOUR_MS));
        assert_eq!(at(&row, 10 * HOUR_MS + 61_000), None);
        assert_eq!(
            at(
                &Row {
                    skip_missed: false,
                    ..row
                },
                10 * HOUR_MS + 61_000
            ),
            Some(8 * HOUR_MS)
        );
    }
}
