//! Tests durable workflows by running them on the client library's real workers.
//!
//! `script` draws what a run does and executes it, `submit` starts, signals and cancels runs, and
//! `ledger` checks what became of them.

mod ledger;
mod script;
mod submit;

use std::time::Duration;

use quorate_client::{
    Client, Error, Forward, Job, QueueSpec, Run, RunState, SubscriptionSettings, Transaction,
};
use quorate_machine::limits::DEATHS_MAX;
use tokio::time::sleep;

pub(crate) use ledger::Ledger;
pub(super) use submit::submit;

use super::context::{Cx, STOP_CHECK_INTERVAL};
use super::flows::Book;
use crate::plan::Layout;
use script::{Note, Script};

const WORKFLOW: &str = "flow-runs";
/// The queue that receives everything that workflow runs publish: requests for remote steps,
/// messages from local steps, and unread signals.
const MAIL: &str = "flow-run-mail";

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
const SLOW_STEP: Duration = Duration::from_millis(600);
/// How many workflow runs are polled in one round.
const WATCHED_MAX: usize = 8;

pub(crate) async fn create_queues(client: &Client, layout: &Layout) -> Result<(), Error> {
    let subscription = SubscriptionSettings {
        lease: Some(Duration::from_secs(2)),
        backoff: Some((Duration::from_millis(50), Duration::from_millis(200))),
        max_deaths: Some(DEATHS_MAX),
        ..SubscriptionSettings::default()
    };
    let spec = QueueSpec::new()
        .partitions(layout.partitions)
        .shards(layout.shards);
    let mail = spec.clone().default_subscription(subscription.clone());
    client.queues().create_from(MAIL, &mail).await?;
    let workflow = spec.default_subscription(SubscriptionSettings {
        max_attempts: Some(1000),
        forward: Forward {
            dropped: Some(MAIL.into()),
            ..Forward::default()
        },
        ..subscription
    });
    client
        .workflow_ref::<(), ()>(WORKFLOW)
        .create(&workflow)
        .await
        .map(drop)
}

/// Runs the workflow's workers and watches its runs. Never returns.
pub(super) async fn serve(cx: &Cx) {
    let book = &cx.shared.book;
    futures::join!(
        Box::pin(run_worker(
            &cx.client,
            book,
            cx.who.client.is_multiple_of(2)
        )),
        Box::pin(consume_mail_queue(&cx.client, book)),
        Box::pin(poll_run_states(&cx.client, book))
    );
}

async fn run_worker(client: &Client, book: &Book, replays_always: bool) {
    let context = script::Context {
        client: client.clone(),
        book: book.clone(),
    };
    let workflow = client.workflow(WORKFLOW, move |run: Run, script: Script| {
        context.execute(run, script)
    });
    loop {
        let worker = workflow
            .worker()
            .concurrency(4)
            .session_timeout(SESSION_TIMEOUT);
        let worker = if replays_always {
            worker.replay_always()
        } else {
            worker
        };
        let ended = worker.run().await;
        tracing::debug!(target: "history", "the worker of {WORKFLOW} ends: {ended:?}");
        sleep(STOP_CHECK_INTERVAL).await;
    }
}

async fn consume_mail_queue(client: &Client, book: &Book) {
    let queue = client.queue::<Note>(MAIL);
    loop {
        let worker = queue
            .worker()
            .concurrency(8)
            .session_timeout(SESSION_TIMEOUT);
        let ended = worker.run(|job| handle_mail(job, book.clone())).await;
        tracing::debug!(target: "history", "the worker of {MAIL} ends: {ended:?}");
        sleep(STOP_CHECK_INTERVAL).await;
    }
}

async fn handle_mail(job: Job<Note>, book: Book) -> Transaction {
    let place = (job.partition().unwrap_or(0), job.position);
    book.open().runs.record_delivery(job.value, place);
    match job.value {
        Note::Call { fails: true, .. } => job.fail("declined"),
        Note::Call { run, is_slow, .. } => {
            sleep(if is_slow { SLOW_STEP } else { Duration::ZERO }).await;
            job.result(&run)
        }
        Note::Effect { .. } | Note::Signal { .. } => job.transaction(),
    }
}

/// Polls the states of the workflow runs that may have ended, and looks for parked ones.
async fn poll_run_states(client: &Client, book: &Book) {
    let workflow = client.workflow_ref::<Script, usize>(WORKFLOW);
    loop {
        sleep(STOP_CHECK_INTERVAL).await;
        let watched = book.open().runs.next_to_watch(WATCHED_MAX);
        for (number, id) in watched {
            if let Ok(found) = workflow.wait(id, Duration::ZERO).await {
                book.open().runs.record_run_details(number, &found);
            }
        }
        let parked = workflow.list(Some(RunState::Parked), "", 10).await;
        for run in parked.iter().flat_map(|page| &page.runs) {
            book.open().runs.report_parked(run);
        }
    }
}
