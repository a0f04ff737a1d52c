//! Tests Rust workflows with refused commits, cancellations, limits and changed code.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use quorate_client::{
    Client, Error, Fail, Message, QueueSpec, Run, RunError, RunState, Step, Workflow,
};
use quorate_testing::TestCluster;
use serde_json::value::RawValue;

use crate::workflows::{Calls, DAY, await_suspension, parks_at_once, same};

async fn error_of<I, O: serde::de::DeserializeOwned>(
    workflow: &Workflow<I, O>,
    id: &str,
) -> String {
    workflow
        .result(id)
        .await
        .err()
        .expect("an error")
        .to_string()
}

/// Starts the workflow run `a`, and stops the worker once the run is suspended.
pub async fn suspend<O>(workflow: &Workflow<(), O>) -> Result<(), Error> {
    let worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    await_suspension(workflow, "a").await?;
    worker.stop().await.map(drop)
}

#[tokio::test]
async fn a_step_whose_transaction_is_pushed_back_commits_before_it_is_undone() -> Result<(), Error>
{
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .queues()
        .create_from("sales", &QueueSpec::new().max_length(1))
        .await?;
    let sales = client.queue::<u32>("sales");
    client.transaction().publish(&sales, 0).commit().await?;
    let charge = move |cents: u32| {
        Step::current()
            .expect("a step")
            .on_commit(|all| all.publish(&sales, cents));
        same(cents)
    };
    let calls = Calls::default();
    let own = calls.clone();
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("charge", charge, 5)
            .undo(own.step("refund"))
            .await?;
        run.sleep(DAY).await
    });
    suspend(&workflow).await?;
    workflow.cancel("a").await?;
    client.queues().purge("sales").await?;
    let _worker = workflow.worker().start();
    assert!(cluster.skipping_time(workflow.result("a")).await.is_err());
    assert_eq!(calls.all(), ["refund 5"]);
    Ok(())
}

#[tokio::test]
async fn a_result_that_cannot_be_stored_parks_the_run_and_its_step_can_be_undone()
-> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let calls = Calls::default();
    let own = calls.clone();
    let large = |_: u32| async { Ok::<_, Fail>("x".repeat(2 << 20)) };
    let workflow = cluster
        .client()
        .workflow("w", move |run: Run, (): ()| async move {
            run.step("charge", large, 5)
                .undo(own.step("refund"))
                .await
                .map(drop)
        });
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    assert!(
        error_of(&workflow, "a")
            .await
            .contains("has succeeded, but")
    );
    workflow.cancel("a").await?;
    assert_eq!(
        workflow.wait("a", DAY).await?.run.state,
        RunState::Cancelled
    );
    assert_eq!(calls.all(), ["refund 5"]);
    Ok(())
}

#[tokio::test]
async fn a_cancelled_run_repeats_only_the_steps_that_may_have_started_until_they_succeed()
-> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let started = Arc::new(AtomicU32::new(0));
    let count = started.clone();
    let work = move |number: u32| {
        let nth = count.fetch_add(1, Ordering::Relaxed);
        async move {
            match nth {
                ..64 => std::future::pending().await,
                64 => Err("a transient error"),
                _ => Ok(number),
            }
        }
    };
    let calls = Calls::default();
    let own = calls.clone();
    let workflow = cluster
        .client()
        .workflow("w", move |run: Run, (): ()| async move {
            run.all((0..200).map(|number| {
                run.step("work", work.clone(), number)
                    .undo(own.step("undo"))
            }))
            .await?;
            run.sleep(DAY).await
        });
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    while started.load(Ordering::Relaxed) < 64 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    workflow.cancel("a").await?;
    cluster.expire_leases().await;
    assert!(cluster.skipping_time(workflow.result("a")).await.is_err());
    assert_eq!(calls.all().len(), 64);
    Ok(())
}

