//! Tests job-queue features while leaders crash and workers are killed:
//!
//! - no tenant gets more deliveries than its rate limit and burst allow;
//! - a message that waits for a group of jobs to finish (a fan-in) is published once;
//! - each job's reported status agrees with what workers committed and clients saw.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures::future::join4;
use quorate_client::{
    Client, Error, Finish, Handled, Job, Message, MessageState, MessageStatus, NewQueue,
    Outcome as Settle, QueueSettings, SubscriptionOptions, SubscriptionSettings,
};
use tokio::time::sleep;

use super::harness::{OPERATOR, Outcome, Stage, ms};
use crate::disk::Loss;

const CHILDREN: u32 = 1000;
/// Job `n` has the id `n`, the position `n + 1` and the tenant `n % TENANTS`.
const JOBS: u32 = 90;
const TENANTS: u32 = 3;
const INTERVAL_MS: u64 = 250;
const BURST: u32 = 4;
const ROUNDS_MAX: u32 = 200;

/// What the clients have observed. It outlives the client processes.
#[derive(Default)]
struct History {
    attempts: RefCell<BTreeMap<u32, u32>>,
    cancels_sent: RefCell<BTreeSet<u32>>,
    cancels_confirmed: RefCell<BTreeSet<u32>>,
    /// The first status in which each job was finished or parked.
    outcomes: RefCell<BTreeMap<u32, MessageStatus>>,
    contradiction: RefCell<Option<String>>,
    are_children_done: Cell<bool>,
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.operator_call("create the queues and publish", prepare)?;
    let history = Rc::<History>::default();
    let own = Rc::clone(&history);
    stage.assign(OPERATOR, move |client| Rc::clone(&own).work(client));
    let is_done =
        || history.are_children_done.get() && history.outcomes.borrow().len() == JOBS as usize;
    for round in 0.. {
        let pause = ms(stage.rng.between(300, 2500));
        stage.wait(pause)?;
        history.contradiction.take().map_or(Ok(()), Err)?;
        match round {
            _ if is_done() => break,
            ROUNDS_MAX => return Err("the work did not finish".into()),
            ..12 if round % 2 == 0 => {
                let leader = stage.leader()?;
                stage.world.crash(leader, Loss::Unsynced);
            }
            ..12 => stage.world.start_client(OPERATOR), // kills the workers, and starts new ones
            _ => {}
        }
    }
    stage.world.kill_client(OPERATOR);
    let fired = stage.operator_call("count the continuations", async |client| {
        client.queues().stat("albums", "").await
    })?;
    if fired.last_position != 1 {
        return Err(format!(
            "the fan-in published {} messages",
            fired.last_position
        ));
    }
    check_outcomes(stage, &history)?;
    (0..TENANTS).try_for_each(|tenant| check_rate(stage, tenant))
}

async fn prepare(client: Client) -> Result<(), Error> {
    let lease = Some(ms(2000));
    let backoff = Some((ms(100), ms(100)));
    let default_subscription = SubscriptionSettings {
        lease,
        backoff,
        max_deaths: Some(1000),
        ..Default::default()
    };
    let traced = QueueSettings {
        trace_bytes: Some(1 << 20),
        ..QueueSettings::default()
    };
    client
        .queues()
        .create("albums", NewQueue::default())
        .await?;
    client
        .queues()
        .create("photos", default_subscription.clone())
        .await?;
    client
        .queues()
        .create(
            "jobs",
            NewQueue {
                settings: traced,
                default_subscription,
            },
        )
        .await?;
    let options = SubscriptionOptions::default().keep_status(Duration::from_secs(3600));
    let options = options
        .rate(1, ms(INTERVAL_MS))
        .burst(BURST)
        .limit_per("tenant");
    client
        .subscriptions("jobs")
        .set_options("default", &options)
        .await?;
    // Give the messages ids, so that retrying this publish creates no duplicates.
    let message = |n: u32| {
        Message::new(n)
            .id(n.to_string())
            .header("tenant", (n % TENANTS).to_string())
    };
    for (queue, count) in [("jobs", JOBS), ("photos", CHILDREN)] {
        let queue = client.queue::<u32>(queue);
        (0..count)
            .fold(client.transaction(), |all, n| {
                all.publish(&queue, message(n))
            })
            .commit()
            .await?;
    }
    Ok(())
}

/// Handles a job by storing its lease token both as the job's result and in a KV key, so that the
/// two can be compared.
async fn handle(job: Job<u32>) -> Handled {
    match job.value % 5 {
        0 => return Settle::park("no address").into(),
        1 if job.attempt == 1 => return Settle::retry().because("timeout").into(),
        _ => sleep(ms(200)).await,
    }
    job.result(&job.token)
        .put_json(&format!("done/{}", job.value), &job.token)
        .into()
}

