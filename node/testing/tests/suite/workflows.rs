//! Tests workflows written in Rust.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{
    Client, Error, Fail, QueueSpec, Run, RunError, RunState, SubscriptionSettings, Workflow,
};
use quorate_testing::TestCluster;
use tokio::sync::Notify;

pub const DAY: Duration = Duration::from_secs(86_400);

/// Records which workflow steps were called.
#[derive(Clone, Default)]
pub struct Calls(Arc<Mutex<Vec<String>>>);

impl Calls {
    pub fn step(
        &self,
        name: &'static str,
    ) -> impl Fn(u32) -> std::future::Ready<Result<u32, Fail>> + use<> {
        let calls = self.clone();
        move |number| {
            calls.0.lock().push(format!("{name} {number}"));
            std::future::ready(Ok(number))
        }
    }

    pub fn push(&self, call: &str) {
        self.0.lock().push(call.into());
    }

    pub fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

pub async fn same(number: u32) -> Result<u32, Fail> {
    Ok(number)
}

pub fn parks_at_once() -> QueueSpec {
    QueueSpec::new().default_subscription(SubscriptionSettings {
        max_attempts: Some(1),
        ..SubscriptionSettings::default()
    })
}

pub async fn await_suspension<I, O>(workflow: &Workflow<I, O>, id: &str) -> Result<(), Error> {
    while workflow.show(id).await?.run.state != RunState::Waiting {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_timeout_undoes_the_steps_in_reverse_order() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let calls = Calls::default();
    let own = calls.clone();
    let workflow = cluster
        .client()
        .workflow("w", move |run: Run, count: u32| async move {
            for number in 0..count {
                run.step("do", own.step("do"), number)
                    .undo(own.step("undo"))
                    .await?;
            }
            run.event::<()>("payment", DAY).await
        });
    let _worker = workflow.worker().replay_always().start();
    let run = workflow.start(2).await?.run;
    let error = cluster
        .skipping_time(workflow.result(run))
        .await
        .unwrap_err();
    assert_matches!(
        error,
        Error::Run {
            state: RunState::Failed,
            ..
        },
        "{error}"
    );
    assert_eq!(calls.all(), ["do 0", "do 1", "undo 1", "undo 0"]);
    Ok(())
}

#[tokio::test]
async fn a_cancelled_run_repeats_an_interrupted_step_and_undoes_it() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let calls = Calls::default();
    let began = Arc::new(Notify::new());
    let is_first = Arc::new(AtomicBool::new(true));
    let charge = {
        let began = began.clone();
        move |number: u32| {
            let hangs = is_first.swap(false, Ordering::Relaxed);
            began.notify_one();
            async move {
                if hangs {
                    std::future::pending::<()>().await;
                }
                same(number).await
            }
        }
    };
    let own = calls.clone();
    let workflow = cluster
        .client()
        .workflow("w", move |run: Run, (): ()| async move {
            run.step("charge", charge, 5)
                .undo(own.step("refund"))
                .await?;
            run.sleep(DAY).await
        });
    let _worker = workflow.worker().start();
    let run = workflow.start(()).await?.run;
    began.notified().await;
    workflow.cancel(run.clone()).await?;
    cluster.expire_leases().await;
    assert!(cluster.skipping_time(workflow.result(run)).await.is_err());
    assert_eq!(calls.all(), ["refund 5"]);
    Ok(())
}

fn checkout_workflow(client: &Client, checks_fraud: fn(&Run) -> bool) -> Workflow<(), ()> {
    client.workflow("checkout", move |run: Run, (): ()| async move {
        if checks_fraud(&run) {
            run.step("fraud", same, 1).await?;
        }
        run.step("bank", same, 1).await?;
        run.event("go", None).await
    })
}

#[tokio::test]
async fn changed_code_parks_a_run_until_it_is_patched() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let old = checkout_workflow(&client, |_| false);
    let broken = checkout_workflow(&client, |_| true);
    let patched = checkout_workflow(&client, |run| run.patched("fraud"));
    old.create(&parks_at_once()).await?;
    let worker = old.worker().start();
    let run = old.start(()).await?.run;
    await_suspension(&old, &run.id).await?;
    worker.stop().await?;

    let problem = r#"the journal has "bank#1", but the code waits for "fraud#1""#;
    assert!(broken.check().await?[0].problem.contains(problem));
    assert_eq!(patched.check().await?, []);
    let worker = broken.worker().start();
    old.signal(run.clone(), "go", &()).await?;
    assert!(
        old.result(run.clone())
            .await
            .unwrap_err()
            .to_string()
            .contains(problem)
    );
    worker.stop().await?;

    let _worker = patched.worker().start();
    patched.resume(run.clone()).await?;
    patched.result(run).await
}

/// The run's journal and its step results are each too large for one request.
#[tokio::test]
async fn large_parallel_results_are_recorded_and_replayed() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let large = |bytes: usize| async move { Ok::<_, Fail>("x".repeat(bytes)) };
    let workflow = cluster
        .client()
        .workflow("w", move |run: Run, count: usize| async move {
            let results = run
                .all((0..count).map(|_| run.step("large", large, 1_000_000)))
                .await?;
            run.event::<()>("go", None).await?;
            Ok(results.iter().map(String::len).sum::<usize>())
        });
    let _worker = workflow.worker().start();
    let run = workflow.start(24).await?.run;
    await_suspension(&workflow, &run.id).await?;
    workflow.signal(run.clone(), "go", &()).await?;
    assert_eq!(workflow.result(run).await?, 24_000_000);
    Ok(())
}

#[tokio::test]
async fn a_foreign_await_parks_the_run() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster.client().workflow("w", |_: Run, (): ()| async {
        tokio::time::sleep(DAY).await;
        Ok::<_, RunError>(())
    });
    workflow.create(&parks_at_once()).await?;
    let _worker = workflow.worker().start();
    let error = workflow
        .result(workflow.start(()).await?.run)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("not one of its operations"),
        "{error}"
    );
    Ok(())
}

#[tokio::test]
async fn a_purged_step_parks_its_run_and_is_published_again_on_resume() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .queues()
        .create_from("bank", &QueueSpec::new())
        .await?;
    let bank = client.queue::<u32>("bank");
    let own = bank.clone();
    let workflow = client.workflow("w", move |run: Run, cents: u32| async move {
        run.call(&own, cents).returns::<u32>().await
    });
    let _worker = workflow.worker().start();
    let run = workflow.start(5).await?.run;
    await_suspension(&workflow, &run.id).await?;
    client.queues().purge("bank").await?;
    assert!(
        workflow
            .result(run.clone())
            .await
            .unwrap_err()
            .to_string()
            .contains("purged")
    );
    let _bank = bank
        .worker()
        .start(|job| async move { job.result(&job.value) });
    workflow.resume(run.clone()).await?;
    assert_eq!(workflow.result(run).await?, 5);
    Ok(())
}
