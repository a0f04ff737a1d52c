//! The leader's task that publishes the messages of due schedules.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, KvEntry, ReadError};
use quorate_machine::reply::Refusal;
use quorate_simpoint::{Bug, buggify, planted};

use super::row::{Row, write};
use super::timetable::Timetable;
use crate::service::Service;
use crate::service::error::CommandError;
use crate::service::kv::SCHEDULES;
use crate::shards::Shard;

/// Header with the name of the schedule that published a message.
const BY: &str = "quorate-schedule";
/// Header with the time for which it did, in milliseconds since 1970. A second message for it is a fault.
const DUE: &str = "quorate-schedule-due-ms";
/// A time that passed so long ago was missed.
const MISSED_AFTER_MS: u64 = 60_000;
/// What could not be published is tried again after this. Replicated time may run faster than a sleep, so
/// none is longer.
const PAUSE: Duration = Duration::from_secs(1);

/// Namespaces and names of schedules, with times.
type Told = BTreeSet<(String, String, u64)>;

/// A schedule that is due.
struct Due {
    namespace: String,
    name: String,
    version: u64,
    row: Row,
}

impl Service {
    /// Publishes what is due for as long as the service runs and its node leads.
    pub fn keep_schedules(&self, shard: Shard) {
        let service = self.clone();
        self.0.streams.spawn(async move {
            let stopping = service.0.stopping.clone();
            stopping.run_until_cancelled(keep(service, shard)).await;
        });
    }
}

async fn keep(service: Service, shard: Shard) {
    let mut leadership = shard.leadership.clone();
    // Those whose trouble was told, with the time that they could not keep.
    let mut told = BTreeSet::new();
    let meters = &service.0.meters;
    while leadership.wait_for(|now| now.mine).await.is_ok() {
        let round = all(&service, &shard, &mut told).await;
        meters.set_schedules_late(round.as_ref().map_or(0, |round| round.failed));
        let next_ms = match round {
            Ok(Round { due: 0, next_ms, .. }) => {
                told.clear();
                next_ms
            }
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
            _ = leadership.changed() => meters.set_schedules_late(0),
            () = service.0.schedules.notified() => {}
            () = passed(&shard, next_ms) => {}
        }
    }
}

/// Returns at this time by the shard's clock; never, if there is none.
async fn passed(shard: &Shard, at_ms: Option<u64>) {
    let Some(at_ms) = at_ms else { return std::future::pending().await };
    loop {
        match at_ms.saturating_sub(shard.time.now_ms()) {
            0 => return,
            left_ms => tokio::time::sleep(Duration::from_millis(left_ms).min(PAUSE)).await,
        }
    }
}

/// What came of looking at all schedules once.
#[derive(Default)]
struct Round {
    /// How many were due.
    due: usize,
    /// How many of those are to be tried again.
    failed: usize,
    /// When the first of the others is due.
    next_ms: Option<u64>,
}

/// Publishes what is due. There is never more than a page of schedules in memory.
async fn all(service: &Service, shard: &Shard, told: &mut Told) -> Result<Round, ReadError> {
    let (mut round, mut after) = (Round::default(), String::new());
    loop {
        let (namespaces, more) = read::namespaces(&shard.state().read(), &after, PAGE_MAX)?;
        for namespace in &namespaces {
            all_of(&namespace.name, service, shard, told, &mut round).await?;
        }
        match namespaces.last() {
            Some(last) if more => after.clone_from(&last.name),
            _ => return Ok(round),
        }
    }
}

async fn all_of(
    namespace: &str,
    service: &Service,
    shard: &Shard,
    told: &mut Told,
    round: &mut Round,
) -> Result<(), ReadError> {
    let mut after = String::new();
    loop {
        let (page, more) = read::kv_keys(&shard.state().read(), namespace, SCHEDULES, &after, PAGE_MAX)?;
        let last = page.last().map(|entry| entry.key.clone());
        for KvEntry { key, version, value, .. } in page {
            let Ok(row) = Row::decode(value) else {
                tracing::error!(namespace, key, "failed to decode a schedule");
                continue;
            };
            match row.next_ms {
                0 => {}
                at if at <= shard.time.now_ms() => {
                    let name = key.strip_prefix(SCHEDULES).unwrap_or_default().to_owned();
                    let due = Due { namespace: namespace.to_owned(), name, version, row };
                    round.due += 1;
                    round.failed += usize::from(!publish(service, shard, due, told).await);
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

/// Publishes the message of a schedule and writes its next time. False if it is to be tried again.
async fn publish(service: &Service, shard: &Shard, due: Due, told: &mut Told) -> bool {
    let Due { namespace, name, version, row } = due;
    let now_ms = shard.time.now_ms();
    let due_ms = row.next_ms;
    // It was read when the schedule was put. A version with other rules may not know its time zone.
    let next = Timetable::parse(&row.cron, &row.time_zone).map(|timetable| timetable.after(now_ms));
    let is_left_out = row.skip_missed && now_ms - due_ms > MISSED_AFTER_MS;
    let last_ms = if is_left_out { row.last_ms } else { due_ms };
    let next_ms = next.ok().flatten().unwrap_or_default();
    let key = format!("{SCHEDULES}{name}");
    let mut change = write(&key, version, Some(&Row { next_ms, last_ms, ..row.clone() }));
    if planted(Bug::ScheduleUnguarded) {
        change.require.clear();
    }
    if !is_left_out {
        let message = with_headers(&row.message, &name, due_ms);
        change.bytes += message.len();
        change.publish = vec![(row.queue, vec![message])];
    }
    if buggify("node/publish/late") {
        tokio::time::sleep(2 * PAUSE).await; // the schedule may be another, and another node may lead
    }
    let done = match service.admit_node(namespace.clone()) {
        Ok(context) => service.commit(&context, change).await.map(drop),
        Err(e) => Err(e.into()),
    };
    match done {
        Ok(()) => {
            if !is_left_out {
                service.0.meters.scheduled();
            }
            !buggify("node/publish/look_again")
        }
        // Somebody changed the schedule, or it was published and the answer was lost.
        Err(CommandError::Refused(Refusal::PreconditionFailed { .. }) | CommandError::Unknown) => false,
        Err(e) => {
            if told.insert((namespace.clone(), name.clone(), due_ms)) {
                tracing::warn!(namespace, schedule = name, "scheduled publish failed, will retry: {e:?}");
            }
            // The times before are over.
            told.retain(|(of, other, at)| (of, other) != (&namespace, &name) || *at == due_ms);
            false
        }
    }
}

/// The message says where it comes from.
fn with_headers(message: &Bytes, name: &str, due_ms: u64) -> Bytes {
    let mut message = Message::decode(message.clone()).unwrap_or_default(); // it was looked at before
    let header = |name: &str, value: String| Header { name: name.into(), value: value.into() };
    message.headers.extend([header(BY, name.into()), header(DUE, due_ms.to_string())]);
    message.encode_to_vec().into()
}
