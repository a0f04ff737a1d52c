//! Workflows whose partition is at its quota, or unreachable.

use quorate_client::{Fail, QueueSpec, Quotas, Run, RunId};

use super::outage::Cut;
use super::*;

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

        // The key pins each transaction to the source. More than a page of parcels waits.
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
        // They also fill the quota of the source.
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
