//! Tests patches (version markers) in Rust workflows, while workers with different code take turns
//! and die.

use std::time::Duration;

use quorate_client::{Client, Error, Fail, Message, Run, Workflow};
use quorate_testing::TestCluster;
use tokio::sync::watch;

use crate::workflows::Calls;

/// Starts the workflow run `id`, and abandons it in the middle of its first step. `code` runs
/// before that step.
async fn abandon_run_in_first_step(client: &Client, id: &str, code: fn(&Run)) -> Result<(), Error> {
    let (begin, mut begun) = watch::channel(false);
    let hang = move |_: u32| {
        begin.send_replace(true);
        std::future::pending::<Result<u32, Fail>>()
    };
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        code(&run);
        run.step("charge", hang, 1).await
    });
    let worker = workflow.worker().grace(Duration::ZERO).start();
    workflow.start(Message::new(()).id(id)).await?;
    begun.changed().await.expect("the step begins");
    worker.stop().await.map(drop)
}

fn workflow_returning(client: &Client, code: fn(&Run) -> bool) -> Workflow<(), bool> {
    client.workflow("w", move |run: Run, (): ()| async move { Ok(code(&run)) })
}

#[tokio::test]
async fn an_interrupted_run_takes_a_patch_only_after_its_deployment() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let patched = workflow_returning(&client, |run| run.patched("fraud"));
    let worker = patched.worker().start();
    assert!(patched.result(patched.start(()).await?.run).await?);
    worker.stop().await?;
    for (id, is_taken) in [("during", false), ("after", true)] {
        abandon_run_in_first_step(&client, id, |_| ()).await?;
        let worker = patched.worker().start();
        assert_eq!(cluster.skipping_time(patched.result(id)).await?, is_taken);
        worker.stop().await?;
        cluster.advance(Duration::from_secs(3600)).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_run_that_was_only_prefetched_before_a_clean_stop_takes_a_patch() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let (begin, mut begun) = watch::channel(false);
    let hang = move |_: u32| {
        begin.send_replace(true);
        std::future::pending::<Result<u32, Fail>>()
    };
    let old = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("charge", hang, 1).await
    });
    for id in ["begun", "prefetched"] {
        old.start(Message::new(()).id(id)).await?;
    }
    let worker = old.worker().concurrency(1).prefetch(1);
    let worker = worker.grace(Duration::from_millis(100)).start();
    begun.changed().await.expect("the step begins");
    worker.stop().await?;
    let patched = workflow_returning(&client, |run| run.patched("fraud"));
    let _worker = patched.worker().start();
    assert!(!cluster.skipping_time(patched.result("begun")).await?);
    assert!(cluster.skipping_time(patched.result("prefetched")).await?);
    Ok(())
}

#[tokio::test]
async fn a_deprecated_patch_is_true_for_earlier_code_and_optional_for_later() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    abandon_run_in_first_step(&client, "a", |run| run.deprecate_patch("fee")).await?;
    assert!(
        workflow_returning(&client, |_| true)
            .check()
            .await?
            .is_empty()
    );
    let patched = workflow_returning(&client, |run| run.patched("fee"));
    let _worker = patched.worker().start();
    assert!(cluster.skipping_time(patched.result("a")).await?);
    Ok(())
}

#[tokio::test]
async fn a_patch_cannot_be_deprecated_while_a_run_is_on_its_old_branch() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    abandon_run_in_first_step(&client, "a", |run| assert!(run.patched("later"))).await?;
    let early = workflow_returning(&client, |run| {
        run.deprecate_patch("fee");
        run.patched("later")
    });
    assert_eq!(early.check().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_cancel_does_not_begin_an_interrupted_step_without_an_undo() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    abandon_run_in_first_step(&client, "a", |_| ()).await?;
    let calls = Calls::default();
    let own = calls.clone();
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("charge", own.step("charge"), 1).await
    });
    workflow.cancel("a").await?;
    let _worker = workflow.worker().start();
    assert!(workflow.result("a").await.is_err());
    assert!(calls.all().is_empty());
    Ok(())
}

#[tokio::test]
async fn code_must_ask_about_a_recorded_patch_or_deprecate_it() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    abandon_run_in_first_step(&client, "a", |run| assert!(run.patched("fee"))).await?;
    type Code = fn(&Run) -> bool;
    let versions: [(Code, usize); 3] = [
        (|_| true, 1),
        (
            |run| {
                run.deprecate_patch("fee");
                true
            },
            0,
        ),
        // `patched` returns false for a patch that was added after the run had passed that point.
        (|run| !run.patched("newer") && run.patched("fee"), 0),
    ];
    for (code, mismatches) in versions {
        assert_eq!(
            workflow_returning(&client, code).check().await?.len(),
            mismatches
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_patch_is_false_for_a_run_that_was_interrupted_in_its_next_step() -> Result<(), Error> {
    for (is_patched, expected) in [
        (false, vec!["charge 500"]),
        (true, vec!["charge 7", "charge 500"]),
    ] {
        let cluster = TestCluster::start().await;
        let client = cluster.client();
        let (begin, mut begun) = tokio::sync::watch::channel(false);
        let hang = move |_: u32| {
            begin.send_replace(true);
            std::future::pending::<Result<u32, Fail>>()
        };
        let first = client.workflow("w", move |run: Run, (): ()| async move {
            let cents = if is_patched && run.patched("fee") {
                7
            } else {
                500
            };
            run.step("charge", hang, cents).await
        });
        let worker = first.worker().grace(Duration::ZERO).start();
        first.start(Message::new(()).id("a")).await?;
        begun.changed().await.expect("the step begins");
        worker.stop().await?;
        let calls = Calls::default();
        let own = calls.clone();
        let second = client.workflow("w", move |run: Run, (): ()| async move {
            if run.patched("fee") {
                run.step("charge", own.step("charge"), 7).await?;
            }
            run.step("charge", own.step("charge"), 500).await
        });
        let _worker = second.worker().start();
        cluster.skipping_time(second.result("a")).await?;
        assert_eq!(calls.all(), expected);
    }
    Ok(())
}
