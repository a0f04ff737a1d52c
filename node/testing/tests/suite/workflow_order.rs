//! Tests which takes effect first in a Rust workflow when cancellations, signals, deadlines and
//! deployments coincide.

use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use quorate_client::{
    Client, Error, Job, Message, QueueSpec, Run, RunError, RunState, Step, Workflow,
};
use quorate_testing::TestCluster;

use crate::workflow_edges::suspend;
use crate::workflows::{Calls, DAY, await_suspension, parks_at_once, same};

async fn state<I, O>(workflow: &Workflow<I, O>, id: &str) -> Result<RunState, Error> {
    Ok(workflow.wait(id, DAY).await?.run.state)
}

async fn create(client: &Client, queue: &str) -> Result<(), Error> {
    client
        .queues()
        .create_from(queue, &QueueSpec::new())
        .await
        .map(drop)
}

#[tokio::test]
async fn a_cancel_during_the_last_step_undoes_it() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "ship").await?;
    let ship = client.queue::<u32>("ship");
    let calls = Calls::default();
    let own = calls.clone();
    let queue = ship.clone();
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&queue, 1).undo(own.step("recall")).await
    });
    suspend(&workflow).await?;
    workflow.cancel("a").await?;
    let _workers = (
        workflow.worker().start(),
        ship.worker().start(async |_: Job<u32>| {}),
    );
    assert_eq!(state(&workflow, "a").await?, RunState::Cancelled);
    assert_eq!(calls.all(), ["recall 1"]);
    Ok(())
}

#[tokio::test]
async fn a_parent_undoes_a_child_whose_last_step_outlasts_the_cancel() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "bank").await?;
    let bank = client.queue::<u32>("bank");
    let queue = bank.clone();
    let child = client.workflow("pay", move |run: Run, cents: u32| async move {
        run.call(&queue, cents).await
    });
    child.create(&QueueSpec::new()).await?;
    let calls = Calls::default();
    let own = calls.clone();
    let kid = child.clone();
    let parent = client.workflow("w", move |run: Run, (): ()| async move {
        run.child(&kid, 5).id("k").undo(own.step("refund")).await
    });
    suspend(&parent).await?;
    let _child = child.worker().start();
    await_suspension(&child, "k").await?;
    parent.cancel("a").await?;
    suspend(&parent).await?;
    let _workers = (
        parent.worker().start(),
        bank.worker().start(async |_: Job<u32>| {}),
    );
    assert_eq!(state(&parent, "a").await?, RunState::Cancelled);
    assert_eq!(calls.all(), ["refund 5"]);
    Ok(())
}

/// A workflow that has a bug after its first step, unless `is_fixed` is set.
fn buggy_workflow(client: &Client, calls: &Calls, is_fixed: bool) -> Workflow<(), u32> {
    let calls = calls.clone();
    let refunds = client.queue::<u32>("refunds");
    client.workflow("w", move |run: Run, (): ()| async move {
        run.step("reserve", same, 1)
            .undo(calls.step("release"))
            .await?;
        run.step("charge", same, 2).undo_on(&refunds).await?;
        if !is_fixed {
            return Err(RunError::Bug("a typo".into()));
        }
        run.step("ship", calls.step("ship"), 3).await
    })
}

#[tokio::test]
async fn a_run_that_is_cancelled_for_a_bug_is_only_undone_by_the_fixed_code() -> Result<(), Error> {
    for has_begun_to_undo in [false, true] {
        let cluster = TestCluster::start().await;
        let client = cluster.client();
        create(&client, "refunds").await?;
        let calls = Calls::default();
        let old = buggy_workflow(&client, &calls, false);
        let worker = old.worker().start();
        old.start(Message::new(()).id("a")).await?;
        while old.show("a").await?.run.error.is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        worker.stop().await?;
        old.cancel("a").await?;
        if has_begun_to_undo {
            suspend(&old).await?;
        }
        let new = buggy_workflow(&client, &calls, true);
        let refunds = client.queue::<u32>("refunds").worker();
        let _workers = (new.worker().start(), refunds.start(async |_: Job<u32>| {}));
        assert_eq!(
            cluster.skipping_time(state(&new, "a")).await?,
            RunState::Cancelled
        );
        assert_eq!(calls.all(), ["release 1"]);
    }
    Ok(())
}

#[tokio::test]
async fn a_bug_in_one_branch_does_not_wait_for_the_others() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let bug = async { Err(RunError::Bug("a typo".into())) };
            run.all([run.event::<()>("never", None).boxed(), bug.boxed()])
                .await
        });
    workflow.create(&parks_at_once()).await?;
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    assert_eq!(state(&workflow, "a").await?, RunState::Parked);
    Ok(())
}

