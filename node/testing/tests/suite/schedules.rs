//! Tests schedules over several days by advancing the clock.
#![allow(clippy::unwrap_used)] // a test fails by panicking
#![allow(clippy::disallowed_methods)] // the tests compare with the real clock

use std::time::{Duration, SystemTime};

use quorate_client::{Client, Cron, QueueSettings, Schedule};
use quorate_testing::TestCluster;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Waits until the schedule's next run is later than `time`, and returns the schedule.
async fn await_next_run_after(client: &Client, name: &str, time: SystemTime) -> Schedule {
    for _ in 0..100 {
        let all = client.schedules().list().await.unwrap();
        let found = all
            .into_iter()
            .find(|schedule| schedule.name == name)
            .unwrap();
        if found.next.unwrap() > time {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("{name} does not go on");
}

async fn published_count(client: &Client, queue: &str) -> u64 {
    client.queues().stat(queue, "default").await.unwrap().length
}

#[tokio::test]
async fn nightly_schedule_fires_daily_also_when_the_clock_advances_by_days() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    for queue in ["all", "fresh"] {
        client
            .queues()
            .create(queue, QueueSettings::default())
            .await
            .unwrap();
    }
    let all = client.queue::<String>("all");
    let fresh = client.queue::<String>("fresh");
    let nightly = Cron::new("0 2 * * *").time_zone("Europe/Berlin");
    let mut next = client
        .schedules()
        .put("all", &nightly, &all, "report")
        .await
        .unwrap()
        .next
        .unwrap();
    client
        .schedules()
        .put("fresh", &nightly.clone().skip_missed(), &fresh, "report")
        .await
        .unwrap();
    for nights in 1..=3 {
        let left = next
            .duration_since(SystemTime::now() + (nights - 1) * DAY)
            .unwrap_or_default();
        // Advance to one second after the due time. After the first night, advance by a whole day
        // instead of `left`, because the cluster's clock is then days ahead of the test's.
        cluster
            .advance(if nights == 1 {
                left + Duration::from_secs(1)
            } else {
                DAY
            })
            .await;
        let now = await_next_run_after(&client, "all", next).await;
        await_next_run_after(&client, "fresh", next).await;
        assert_eq!(now.last, Some(next));
        next = now.next.unwrap();
        assert_eq!(published_count(&client, "all").await, u64::from(nights));
        assert_eq!(published_count(&client, "fresh").await, u64::from(nights));
    }
    cluster.advance(5 * DAY + Duration::from_secs(7200)).await;
    assert_eq!(published_count(&client, "all").await, 8);
    assert_eq!(published_count(&client, "fresh").await, 8);
}

#[tokio::test]
async fn schedule_that_could_not_publish_catches_up_once_unless_it_skips_missed_runs() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let yearly = Cron::new("0 0 1 1 *");
    let mut next = SystemTime::UNIX_EPOCH;
    for (name, cron) in [("all", yearly.clone()), ("fresh", yearly.skip_missed())] {
        next = client
            .schedules()
            .put(name, &cron, &client.queue::<String>(name), "x")
            .await
            .unwrap()
            .next
            .unwrap();
    }
    cluster
        .advance(next.duration_since(cluster.now()).unwrap() + 400 * DAY)
        .await;
    for (name, runs) in [("all", 1), ("fresh", 0)] {
        client
            .queues()
            .create(name, QueueSettings::default())
            .await
            .unwrap();
        await_next_run_after(&client, name, cluster.now()).await;
        assert_eq!(published_count(&client, name).await, runs);
    }
}

#[tokio::test]
async fn scheduled_message_is_published_once_its_queue_exists() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let later = client.queue::<String>("later");
    client
        .schedules()
        .put("early", &Cron::new("0 0 * * *"), &later, "x")
        .await
        .unwrap();
    cluster.advance(DAY).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    client
        .queues()
        .create("later", QueueSettings::default())
        .await
        .unwrap();
    await_next_run_after(&client, "early", SystemTime::now() + DAY).await;
    assert_eq!(published_count(&client, "later").await, 1);
}

#[tokio::test]
async fn schedule_fires_once_per_due_time_across_leader_changes() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    client
        .queues()
        .create("q", QueueSettings::default())
        .await
        .unwrap();
    let schedules = client.schedules();
    let queue = client.queue::<String>("q");
    let yearly = Cron::new("0 0 1 1 *");
    for years in 1..=3 {
        // Putting the same schedule again, as a restarted program would, must change nothing.
        let next = schedules
            .put("report", &yearly, &queue, "x")
            .await
            .unwrap()
            .next
            .unwrap();
        cluster
            .advance(next.duration_since(cluster.now()).unwrap() + DAY)
            .await;
        await_next_run_after(&client, "report", next).await;
        client.cluster().transfer_leader(None).await.unwrap();
        assert_eq!(published_count(&client, "q").await, years);
    }
    schedules.delete("report").await.unwrap();
    client
        .queues()
        .create("other", QueueSettings::default())
        .await
        .unwrap();
    let other = schedules
        .put("witness", &yearly, &client.queue::<String>("other"), "x")
        .await
        .unwrap();
    cluster.advance(366 * DAY).await;
    await_next_run_after(&client, "witness", other.next.unwrap()).await;
    assert_eq!(published_count(&client, "q").await, 3);
}