#[tokio::test]
async fn a_cancelled_run_does_not_restart() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let _ = run.sleep(DAY).await;
            run.restart::<Result<(), RunError>, _>(&()).await
        });
    suspend(&workflow).await?;
    workflow.cancel("a").await?;
    let _worker = workflow.worker().start();
    assert_eq!(
        workflow.wait("a", Duration::from_secs(30)).await?.run.state,
        RunState::Cancelled
    );
    Ok(())
}

#[tokio::test]
async fn a_run_parks_when_its_journal_refuses_the_signal_that_it_waits_for() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            run.event::<()>("go", None).await
        });
    workflow
        .create(&QueueSpec::new().journal_entries(10))
        .await?;
    suspend(&workflow).await?;
    while workflow.signal("a", "noise", &()).await.is_ok() {}
    let _worker = workflow.worker().start();
    assert_eq!(
        workflow.wait("a", Duration::from_secs(30)).await?.run.state,
        RunState::Parked
    );
    Ok(())
}

#[tokio::test]
async fn parallel_branches_of_a_new_run_take_the_new_side_of_a_patch() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let run = &run;
            run.all((0..8).map(|number| async move {
                run.step("first", same, number).await?;
                Ok(run.patched("new"))
            }))
            .await
        });
    let _worker = workflow.worker().start();
    assert_eq!(
        workflow.result(workflow.start(()).await?.run).await?,
        [true; 8]
    );
    Ok(())
}

/// A workflow whose code differs by `version`. `name` selects the kind of change between versions.
fn versioned_workflow(client: &Client, name: &'static str, version: u32) -> Workflow<(), ()> {
    let child = client.workflow_ref::<(), ()>("child");
    client.workflow(name, move |run: Run, (): ()| async move {
        match name {
            "undone" => drop(run.step("charge", same, version).undo(same).await?),
            "keys" => {
                let text = [r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#][version as usize];
                let argument = RawValue::from_string(text.into()).expect("it is JSON");
                let ignore = |_: Box<RawValue>| same(0);
                run.step("charge", ignore, argument).undo(ignore).await?;
            }
            "plain" => drop(run.step("charge", same, version).await?),
            "retried" => {
                let name = if version == 0 && run.patched("bank") {
                    "new"
                } else {
                    "old"
                };
                run.step(name, |_: u32| async { Err::<(), _>("down") }, 1)
                    .backoff(DAY, DAY)
                    .await?;
            }
            "patch" => {
                let is_new = version == 0 && run.patched("fee");
                run.step("charge", same, u32::from(is_new)).await?;
            }
            "id" => run.child(&child, ()).id(format!("one {version}")).await?,
            "ids" => drop(
                run.all([version, 1 - version].map(|id| run.child(&child, ()).id(id.to_string())))
                    .await?,
            ),
            _ => unreachable!(),
        }
        run.event("go", None).await
    })
}

#[tokio::test]
async fn a_change_that_would_mix_up_results_or_undos_is_a_mismatch() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .workflow_ref::<(), ()>("child")
        .create(&QueueSpec::new())
        .await?;
    for (name, mismatches) in [
        ("undone", 1),
        ("ids", 1),
        ("id", 1),
        ("patch", 1),
        ("retried", 1),
        ("plain", 0),
        ("keys", 0),
    ] {
        suspend(&versioned_workflow(&client, name, 0)).await?;
        assert_eq!(
            versioned_workflow(&client, name, 0).check().await?,
            [],
            "{name}"
        );
        assert_eq!(
            versioned_workflow(&client, name, 1).check().await?.len(),
            mismatches,
            "{name}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_step_that_never_succeeded_can_be_replaced() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let missing = client.queue::<u32>("bnak");
    let old = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&missing, 1).returns::<u32>().await
    });
    old.create(&parks_at_once()).await?;
    let worker = old.worker().start();
    old.start(Message::new(()).id("a")).await?;
    assert!(error_of(&old, "a").await.contains("bnak"));
    worker.stop().await?;
    let new = client.workflow("w", |run: Run, (): ()| async move {
        run.step("bank", same, 1).await
    });
    let _worker = new.worker().start();
    new.resume("a").await?;
    assert_eq!(new.result("a").await?, 1);
    Ok(())
}

