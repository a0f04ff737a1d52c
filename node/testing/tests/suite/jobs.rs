//! Tests handlers that are cancelled, or that run again after a transaction conflict.

#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_client::{
    Client, DeliveryOrder, Error, Handled, Job, Json, Message, QueueSettings, SubscriptionOptions,
    SubscriptionSettings, Worker, Working,
};
use quorate_testing::TestCluster;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

async fn start(partitions: u32) -> (TestCluster, Client) {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let by_key = SubscriptionSettings {
        order: DeliveryOrder::Key,
        ..SubscriptionSettings::default()
    };
    client
        .queues()
        .create_partitioned("q", partitions, 1, by_key, QueueSettings::default())
        .await
        .unwrap();
    client
        .queues()
        .create("next", QueueSettings::default())
        .await
        .unwrap();
    (cluster, client)
}

async fn publish(client: &Client, message: Message<u32>) {
    client
        .transaction()
        .publish(&client.queue::<u32>("q"), message)
        .commit()
        .await
        .unwrap();
}

/// Starts a worker whose handlers never return, and returns a channel that receives their jobs. The
/// test can then keep a job after its handler is cancelled, as a blocking thread would.
fn start_job_forwarding_worker(worker: Worker<u32, Json>) -> (Working, mpsc::Receiver<Job<u32>>) {
    let (sender, jobs) = mpsc::channel(8);
    let handler = move |job: Job<u32>| {
        sender.try_send(job).unwrap();
        std::future::pending::<()>()
    };
    (worker.start(handler), jobs)
}

