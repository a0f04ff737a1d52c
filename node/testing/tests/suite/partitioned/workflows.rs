//! Tests workflows whose partition is at its quota, or unreachable.

use quorate_client::{Fail, QueueSpec, Quotas, Run, RunId, RunState, Step};

use super::outage::Cut;
use super::*;
use crate::workflows::Calls;

#[tokio::test]
async fn signal_overtakes_starts_that_wait_at_the_quota() -> Result<(), Error> {
    for (partitions, source, home) in [(0, 1, 0), (2, 0, 1)] {
        let (_cluster, client) = start(2).await;
        let spec = QueueSpec::new().workflow(true).partitions(partitions);
        client.queues().create_from("w", &spec).await?;
        let workflow = client.workflow("w", |run: Run, _: String| async move {
            run.event::<u32>("go", None).await
        });
        let _worker = workflow.worker().start();
        let keys = (0..).map(|n| format!("k{n}"));
        let mut keys = keys.filter(|key| partition_of(key.as_bytes(), 2) == home);
        let runs = ["a", "b"].map(|id| RunId::from(id).key(keys.next().unwrap()));
        let input = |run: &RunId, size| {
            Message::new("x".repeat(size))
                .id(&run.id)
                .key(run.key.clone())
        };
        workflow.start(input(&runs[0], 1)).await?;
        until(async || workflow.show(runs[0].clone()).await.unwrap().timeline.len() > 1).await;
        let filler = Message::new("x".repeat(49_000)).partition(home);
        let strings = client.queue::<String>("q");
        client
            .transaction()
            .publish(&strings, filler)
            .commit()
            .await?;
        let quotas = Quotas {
            bytes: 50_000,
            ..Quotas::default()
        };
        client.namespaces().update("default", quotas, None).await?;

        // Writing a KV key pins each transaction to the source partition, so its messages must be
        // relayed to the workflow's partition. The test leaves more messages waiting than fit in
        // one relayed batch.
        let at_source = || {
            client
                .partition(source)
                .transaction()
                .put("pin", "1")
                .without_waiting_for_arrival()
        };
        at_source()
            .publish(&client.queue::<String>("w"), input(&runs[1], 3000))
            .commit()
            .await?;
        // Publish until the waiting messages fill the source partition's quota too.
        let start = || Message::new("x".repeat(4)).partition(home);
        let publish = || at_source().publish(&client.queue::<String>("w"), start());
        while publish().commit().await.is_ok() {}
        let (_, waiting) = client.queues().stat_with_transit("w", "").await?;
        assert!(partitions == 0 || waiting > 256, "{waiting}");
        at_source()
            .signal_run(&workflow, runs[0].clone(), "go", &7)
            .commit()
            .await?;
        assert_eq!(within_timeout(workflow.result(runs[0].clone())).await?, 7);
        assert_refused(workflow.show(runs[1].clone()).await, &Reason::UnknownRun);

        client
            .namespaces()
            .update("default", Quotas::default(), None)
            .await?;
        until(async || workflow.show(runs[1].clone()).await.is_ok()).await;
    }
    Ok(())
}

#[tokio::test]
async fn run_whose_partition_goes_down_does_not_stop_the_others() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let cut = Cut::default();
    let direct = cluster.client();
    let spec = QueueSpec::new().workflow(true).partitions(2);
    direct.queues().create_from("w", &spec).await?;
    let builder = Client::builder()
        .endpoints(cluster.endpoints())
        .timeout(2 * TEST_TIMEOUT);
    let client = builder.connector(cut.clone()).build()?;
    let mut is_cut = cut.cut.subscribe();
    let step = move |number: u32| {
        cut.cut.send_replace(true);
        async move {
            tokio::time::sleep(Duration::from_millis(10)).await; // the connection closes
            Ok::<_, Fail>(number)
        }
    };
    let workflow = client.workflow("w", move |run: Run, number: u32| async move {
        run.step("first", step.clone(), number).await?;
        run.step("second", step, number).await
    });
    let _worker = workflow.worker().concurrency(1).start();
    let runs = direct.workflow_ref::<u32, u32>("w");
    runs.start(Message::new(1).key(key_in(1, 2))).await?;
    within_timeout(is_cut.changed()).await.unwrap();
    runs.start(Message::new(5).id("a").key(key_in(0, 2)))
        .await?;
    assert_eq!(within_timeout(runs.result("a")).await?, 5);
    Ok(())
}

#[tokio::test]
async fn cancelled_runs_that_a_busy_worker_has_given_back_execute_no_step() -> Result<(), Error> {
    let (_cluster, client) = start(2).await;
    let spec = QueueSpec::new().workflow(true).partitions(4).shards(1);
    client.queues().create_from("w", &spec).await?;
    let calls = Calls::default();
    let own = calls.clone();
    let (open, gate) = tokio::sync::watch::channel(false);
    let step = move |id: String| {
        own.push(&id);
        let mut gate = gate.clone();
        async move { Ok::<_, Fail>(gate.wait_for(|is_open| *is_open).await.is_ok()) }
    };
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.step("send", step, run.id().to_owned()).await
    });
    let ids = Vec::from_iter((0..24).map(|nth| format!("r{nth}")));
    for id in &ids {
        workflow.start(Message::new(()).id(id)).await?;
    }
    let _worker = workflow.worker().concurrency(2).start();
    let running = async || workflow.list(Some(RunState::Running), "", 100).await;
    until(async || calls.all().len() == 2 && running().await.unwrap().runs.len() == 2).await;
    for id in &ids {
        workflow.cancel(id).await?;
    }
    open.send_replace(true);
    for id in &ids {
        assert!(within_timeout(workflow.result(id)).await.is_err());
    }
    assert_eq!(calls.all().len(), 2);
    Ok(())
}

#[tokio::test]
async fn step_that_signals_a_run_in_an_unreachable_partition_does_not_wait() -> Result<(), Error> {
    let cluster = TestCluster::start().await;
    let direct = cluster.client();
    let spec = QueueSpec::new().workflow(true).partitions(2);
    direct.queues().create_from("target", &spec).await?;
    let targets = direct.workflow_ref::<(), ()>("target");
    let key = key_in(1, 2);
    targets
        .start(Message::new(()).id("a").key(key.clone()))
        .await?;
    let cut = Cut::default();
    cut.cut.send_replace(true);
    let builder = Client::builder().endpoints(cluster.endpoints());
    let client = builder.timeout(2 * TEST_TIMEOUT).connector(cut).build()?;
    let target = client.workflow_ref::<(), ()>("target");
    let step = move |key: String| {
        let run = RunId::from("a").key(key);
        let step = Step::current().expect("a step");
        step.on_commit(|all| all.signal_run(&target, run, "go", &()));
        std::future::ready(Ok::<_, Fail>(()))
    };
    let workflow = client.workflow("w", move |run: Run, key: String| async move {
        run.step("signal", step, key).await
    });
    let _worker = workflow.worker().concurrency(1).start();
    workflow
        .start(Message::new(String::new()).id("searches"))
        .await?;
    workflow.start(Message::new(key).id("knows")).await?;
    within_timeout(workflow.result("knows")).await?;
    until(async || targets.show("a").await.unwrap().timeline.len() == 2).await;
    Ok(())
}