#[tokio::test]
async fn resume_publishes_an_open_step_again_only_on_request() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .queues()
        .create_from("bank", &QueueSpec::new())
        .await?;
    let bank = client.queue::<u32>("bank");
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&bank, 1).await
    });
    suspend(&workflow).await?;
    let _worker = workflow.worker().start();
    let calls = async || {
        await_suspension(&workflow, "a").await?;
        let timeline = workflow.show("a").await?.timeline;
        Ok::<_, Error>(
            timeline
                .iter()
                .filter(|entry| entry.queue.is_some())
                .count(),
        )
    };
    workflow.resume("a").await?;
    assert_eq!(calls().await?, 1);
    workflow.resume_republishing("a").await?;
    assert_eq!(calls().await?, 2);
    assert_eq!(client.queues().stat("bank", "").await?.ready, 1);
    Ok(())
}

#[tokio::test]
async fn a_sleep_until_a_time_does_not_add_the_time_that_the_run_was_queued() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let start = run.now();
            run.sleep_until(SystemTime::UNIX_EPOCH).await?;
            run.sleep_until(start + 2 * DAY).await?;
            Ok::<_, RunError>(run.now().duration_since(start).ok())
        });
    let run = workflow.start(()).await?.run;
    cluster.advance(DAY).await;
    let _worker = workflow.worker().replay_always().start();
    assert_eq!(
        cluster.skipping_time(workflow.result(run)).await?,
        Some(2 * DAY)
    );
    Ok(())
}

#[tokio::test]
async fn a_run_with_a_full_journal_consumes_its_backlog_while_it_also_waits_for_another_event()
-> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let serve = async {
                run.event::<()>("item", None).await?;
                run.step("serve", same, 1).await
            };
            run.any([run.event("stop", None).boxed(), serve.boxed()])
                .await
        });
    workflow
        .create(&QueueSpec::new().journal_entries(10))
        .await?;
    workflow.start(Message::new(()).id("a")).await?;
    while workflow.signal("a", "item", &()).await.is_ok() {}
    let _worker = workflow.worker().start();
    assert_eq!(workflow.result("a").await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_step_that_has_returned_once_does_not_run_out_of_attempts() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let missing = client.queue::<u32>("missing");
    let charge = move |cents: u32| {
        let step = Step::current().expect("a step");
        step.on_commit(|all| all.publish(&missing, cents));
        std::future::ready(if step.attempt() == 1 {
            Ok(())
        } else {
            Err("down")
        })
    };
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("charge", charge, 5).attempts(2).undo(same).await
    });
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    let found = cluster.skipping_time(workflow.wait("a", DAY)).await?;
    assert_eq!(found.run.state, RunState::Parked);
    Ok(())
}

#[tokio::test]
async fn an_interrupted_step_is_undone_if_the_run_is_cancelled_in_its_backoff() -> Result<(), Error>
{
    let cluster = TestCluster::start().await;
    let started = Arc::new(AtomicU32::new(0));
    let count = started.clone();
    let charge = move |cents: u32| {
        let nth = count.fetch_add(1, Ordering::Relaxed);
        async move {
            match nth {
                0 => std::future::pending().await,
                1 => Err("a transient error"),
                _ => Ok(cents),
            }
        }
    };
    let calls = Calls::default();
    let own = calls.clone();
    let workflow = cluster
        .client()
        .workflow("w", move |run: Run, (): ()| async move {
            run.step("charge", charge, 5)
                .backoff(DAY, DAY)
                .undo(own.step("refund"))
                .await?;
            run.sleep(DAY).await
        });
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    while started.load(Ordering::Relaxed) == 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.expire_leases().await;
    await_suspension(&workflow, "a").await?;
    workflow.cancel("a").await?;
    assert!(cluster.skipping_time(workflow.result("a")).await.is_err());
    assert_eq!(calls.all(), ["refund 5"]);
    Ok(())
}