impl History {
    async fn work(self: Rc<Self>, client: Client) {
        let worker = |queue| {
            client
                .queue::<u32>(queue)
                .worker()
                .concurrency(4)
                .session_timeout(ms(1000))
        };
        let albums = client.queue::<u32>("albums");
        let child = |job: Job<u32>| {
            std::future::ready(
                job.transaction()
                    .fan_in("a", (job.value, CHILDREN), &albums, 0),
            )
        };
        let job = |job: Job<u32>| {
            self.attempts
                .borrow_mut()
                .entry(job.value)
                .and_modify(|most| *most = job.attempt.max(*most))
                .or_insert(job.attempt);
            handle(job)
        };
        join4(
            repeat(async || worker("photos").run(child).await),
            repeat(async || worker("jobs").run(job).await),
            repeat(async || self.poll_statuses(&client).await),
            repeat(async || self.cancel(&client).await),
        )
        .await;
    }

    /// Cancels some jobs after their handlers have started, so that the cancellations race with the
    /// handlers' commits.
    async fn cancel(&self, client: &Client) -> Result<(), Error> {
        let begun = Vec::from_iter(
            self.attempts
                .borrow()
                .keys()
                .copied()
                .filter(|n| n % 5 == 2),
        );
        for n in begun {
            if self.cancels_sent.borrow_mut().insert(n)
                && client.queue::<u32>("jobs").cancel(&n.to_string()).await?
            {
                self.cancels_confirmed.borrow_mut().insert(n);
            }
        }
        Ok(())
    }

    async fn poll_statuses(&self, client: &Client) -> Result<(), Error> {
        for n in 0..JOBS {
            let attempt = self.attempts.borrow().get(&n).copied();
            let was_cancelled = self.cancels_confirmed.borrow().contains(&n);
            let status = client.queue::<u32>("jobs").status(&n.to_string()).await?;
            let earlier = self.outcomes.borrow().get(&n).cloned();
            let is_right = status.as_ref().is_some_and(|status| {
                status.attempt >= attempt.unwrap_or(1)
                    && (!was_cancelled || status.outcome == Some(Finish::Cancelled))
                    && earlier.as_ref().is_none_or(|earlier| earlier == status)
            });
            if !is_right {
                let seen = format!(
                    "attempt {attempt:?}, cancelled: {was_cancelled}, earlier: {earlier:?}"
                );
                self.contradiction.replace(Some(format!(
                    "job {n} has the status {status:?}, after {seen}"
                )));
            }
            let ended = status
                .filter(|status| matches!(status.state, MessageState::Done | MessageState::Parked));
            self.outcomes
                .borrow_mut()
                .extend(ended.map(|status| (n, status)));
            sleep(ms(20)).await;
        }
        self.are_children_done
            .set(client.queues().stat("photos", "").await?.length == 0);
        Ok(())
    }
}

/// Repeats `step` forever. Errors are expected while leaders change.
async fn repeat(step: impl AsyncFn() -> Result<(), Error>) {
    loop {
        drop(Box::pin(step()).await);
        sleep(ms(150)).await;
    }
}

fn check_outcomes(stage: &mut Stage, history: &History) -> Outcome {
    let (keys, _) = stage.operator_call("read the keys", async |client| {
        client.kv().list("done/", "").await
    })?;
    for (n, status) in history.outcomes.take() {
        let committed = keys
            .iter()
            .find(|entry| entry.key == format!("done/{n}"))
            .map(|entry| &entry.value);
        let is_right = match (status.outcome, committed) {
            (Some(Finish::Acknowledged), Some(token)) => status.result == token,
            (Some(Finish::Cancelled), None) => history.cancels_sent.borrow().contains(&n),
            (None, None) => n % 5 == 0,
            _ => false,
        };
        if !is_right {
            return Err(format!(
                "job {n} has the status {status:?}, but its handler committed {committed:?}"
            ));
        }
    }
    Ok(())
}

/// Checks a tenant's rate limit against the lease times in the message trace. Arrival times at a
/// worker would mislead, because deliveries can bunch up after a failover.
fn check_rate(stage: &mut Stage, tenant: u32) -> Outcome {
    let mut times = stage.operator_call("read the traces", move |client| async move {
        let mut times = Vec::new();
        for n in (tenant..JOBS).step_by(TENANTS as usize) {
            let events = client.queues().trace("jobs", u64::from(n) + 1).await?;
            times.extend(
                events
                    .iter()
                    .filter(|event| event.event == "leased")
                    .map(|event| event.time_ms),
            );
        }
        Ok(times)
    })?;
    times.sort_unstable();
    if times.len() < (JOBS / TENANTS) as usize {
        return Err(format!(
            "the trace has only {} leases of tenant {tenant}",
            times.len()
        ));
    }
    for (first, from_ms) in times.iter().enumerate() {
        let is_over = |(count, to_ms): &(u64, &u64)| {
            *count > u64::from(BURST) + (*to_ms - from_ms) / INTERVAL_MS
        };
        if let Some((count, to_ms)) = (1..).zip(&times[first..]).find(is_over) {
            return Err(format!(
                "tenant {tenant} got {count} deliveries in {} ms",
                to_ms - from_ms
            ));
        }
    }
    Ok(())
}