#[tokio::test]
async fn an_undo_on_a_queue_keeps_its_id_when_it_is_resumed() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "refunds").await?;
    let workflow = buggy_workflow(&client, &Calls::default(), false);
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    assert_eq!(
        cluster.skipping_time(state(&workflow, "a")).await?,
        RunState::Parked
    );
    workflow.cancel("a").await?;
    let mut refunds = client.queue::<u32>("refunds").consumer().attach().await?;
    let first = refunds.next().await.expect("an undo")?;
    client
        .transaction()
        .fail(&first, "no answer")
        .commit()
        .await?;
    assert_eq!(state(&workflow, "a").await?, RunState::Parked);
    workflow.resume("a").await?;
    let second = refunds.next().await.expect("its repeat")?;
    assert_eq!(second.meta.id, first.meta.id);
    assert_eq!(second.idempotency_key(), first.idempotency_key());
    Ok(())
}

#[tokio::test]
async fn early_signals_and_a_past_deadline_end_their_waits_in_the_order_of_time()
-> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let deadline = run.now() + DAY;
            let mut seen = Vec::new();
            while seen.last() != Some(&0) {
                seen.push(
                    run.any([
                        run.event::<u32>("checkout", None).boxed(),
                        run.event::<u32>("add", None).boxed(),
                        run.sleep_until(deadline)
                            .map(|slept| slept.map(|()| 0))
                            .boxed(),
                    ])
                    .await?,
                );
            }
            Ok(seen)
        });
    workflow.start(Message::new(()).id("a")).await?;
    for (event, value) in [("add", 1), ("add", 2), ("checkout", 3)] {
        workflow.signal("a", event, &value).await?;
    }
    cluster.advance(2 * DAY).await;
    workflow.signal("a", "checkout", &4).await?;
    let _worker = workflow.worker().replay_always().start();
    assert_eq!(workflow.result("a").await?, [1, 2, 3, 0]);
    Ok(())
}

#[tokio::test]
async fn a_listener_gets_all_signals_that_came_before_the_end_of_its_rival() -> Result<(), Error> {
    for (is_waiting, checks_out) in [(false, true), (true, true), (true, false)] {
        let cluster = TestCluster::start().await;
        let workflow = cluster
            .client()
            .workflow("w", |run: Run, (): ()| async move {
                let mut items = Vec::new();
                let collect = async {
                    loop {
                        items.push(run.event::<u32>("add", None).await?);
                    }
                };
                let checkout = run.event::<()>("checkout", None);
                run.any([collect.boxed(), checkout.boxed(), run.sleep(DAY).boxed()])
                    .await?;
                Ok(items)
            });
        workflow.start(Message::new(()).id("a")).await?;
        if is_waiting {
            suspend(&workflow).await?;
        }
        for item in 1..=3 {
            workflow.signal("a", "add", &item).await?;
        }
        match checks_out {
            true => drop(workflow.signal("a", "checkout", &()).await?),
            false => cluster.advance(2 * DAY).await,
        }
        workflow.signal("a", "add", &4).await?;
        let _worker = workflow.worker().replay_always().start();
        assert_eq!(workflow.result("a").await?, [1, 2, 3]);
    }
    Ok(())
}

#[tokio::test]
async fn a_step_with_a_chosen_id_has_an_idempotency_key_of_its_own() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "bank").await?;
    let bank = client.queue::<u32>("bank");
    let mut consumer = bank.consumer().attach().await?;
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&bank, 1).id("order-7").await?;
        run.call(&bank, 2).id("order-7").await
    });
    let _worker = workflow.worker().start();
    workflow.start(Message::new(()).id("a")).await?;
    let first = consumer.next().await.expect("a step")?;
    let key = first.idempotency_key();
    client.queues().delete("bank").await?;
    // Drop the consumer, or it could attach to the recreated queue and take the workflow's next
    // request.
    drop((first, consumer));
    assert_eq!(state(&workflow, "a").await?, RunState::Parked);
    create(&client, "bank").await?;
    workflow.resume("a").await?;
    let mut consumer = client.queue::<u32>("bank").consumer().attach().await?;
    for is_repeat in [true, false] {
        let step = consumer.next().await.expect("a step")?;
        assert_eq!(step.idempotency_key() == key, is_repeat);
        step.ack().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_step_that_its_handler_publishes_again_gets_another_idempotency_key() -> Result<(), Error>
{
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "bank").await?;
    let bank = client.queue::<u32>("bank");
    let mut consumer = bank.consumer().attach().await?;
    let target = bank.clone();
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&target, 1).await
    });
    let _worker = workflow.worker().start();
    workflow.start(()).await?;
    let step = consumer.next().await.expect("a step")?;
    assert_eq!(step.idempotency_key(), step.meta.id);
    let mut next = Message::new(2);
    next.meta = step.meta.clone();
    let transaction = client.transaction().ack(&step).publish(&bank, next);
    transaction.commit().await?;
    let next = consumer.next().await.expect("its continuation")?;
    assert_ne!(next.idempotency_key(), step.idempotency_key());
    Ok(())
}