#[tokio::test]
async fn a_failed_undo_in_another_workflow_runs_again_on_resume() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let tries = Arc::new(AtomicU32::new(0));
    let flaky = move |_: u32| {
        std::future::ready(match tries.fetch_add(1, Ordering::Relaxed) {
            0 => Err(Fail::new("down")),
            _ => Ok(()),
        })
    };
    let refund = client.workflow("refund", move |run: Run, cents: u32| async move {
        run.step("refund", flaky, cents).await
    });
    refund.create(&QueueSpec::new()).await?;
    let refunds = refund.queue();
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("charge", same, 5).undo_on(&refunds).await?;
        Err::<(), _>(RunError::from(Fail::new("sold out")))
    });
    let _workers = [refund.worker().start(), workflow.worker().start()];
    workflow.start(Message::new(()).id("a")).await?;
    assert!(error_of(&workflow, "a").await.contains("down"));
    workflow.resume("a").await?;
    assert!(error_of(&workflow, "a").await.contains("sold out"));
    Ok(())
}

#[tokio::test]
async fn a_sleep_may_change_but_not_be_inserted_before_another() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    for (name, days, state) in [
        ("changed", &[2][..], RunState::Completed),
        ("inserted", &[2, 1], RunState::Parked),
    ] {
        let version = |days: &'static [u32]| {
            cluster
                .client()
                .workflow(name, move |run: Run, (): ()| async move {
                    for count in days {
                        run.sleep(DAY * *count).await?;
                    }
                    run.step("work", same, 1).await?;
                    run.sleep(DAY).await
                })
        };
        let new = version(days);
        new.create(&parks_at_once()).await?;
        suspend(&version(&[1])).await?;
        let _worker = new.worker().start();
        assert_eq!(
            cluster.skipping_time(new.wait("a", DAY)).await?.run.state,
            state
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_cancel_after_a_bug_starts_no_step_and_undoes_although_it_is_caught() -> Result<(), Error>
{
    let cluster = TestCluster::start().await;
    let calls = Calls::default();
    let version = |has_bug: bool| {
        let own = calls.clone();
        cluster
            .client()
            .workflow("w", move |run: Run, (): ()| async move {
                run.step("reserve", same, 1)
                    .undo(own.step("release"))
                    .await?;
                if has_bug {
                    return Err(RunError::Bug("a typo".into()));
                }
                Ok(run.step("charge", own.step("charge"), 2).await.is_ok())
            })
    };
    let old = version(true);
    let new = version(false);
    old.create(&parks_at_once()).await?;
    let worker = old.worker().start();
    old.start(Message::new(()).id("a")).await?;
    assert!(error_of(&old, "a").await.contains("a typo"));
    worker.stop().await?;
    new.cancel("a").await?;
    let _worker = new.worker().start();
    assert_eq!(new.wait("a", DAY).await?.run.state, RunState::Cancelled);
    assert_eq!(calls.all(), ["release 1"]);
    Ok(())
}

#[tokio::test]
async fn a_missing_step_is_served_before_it_is_undone() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .queues()
        .create_from("bank", &QueueSpec::new())
        .await?;
    let bank = client.queue::<u32>("bank");
    let calls = Calls::default();
    let queue = bank.clone();
    let own = calls.clone();
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&queue, 5).undo(own.step("refund")).await?;
        run.sleep(DAY).await
    });
    suspend(&workflow).await?;
    client.queues().purge("bank").await?;
    let _worker = workflow.worker().start();
    assert!(error_of(&workflow, "a").await.contains("missing"));
    let _bank = bank.worker().start(|job| async move { job.result(&()) });
    workflow.cancel("a").await?;
    assert_eq!(
        workflow.wait("a", DAY).await?.run.state,
        RunState::Cancelled
    );
    assert_eq!(calls.all(), ["refund 5"]);
    Ok(())
}

