//! Tests fan-ins and events across shards. The cases include outages, and state that was written
//! before format version 7.

use std::time::Duration;

use base64::Engine as _;
use prost::Message as _;
use quorate_client::{
    Client, Job, Message, QueueSettings, Reason, StepOutcome, SubscriptionSettings, Transaction,
    partition_of,
};
use serde_json::json;
use tokio::time::timeout;

use super::{move_to, pin_shard, run, start};
use crate::harness::{Cluster, runtime, s};

const DAY: Duration = Duration::from_secs(86_400);

/// Creates the queue `then`, with a shard for each of its three partitions.
pub async fn create_queue(client: &Client) {
    let queues = client.queues();
    let created = queues.create_partitioned(
        "then",
        3,
        0,
        SubscriptionSettings::default(),
        QueueSettings::default(),
    );
    created.await.expect("a queue");
}

/// Writes the state that a client of format version 6 would leave in a partition: a wait for the
/// event `paid-N`, and the first of two children of the fan-in `lines-N`.
pub async fn begin_as_before_version_7(client: &Client, partition: u32) {
    let id = format!("event/paid-{partition}");
    let stored = quorate_machine::message::Message {
        id: id.clone(),
        body: partition.to_string().into(),
        content_type: "application/json".into(),
        partition: Some(partition),
        ..Default::default()
    };
    let message = base64::engine::general_purpose::STANDARD.encode(stored.encode_to_vec());
    let timer = Message::new(partition)
        .id(&id)
        .partition(partition)
        .delay(DAY);
    let steps = client
        .partition(partition)
        .transaction()
        .publish(&client.queue::<u32>("then"), timer);
    let steps = steps.put_json(
        &id,
        &json!({ "waiting": { "queue": "then", "message": message } }),
    );
    let first_child = json!({ "fan_in": { "of": 2, "remaining": 1, "done": "AQ==" } });
    steps
        .put_json(&format!("fan-in/lines-{partition}"), &first_child)
        .commit()
        .await
        .expect("a commit");
}

/// Completes the event and the fan-in that [`begin_as_before_version_7`] began. Returns the
/// outcomes.
pub async fn complete_joins(client: &Client, partition: u32) -> Vec<StepOutcome> {
    let then = client.queue::<u32>("then");
    let steps = client
        .transaction()
        .signal(&format!("paid-{partition}"), &"ok");
    let steps = steps.fan_in(&format!("lines-{partition}"), (1, 2), &then, 10 + partition);
    steps.commit_with_outcomes().await.expect("a commit").1
}

/// Consumes this many messages of `then`, none of which may have timed out, and returns them
/// sorted.
pub async fn receive_continuations(client: &Client, count: usize) -> Vec<u32> {
    let mut consumer = client
        .queue::<u32>("then")
        .consumer()
        .attach()
        .await
        .expect("a consumer");
    let mut values = Vec::new();
    while values.len() < count {
        let next = timeout(s(60), consumer.next())
            .await
            .expect("a message in time");
        let delivery = next.expect("no end").expect("a delivery");
        assert!(!delivery.timed_out());
        values.push(delivery.value);
        delivery.ack().await.expect("it is held");
    }
    values.sort_unstable();
    values
}

#[test]
fn steps_find_the_records_that_an_older_client_left_in_other_shards() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(120));
    runtime().block_on(async {
        create_queue(&client).await;
        for (partition, from) in [
            (0, client.partition(2)),
            (1, client.clone()),
            (2, client.partition(1)),
        ] {
            begin_as_before_version_7(&client, partition).await;
            assert_eq!(
                complete_joins(&from, partition).await,
                [StepOutcome::Relayed; 2]
            );
        }
        assert_eq!(
            receive_continuations(&client, 6).await,
            [0, 1, 2, 10, 11, 12]
        );
        assert_eq!(
            client
                .queues()
                .stat("then", "")
                .await
                .expect("it exists")
                .length,
            0
        );
    });
}

/// Creates the namespace `shop` with the queue `then`. Only `partition` has replicas on the nodes
/// at indexes 3 and 4.
pub fn with_fragile_partition(partition: u64) -> Cluster {
    let mut cluster = start(2, &[]);
    run(
        &cluster,
        "namespace create shop --partitions 3 --shards 3 --timeout 60s",
    )
    .ok();
    pin_shard(&cluster, partition + 1, [0, 3, 4]);
    (1..=3)
        .filter(|shard| *shard != partition + 1)
        .for_each(|shard| move_to(&cluster, shard, [0, 1, 2]));
    cluster.use_namespace("shop");
    run(&cluster, "queue create then --partitions 3").ok();
    cluster
}

async fn assert_blocked(transaction: Transaction) {
    let error = transaction.commit().await.expect_err("a refusal");
    assert!(
        error.is_backpressure() && error.to_string().contains("which is down"),
        "{error}"
    );
}