#[tokio::test]
async fn a_step_that_may_have_succeeded_is_not_failed_by_a_later_drop() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "bank").await?;
    let bank = client.queue::<u32>("bank");
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        let refund = Calls::default().step("refund");
        run.call(&bank, 1).timeout(DAY).undo(refund).await
    });
    suspend(&workflow).await?;
    let _worker = workflow.worker().start();
    client.queues().delete("bank").await?;
    assert_eq!(state(&workflow, "a").await?, RunState::Parked);
    create(&client, "bank").await?;
    workflow.resume("a").await?;
    await_suspension(&workflow, "a").await?;
    cluster.advance(2 * DAY).await;
    assert_eq!(state(&workflow, "a").await?, RunState::Parked);
    Ok(())
}

#[tokio::test]
async fn a_sleep_does_not_take_the_deadline_of_a_concurrent_one() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let sleeping = |days: &'static [u32]| {
        cluster
            .client()
            .workflow("w", move |run: Run, (): ()| async move {
                run.all(days.iter().map(|days| run.sleep(*days * DAY)))
                    .await
            })
    };
    suspend(&sleeping(&[1])).await?;
    assert_eq!(sleeping(&[1, 30]).check().await?.len(), 0);
    assert_eq!(sleeping(&[30, 1]).check().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_cancel_reaches_the_child_that_was_started_also_after_it_was_lost() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let waits = |run: Run, (): ()| async move { run.event::<()>("never", None).await };
    let parent = |name: &str| {
        let child = client.workflow_ref::<(), ()>(name);
        client.workflow("w", move |run: Run, (): ()| async move {
            run.child(&child, ()).name("kid").id("k").await
        })
    };
    let child = client.workflow("old", waits);
    for name in ["old", "new"] {
        client
            .workflow(name, waits)
            .create(&QueueSpec::new())
            .await?;
    }
    suspend(&parent("old")).await?;
    let worker = child.worker().start();
    await_suspension(&child, "k").await?;
    worker.stop().await?;
    let renamed = parent("new");
    renamed.cancel("a").await?;
    suspend(&renamed).await?;
    assert!(child.show("k").await?.run.cancel_requested);

    let original = parent("old");
    original.resume_republishing("a").await?;
    suspend(&original).await?;
    let timeline = original.show("a").await?.timeline;
    let cancels = timeline
        .iter()
        .filter(|it| it.kind.as_str() == "cancel_sent");
    assert_eq!(cancels.count(), 2);
    Ok(())
}

#[tokio::test]
async fn accepting_changed_arguments_does_not_shorten_a_backoff() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, (): ()| async move {
            let declined = |_: u32| async { Err::<(), _>("declined") };
            run.step("charge", declined, 1)
                .attempts(2)
                .backoff(DAY, DAY)
                .await
        });
    suspend(&workflow).await?;
    workflow.resume_ignoring_arguments("a").await?;
    let _worker = workflow.worker().start();
    let is_due = |state| matches!(state, RunState::Queued | RunState::Running);
    while is_due(workflow.show("a").await?.run.state) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(workflow.show("a").await?.run.state, RunState::Waiting);
    Ok(())
}

#[tokio::test]
async fn a_run_that_polls_does_not_keep_the_only_worker() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let workflow = cluster
        .client()
        .workflow("w", |run: Run, polls: bool| async move {
            while polls && run.now() > SystemTime::UNIX_EPOCH {
                run.sleep(Duration::from_millis(20)).await?;
            }
            Ok(())
        });
    let _worker = workflow.worker().concurrency(1).start();
    workflow.start(true).await?;
    workflow.result(workflow.start(false).await?.run).await
}

#[tokio::test]
async fn the_steps_of_a_child_that_is_started_again_have_the_same_ids() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let calls = Calls::default();
    let own = calls.clone();
    let child = client.workflow("child", move |run: Run, (): ()| async move {
        let record = move |_: u32| {
            own.push(Step::current().expect("a step").id());
            same(0)
        };
        run.step("charge", record, 1).await?;
        run.event::<()>("never", None).await
    });
    let kid = child.clone();
    let parent = client.workflow("w", move |run: Run, (): ()| async move {
        run.child(&kid, ()).id("k").await
    });
    let _worker = parent.worker().start();
    for round in 0..2 {
        child.create(&QueueSpec::new()).await?;
        let worker = child.worker().start();
        match round {
            0 => drop(parent.start(Message::new(()).id("a")).await?),
            _ => parent.resume("a").await?,
        }
        while calls.all().len() == round {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        worker.stop().await?;
        client.queues().delete("child").await?;
        assert_eq!(state(&parent, "a").await?, RunState::Parked);
    }
    assert_eq!(calls.all()[0], calls.all()[1]);
    Ok(())
}
