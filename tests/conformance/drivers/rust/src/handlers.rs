//! The worker handlers that the conformance suite can choose from.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{Error, Handled, Job, Message, Transaction};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::wire::{self, Lease, list, parse_millis, text};

/// The handlers that are waiting for the suite's `finish` command, by lease.
pub(crate) type Jobs = Arc<Mutex<BTreeMap<Lease, oneshot::Sender<Value>>>>;

/// A guard that reports a handler's cancellation to the test suite. A worker cancels a handler by
/// dropping its future, and this guard with it.
struct Waiting(Jobs, Lease);

impl Drop for Waiting {
    fn drop(&mut self) {
        if self.0.lock().remove(&self.1).is_some() {
            println!("{}", json!({ "cancelled": self.1.1 }));
        }
    }
}

/// Runs [`handle_as_commanded`] in a separate task, which outlives a dropped handler.
pub(crate) async fn handle_ignoring_cancellation(
    jobs: Jobs,
    job: Job<Value>,
) -> Result<Handled, String> {
    let watched = job.clone();
    let task = tokio::spawn(async move {
        let mut work = pin!(handle_as_commanded(jobs, job));
        tokio::select! {
            biased;
            handled = &mut work => return handled,
            () = watched.revoked() => println!("{}", json!({ "cancelled": watched.token })),
        }
        work.await
    });
    task.await.map_err(|error| error.to_string())?
}

/// Reports the job to the test suite, then handles it as the suite's `finish` command says.
pub(crate) async fn handle_as_commanded(jobs: Jobs, job: Job<Value>) -> Result<Handled, String> {
    let (finish, finished) = oneshot::channel();
    jobs.lock().insert((job.partition(), job.token), finish);
    let _waiting = Waiting(jobs, (job.partition(), job.token));
    println!("{}", json!({ "job": wire::delivery_to_json(&job) }));
    let command = finished.await.map_err(|error| error.to_string())?;
    sleep(parse_millis(&command["work_ms"]).unwrap_or_default()).await;
    let add = |tx, step| wire::add_operation(&job.client(), tx, step);
    let start = || {
        if command["local"] == true {
            job.local().transaction()
        } else {
            job.transaction()
        }
    };
    let steps = || list(&command["steps"]).iter().fold(start(), add);
    if let Some(progress) = command.get("progress") {
        job.progress(progress)
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(match text(&command["outcome"]) {
        "ack" => ().into(),
        "fail" => return Err(text(&command["reason"]).into()),
        "give_up" => job.fail(text(&command["reason"])).into(),
        "crash" => panic!("{}", text(&command["reason"])),
        "reply" => job.reply(&command["value"]).into(),
        "result" => job.result(&command["value"]).into(),
        "commit" => steps().into(),
        "commit_inside" => steps().commit().await.map(drop).into(),
        "try_commit" => {
            let answer = wire::result_to_json(wire::commit(steps()).await);
            println!("{}", json!({ "tried": answer }));
            ().into()
        }
        "forget" => {
            drop(steps());
            ().into()
        }
        "abandon" => {
            steps().abandon();
            ().into()
        }
        _ => wire::parse_outcome(&command).into(),
    })
}

/// Appends the language to the order's record, and passes the order on.
pub(crate) async fn saga_step(next: String, job: Job<Value>) -> Result<Transaction, Error> {
    println!("{}", json!({ "job": wire::delivery_to_json(&job) }));
    let client = job.local();
    let key = text(&job.value["order"]);
    let seen = client.kv().get(key).await?;
    sleep(Duration::from_millis(50)).await;
    let mut record = seen
        .as_ref()
        .map(|entry| entry.value.to_vec())
        .unwrap_or_default();
    record.extend(b"rust;");
    let tx = client
        .transaction()
        .require_unchanged(key, seen.as_ref())
        .put(key, record);
    Ok(tx.publish(
        &client.queue::<Value>(next),
        Message::new(job.value.clone()).key(job.meta.key.clone()),
    ))
}