#[test]
fn steps_and_removals_keep_their_order_while_partition_0_is_down() {
    let mut cluster = with_fragile_partition(0);
    run(&cluster, "queue create source --partitions 3").ok();
    let client = cluster.client(s(60)).in_namespace("shop");
    let then = client.queue::<u32>("then");
    let other = || client.partition(2).transaction();
    let runtime = runtime();
    runtime.block_on(async {
        for (name, local) in [
            ("paid", client.partition(1)),
            ("freed", client.partition(2)),
        ] {
            local
                .transaction()
                .wait_for_event(name, DAY, &then, 7)
                .commit()
                .await
                .expect("a commit");
        }
        [3, 4].into_iter().for_each(|index| cluster.kill(index));
        let steps = client
            .with_timeout(s(15))
            .partition(1)
            .transaction()
            .signal("paid", &1)
            .delete("event/freed");
        let steps = steps.fan_in("open", (0, 2), &then, Message::new(8).key("k"));
        assert_eq!(
            steps.commit().await.expect_err("no arrival").reason(),
            Some(&Reason::InTransit)
        );
        assert_blocked(other().delete("event/paid")).await;
        assert_blocked(other().cancel_if_delayed("then", "event/paid")).await;
        assert_blocked(other().signal("freed", &1)).await;
        assert_blocked(other().signal("paid", &2)).await;
        let later = client
            .partition(1)
            .transaction()
            .ack_lease("source", "", 1, 1);
        assert_blocked(later.publish(&then, Message::new(9).key("k"))).await;
    });
    cluster.restart(3);
    assert_eq!(runtime.block_on(receive_continuations(&client, 1)), [7]);
}

#[test]
fn step_behind_a_fan_in_for_a_partition_that_is_down_is_held_up() {
    let mut cluster = with_fragile_partition(2);
    run(&cluster, "queue create source --partitions 3").ok();
    let client = cluster.client(s(60)).in_namespace("shop");
    let then = client.queue::<u32>("then");
    let key = (0..)
        .map(|n| format!("k{n}"))
        .find(|key| partition_of(key.as_bytes(), 3) == 2)
        .expect("a key");
    let keyed = |value| Message::new(value).key(key.clone());
    runtime().block_on(async {
        [3, 4].into_iter().for_each(|index| cluster.kill(index));
        let step = client
            .with_timeout(s(15))
            .partition(1)
            .transaction()
            .fan_in("f", (0, 1), &then, keyed(1));
        assert_eq!(
            step.commit().await.expect_err("no arrival").reason(),
            Some(&Reason::InTransit)
        );
        let later = client
            .partition(1)
            .transaction()
            .ack_lease("source", "", 1, 1);
        assert_blocked(later.publish(&then, keyed(2))).await;
    });
}

#[test]
fn held_fan_in_does_not_stall_its_target_while_its_source_is_down() {
    let mut cluster = with_fragile_partition(1);
    run(&cluster, "queue create short --partitions 3 --max-length 1").ok();
    let client = cluster.client(s(60)).in_namespace("shop");
    let short = client.queue::<u32>("short");
    let message = |value| Message::new(value).partition(2);
    runtime().block_on(async {
        let first = client
            .partition(2)
            .transaction()
            .publish(&short, message(0));
        first.commit().await.expect("a commit");
        let step = client.with_timeout(s(15)).partition(1).transaction();
        let step = step
            .publish(&short, message(1))
            .fan_in("f", (0, 1), &short, message(2));
        assert_eq!(
            step.commit().await.expect_err("no arrival").reason(),
            Some(&Reason::InTransit)
        );
        let home = client.partition(0).kv();
        let is_decided = async { while home.get("fan-in/f").await.expect("a read").is_none() {} };
        timeout(s(60), is_decided).await.expect("the step arrives");
        [3, 4].into_iter().for_each(|index| cluster.kill(index));
        let target = client.partition(2).queue::<u32>("short");
        let mut consumer = target.consumer().attach().await.expect("a consumer");
        for value in [0, 2] {
            let next = timeout(s(60), consumer.next())
                .await
                .expect("a message in time");
            let delivery = next.expect("no end").expect("a delivery");
            assert_eq!(delivery.value, value);
            delivery.ack().await.expect("it is held");
        }
    });
}

#[test]
fn only_the_deletion_of_an_open_name_needs_every_shard() {
    let mut cluster = with_fragile_partition(2);
    let client = cluster.client(s(60)).in_namespace("shop");
    let then = client.queue::<u32>("then");
    let step = || client.partition(0).transaction();
    let message = || Message::new(0).partition(0);
    runtime().block_on(async {
        let waits = step()
            .wait_for_event("open", DAY, &then, message())
            .wait_for_event("over", s(0), &then, message());
        waits
            .fan_in("open", (0, 2), &then, message())
            .commit()
            .await
            .expect("a commit");
        [3, 4].into_iter().for_each(|index| cluster.kill(index));
        assert_blocked(step().delete("event/open")).await;
        assert_blocked(step().delete("fan-in/open")).await;
        // A handler whose deletion cannot be relayed yet must not block the next message.
        run(&cluster, "queue create tidy").ok();
        let tidy = client.queue::<String>("tidy");
        let jobs = step()
            .publish(&tidy, "event/open".to_owned())
            .publish(&tidy, "other".to_owned());
        jobs.commit().await.expect("a commit");
        let handler = |job: Job<String>| std::future::ready(job.transaction().delete(&job.value));
        let _worker = tidy.worker().concurrency(1).start(handler);
        let is_done = async {
            while client
                .queues()
                .stat("tidy", "")
                .await
                .expect("it exists")
                .acknowledged
                == 0
            {}
        };
        timeout(s(60), is_done)
            .await
            .expect("the second message is handled");
        for allowed in [
            step().delete("event/over").delete("event/unused"),
            step()
                .cancel_if_delayed("then", "event/open")
                .delete("event/open"),
            step()
                .fan_in("open", (1, 2), &then, message())
                .delete("fan-in/open"),
        ] {
            allowed.commit().await.expect("a commit");
        }
    });
}