async fn next(jobs: &mut mpsc::Receiver<Job<u32>>) -> Job<u32> {
    timeout(TEST_TIMEOUT, jobs.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn transaction_of_a_job_commits_only_while_the_job_has_its_lease() {
    for (partitions, is_cancelled) in [(0, true), (0, false), (3, true), (3, false)] {
        let (cluster, client) = start(partitions).await;
        let (_worker, mut jobs) = start_job_forwarding_worker(client.queue("q").worker());
        let message = Message::new(1).id("order");
        publish(
            &client,
            if partitions > 0 {
                message.partition(2)
            } else {
                message
            },
        )
        .await;
        let job = next(&mut jobs).await;
        let steps = || {
            [
                job.transaction().publish(&client.queue::<u32>("next"), 1),
                job.transaction().put("shared", "1"),
                job.local().transaction().put("local", "1"),
            ]
        };
        for step in steps() {
            step.commit().await.unwrap();
        }
        let shared = client
            .kv()
            .get("shared")
            .await
            .unwrap()
            .expect("it is in partition 0");
        match is_cancelled {
            true => assert!(client.queue::<u32>("q").cancel("order").await.unwrap()),
            false => cluster.expire_leases().await,
        }
        for step in steps() {
            let result = step.commit().await;
            assert_matches!(result, Err(Error::StaleLease { position: 1 }));
        }
        assert_eq!(client.queues().stat("next", "").await.unwrap().length, 1);
        assert_eq!(
            client.kv().get("shared").await.unwrap().unwrap().version,
            shared.version
        );
    }
}

#[tokio::test]
async fn handler_may_commit_after_it_has_acknowledged_its_own_message() {
    let (_cluster, client) = start(0).await;
    let (_worker, mut jobs) = start_job_forwarding_worker(client.queue("q").worker());
    publish(&client, Message::new(1)).await;
    let job = next(&mut jobs).await;
    job.transaction().ack(&job).commit().await.unwrap();
    job.transaction().put("after", "1").commit().await.unwrap();
}

#[tokio::test]
async fn cancelled_handler_holds_its_key_until_it_ends_or_the_grace_period_does() {
    for ends in [true, false] {
        let (_cluster, client) = start(0).await;
        let grace = if ends {
            2 * TEST_TIMEOUT
        } else {
            Duration::from_millis(100)
        };
        let (_worker, mut jobs) =
            start_job_forwarding_worker(client.queue("q").worker().grace(grace));
        publish(&client, Message::new(1).key("anna").id("charge")).await;
        let charge = next(&mut jobs).await;
        client.queue::<u32>("q").cancel("charge").await.unwrap();
        charge.revoked().await;
        publish(&client, Message::new(2).key("anna")).await;
        if ends {
            publish(&client, Message::new(3).key("bert")).await;
            assert_eq!(next(&mut jobs).await.value, 3);
            drop(charge);
        }
        assert_eq!(next(&mut jobs).await.value, 2);
    }
}

/// Handles one message whose transaction runs into `conflicts` separate conflicts. Returns the
/// message's last lease token and attempt number.
async fn handle_with_conflicts(
    client: &Client,
    worker: Worker<u32, Json>,
    conflicts: u32,
) -> (u64, u32) {
    let (sender, mut jobs) = mpsc::channel(1);
    let runs = AtomicU32::new(0);
    let _worker = worker.start(move |job: Job<u32>| {
        let run = runs.fetch_add(1, Ordering::Relaxed);
        std::future::ready(match run < conflicts {
            true => Handled::conflict(run),
            false => sender.try_send(job).into(),
        })
    });
    publish(client, Message::new(1)).await;
    let job = next(&mut jobs).await;
    (job.token, job.attempt)
}

async fn limit_rate(client: &Client) {
    let mut options = SubscriptionOptions::default();
    options.rate = 1000;
    client
        .subscriptions("q")
        .set_options("default", &options)
        .await
        .unwrap();
}

#[tokio::test]
async fn each_rerun_takes_a_token_of_the_workers_rate_limit() {
    let (_cluster, client) = start(0).await;
    let began = Instant::now();
    assert_eq!(
        handle_with_conflicts(&client, client.queue("q").worker().rate_limit(1), 2).await,
        (1, 1)
    );
    // Assert only a lower bound, so that a slow machine cannot fail the test.
    assert!(
        began.elapsed() >= Duration::from_millis(1900),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test]
async fn each_rerun_is_a_new_lease_if_the_subscription_has_a_rate() {
    let (_cluster, client) = start(0).await;
    limit_rate(&client).await;
    assert_eq!(
        handle_with_conflicts(&client, client.queue("q").worker(), 3).await,
        (4, 1)
    );
}

#[tokio::test]
async fn repeated_conflict_counts_an_attempt_although_its_rerun_is_a_new_lease() {
    let (_cluster, client) = start(0).await;
    limit_rate(&client).await;
    let (sender, mut jobs) = mpsc::channel(8);
    let _worker = client.queue("q").worker().start(move |job: Job<u32>| {
        let _ = sender.try_send(job);
        std::future::ready(Handled::conflict("always the same"))
    });
    publish(&client, Message::new(1)).await;
    for attempt in [1, 1, 2] {
        assert_eq!(next(&mut jobs).await.attempt, attempt);
    }
}

#[tokio::test]
async fn messages_of_a_failed_batch_are_leased_again_if_the_subscription_has_a_rate() {
    let (_cluster, client) = start(0).await;
    limit_rate(&client).await;
    for n in 0..2 {
        publish(&client, Message::new(n)).await;
    }
    let tokens = parking_lot::Mutex::new(Vec::new());
    let handler = |jobs: Vec<Job<u32>>| {
        tokens
            .lock()
            .push(Vec::from_iter(jobs.iter().map(|job| job.token)));
        std::future::ready(if jobs.len() > 1 {
            Handled::conflict("together")
        } else {
            ().into()
        })
    };
    let is_done = async {
        while client.queues().stat("q", "").await.unwrap().length > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let worker = client
        .queue("q")
        .worker()
        .batches(2, Duration::from_secs(5));
    timeout(TEST_TIMEOUT, Box::pin(worker.run_until(is_done, handler)))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(*tokens.lock(), [vec![1, 2], vec![3], vec![4]]);
}