#[tokio::test]
async fn skipping_time_delivers_a_delayed_message_before_a_later_timeout() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let workflow = client.workflow("w", |run: Run, (): ()| async move {
        run.event::<u32>("go", 3 * DAY).await
    });
    suspend(&workflow).await?;
    client
        .queues()
        .create_from("later", &QueueSpec::new())
        .await?;
    let later = client.queue::<u32>("later");
    let message = Message::new(7).delay(DAY);
    client
        .transaction()
        .publish(&later, message)
        .commit()
        .await?;
    let target = workflow.clone();
    let _signals = later.worker().start(move |job: quorate_client::Job<u32>| {
        std::future::ready(job.transaction().signal_run(&target, "a", "go", &job.value))
    });
    let _worker = workflow.worker().start();
    assert_eq!(cluster.skipping_time(workflow.result("a")).await?, 7);
    Ok(())
}

#[tokio::test]
async fn a_signal_that_nobody_can_receive_does_not_prevent_an_undo() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let other = client.workflow("other", |_: Run, (): ()| async { Ok(()) });
    let _other = other.worker().start();
    let ended = other.start(Message::new(()).id("ended")).await?.run;
    other.result(ended).await?;
    client
        .queues()
        .create_from("sales", &QueueSpec::new())
        .await?;
    let sales = client.queue::<u32>("sales");
    let calls = Calls::default();
    let own = calls.clone();
    let [other, missing] = ["other", "missing"].map(|name| client.workflow_ref::<(), ()>(name));
    let charge = move |cents: u32| {
        Step::current().expect("a step").on_commit(|all| {
            all.signal_run(&other, "ended", "paid", &cents)
                .publish(&sales, cents)
                .signal_run(&other, "unknown", "paid", &cents)
                .signal_run(&missing, "a", "paid", &cents)
        });
        same(cents)
    };
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("charge", charge, 5).undo(own.step("refund")).await
    });
    workflow.create(&parks_at_once()).await?;
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    assert_eq!(workflow.wait("a", DAY).await?.run.state, RunState::Parked);
    workflow.cancel("a").await?;
    let ended = cluster.skipping_time(error_of(&workflow, "a")).await;
    assert!(ended.contains("cancelled"), "{ended}");
    assert_eq!(calls.all(), ["refund 5"]);
    assert_eq!(client.queues().stat("sales", "").await?.length, 1);
    Ok(())
}

/// A workflow that collects two signal values, and skips those that do not decode as `T`.
fn signal_collector_workflow<T>(client: &Client) -> Workflow<(), Vec<T>>
where
    T: serde::de::DeserializeOwned + serde::Serialize + Send + 'static,
{
    client.workflow("w", |run: Run, (): ()| async move {
        let mut values = Vec::new();
        while values.len() < 2 {
            values.extend(run.event::<T>("e", None).await.ok());
        }
        Ok(values)
    })
}

#[tokio::test]
async fn a_changed_type_does_not_change_which_signals_a_run_has_accepted() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let narrow = signal_collector_workflow::<u8>(&cluster.client());
    narrow.start(Message::new(()).id("a")).await?;
    for value in [1000, 1] {
        narrow.signal("a", "e", &value).await?;
    }
    suspend(&narrow).await?;
    let problems = signal_collector_workflow::<String>(&cluster.client())
        .check()
        .await?;
    assert!(format!("{problems:?}").contains("no longer accepts"));
    let wide = signal_collector_workflow::<u64>(&cluster.client());
    wide.signal("a", "e", &2000).await?;
    let _worker = wide.worker().start();
    assert_eq!(wide.result("a").await?, [1, 2000]);
    Ok(())
}

#[tokio::test]
async fn the_code_cannot_ignore_a_refused_step() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            Ok(run.step("", same, 1u32).await.is_ok())
        });
    workflow.create(&parks_at_once()).await?;
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    assert!(error_of(&workflow, "a").await.contains("1 to 256 bytes"));
    Ok(())
}
