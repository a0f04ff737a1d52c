//! Tests partitioned queues: relaying between partitions, queue definitions, adding partitions, and
//! refused settings.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate_client::{
    Binding, Client, Consumer, Delivery, DeliveryOrder, Error, Forward, Job, Json, Message,
    NewQueue, Outcome, QueueOptions, QueueSettings, Quotas, Reason, Retain, Start,
    SubscriptionOptions, SubscriptionSettings, partition_of,
};
use tokio::time::timeout;

use super::{pin_shard, shards, start};
use crate::harness::{Cluster, poll_until, runtime, s};

fn on_one_node(test: impl AsyncFnOnce(&Cluster, Client)) {
    let cluster = Cluster::start(1, &[]);
    runtime().block_on(test(&cluster, cluster.client(s(120))));
}

/// Creates the queue `q`, with a shard for each partition.
async fn create(client: &Client, partitions: u32, new: impl Into<NewQueue>) {
    let NewQueue {
        default_subscription,
        settings,
    } = new.into();
    let queues = client.queues();
    queues
        .create_partitioned("q", partitions, 0, default_subscription, settings)
        .await
        .expect("a queue");
}

/// Publishes to `partition` in a transaction. The transaction commits in the client's own
/// partition, and the message is relayed from there.
async fn publish(client: Client, partition: u32, value: u32) -> Result<(), Error> {
    let message = Message::new(value).partition(partition);
    client
        .transaction()
        .publish(&client.queue::<u32>("q"), message)
        .commit()
        .await
        .map(drop)
}

async fn attach(client: &Client, queue: &str) -> Consumer<u32, Json> {
    client
        .queue(queue)
        .consumer()
        .attach()
        .await
        .expect("a consumer")
}

async fn next_delivery(consumer: &mut Consumer<u32, Json>) -> Delivery<u32> {
    timeout(s(60), consumer.next())
        .await
        .expect("a message in time")
        .expect("no end")
        .expect("a delivery")
}

async fn receive_and_ack(consumer: &mut Consumer<u32, Json>) -> u32 {
    let delivery = next_delivery(consumer).await;
    let value = delivery.value;
    delivery.ack().await.expect("it is held");
    value
}

/// The length of `q`, and its messages in transit.
async fn length_and_in_transit(client: &Client) -> (u64, u64) {
    let (stat, in_transit) = client
        .queues()
        .stat_with_transit("q", "default")
        .await
        .expect("counts");
    (stat.length, in_transit)
}

async fn until_counts(client: &Client, length: u64, in_transit: u64) {
    let wanted = (length, in_transit);
    let reached = async {
        while length_and_in_transit(client).await != wanted {
            tokio::time::sleep(s(1) / 20).await;
        }
    };
    assert!(
        timeout(s(60), reached).await.is_ok(),
        "{:?} instead of {wanted:?}",
        length_and_in_transit(client).await
    );
}

#[track_caller]
fn assert_refused<T: Debug>(result: Result<T, Error>, reason: &Reason, phrase: &str) {
    let error = result.expect_err(phrase);
    assert!(
        error.reason() == Some(reason) && error.to_string().contains(phrase),
        "{phrase}: {error:?}"
    );
}

#[test]
fn publish_to_a_full_partition_waits_for_space_without_delaying_other_partitions() {
    on_one_node(async |_, client| {
        create(
            &client,
            3,
            QueueSettings {
                max_length: Some(1),
                ..QueueSettings::default()
            },
        )
        .await;
        publish(client.clone(), 1, 10).await.expect("there is room");
        assert_eq!(length_and_in_transit(&client.partition(1)).await, (1, 0));

        let waiting = tokio::spawn(publish(client.clone(), 1, 11));
        until_counts(&client, 1, 1).await;
        let impatient = publish(client.with_timeout(s(5)), 1, 12).await;
        assert_matches!(impatient, Err(Error::Unknown { .. }));
        publish(client.clone(), 2, 20)
            .await
            .expect("another partition has room");
        until_counts(&client, 2, 2).await;
        assert!(!waiting.is_finished(), "it was answered before it arrived");
        assert_refused(
            publish(client.partition(1), 1, 13).await,
            &Reason::QueueFull,
            "",
        );

        let mut consumer = attach(&client.partition(1), "q").await;
        for value in 10..=12 {
            assert_eq!(receive_and_ack(&mut consumer).await, value);
        }
        waiting.await.expect("no panic").expect("it has arrived");
        until_counts(&client, 1, 0).await;
    });
}

#[test]
fn full_queue_does_not_delay_messages_routed_by_subject_to_another_queue() {
    on_one_node(async |_, client| {
        let small = |route: &str| QueueSettings {
            routes: vec![route.into()],
            max_length: Some(1),
            ..QueueSettings::default()
        };
        client
            .namespaces()
            .add_partitions("default", 2, 0)
            .await
            .expect("partitions");
        client
            .queues()
            .create("q", small("a.>"))
            .await
            .expect("a queue");
        client
            .queues()
            .create("other", small("b.>"))
            .await
            .expect("a queue");
        let route = |subject: &str, value: u32| {
            client
                .partition(1)
                .transaction()
                .route(Message::new(value).subject(subject))
        };
        route("a.x", 1).commit().await.expect("there is room");
        // The transaction may be rejected or may block: a full target queue can be noticed before
        // the commit or after it.
        let mut blocked = tokio::spawn(route("a.x", 2).commit());
        assert!(
            !matches!(timeout(s(3), &mut blocked).await, Ok(Ok(Ok(_)))),
            "the queue is full"
        );
        route("b.x", 3)
            .commit()
            .await
            .expect("the other queue has room");
        assert_eq!(
            receive_and_ack(&mut attach(&client, "other").await).await,
            3
        );
    });
}

#[test]
fn full_queue_does_not_delay_messages_that_an_exchange_routes_to_another_queue() {
    on_one_node(async |_, client| {
        client
            .namespaces()
            .add_partitions("default", 2, 0)
            .await
            .expect("partitions");
        for queue in ["q", "other"] {
            let small = QueueSettings {
                max_length: Some(1),
                ..QueueSettings::default()
            };
            client.queues().create(queue, small).await.expect("a queue");
            client
                .topology()
                .bind(Binding::new("amq.direct", queue, queue))
                .await
                .expect("a binding");
        }
        let via = |exchange: &str, key: &str, value: u32| {
            let message = Message::new(value.to_string().into()).subject(key);
            client
                .partition(1)
                .transaction()
                .publish_via(exchange, message, "application/json")
                .commit()
        };
        assert_refused(
            via("amq.dierct", "q", 0).await,
            &Reason::UnknownExchange,
            "amq.dierct",
        );
        assert_refused(
            via("amq.direct", "nowhere", 0).await,
            &Reason::Unroutable,
            "nowhere",
        );
        via("amq.direct", "q", 1).await.expect("there is room");
        let blocked = tokio::spawn(via("amq.direct", "q", 2));
        tokio::time::sleep(s(1)).await;
        via("amq.direct", "other", 3)
            .await
            .expect("the other queue has room");
        assert_eq!(
            receive_and_ack(&mut attach(&client, "other").await).await,
            3
        );
        assert!(!blocked.is_finished(), "it was answered before it arrived");
        let mut consumer = attach(&client, "q").await;
        assert_eq!(
            [
                receive_and_ack(&mut consumer).await,
                receive_and_ack(&mut consumer).await
            ],
            [1, 2]
        );
    });
}

#[test]
fn dead_letters_of_every_partition_reach_an_unpartitioned_queue() {
    on_one_node(async |_, client| {
        client
            .queues()
            .create("dead", NewQueue::default())
            .await
            .expect("a queue");
        let forward = Forward {
            parked: Some("dead".into()),
            ..Forward::default()
        };
        create(
            &client,
            3,
            SubscriptionSettings {
                forward,
                ..SubscriptionSettings::default()
            },
        )
        .await;
        let mut consumer = attach(&client, "q").await;
        let mut dead = attach(&client, "dead").await;
        for partition in 0..3 {
            publish(client.clone(), partition, partition)
                .await
                .expect("a receipt");
            let delivery = next_delivery(&mut consumer).await;
            assert_eq!(delivery.partition(), Some(partition));
            delivery
                .settle(Outcome::park("broken"))
                .await
                .expect("it is held");
            assert_eq!(receive_and_ack(&mut dead).await, partition);
        }
        assert_eq!(
            client
                .queues()
                .stat("dead", "default")
                .await
                .expect("counts")
                .length,
            0
        );
    });
}

#[test]
fn transaction_that_publishes_to_an_unknown_queue_is_rejected_without_effect() {
    on_one_node(async |_, client| {
        create(&client, 2, NewQueue::default()).await;
        client
            .queues()
            .create("invoices", NewQueue::default())
            .await
            .expect("a queue");
        publish(client.clone(), 1, 7).await.expect("a receipt");
        let mut consumer = attach(&client, "q").await;
        let delivery = next_delivery(&mut consumer).await;
        let step = |to: &str| {
            client
                .transaction()
                .ack(&delivery)
                .publish(&client.queue::<u32>(to), 8)
        };
        assert_refused(
            step("invoces").commit().await,
            &Reason::UnknownQueue,
            "invoces",
        );
        assert_eq!(length_and_in_transit(&client).await, (1, 0));
        step("invoices")
            .commit()
            .await
            .expect("the lease is still held");
        assert_eq!(length_and_in_transit(&client).await, (0, 0));
        assert_eq!(
            receive_and_ack(&mut attach(&client, "invoices").await).await,
            8
        );
    });
}

#[test]
fn partition_catches_up_on_subscription_changes_and_messages_after_an_outage() {
    let mut cluster = start(2, &[]);
    let rt = runtime();
    let client = cluster.client(s(120));
    let impatient = client.with_timeout(s(3));
    let settings = SubscriptionSettings::default();
    rt.block_on(create(&client, 2, NewQueue::default()));
    let create_gone = async |client: &Client| {
        client
            .queues()
            .create_partitioned("gone", 2, 0, Default::default(), Default::default())
            .await
    };
    rt.block_on(create_gone(&client)).expect("a queue");
    pin_shard(&cluster, 1, [2, 3, 4]);
    let mut consumer = rt.block_on(attach(&client, "q"));
    [3, 4].into_iter().for_each(|index| cluster.kill(index));

    let has = |count| {
        let listed = rt.block_on(client.partition(0).subscriptions("q").list());
        (listed.ok()?.len() == count).then_some(())
    };
    let created = rt.block_on(impatient.subscriptions("q").create(
        "brief",
        &settings,
        Start::Latest,
    ));
    assert_matches!(created, Err(Error::Unknown { .. }));
    poll_until("partition 0 has it", s(60), || has(2));
    // If these three subscription changes reached a partition out of order, `brief` would be left
    // behind there.
    let subscriptions = client.subscriptions("q");
    drop(rt.spawn(async move { subscriptions.delete("brief").await }));
    poll_until("partition 0 has deleted it", s(60), || has(1));
    let subscriptions = client.subscriptions("q");
    let audit = rt.spawn(async move {
        subscriptions
            .create("audit", &settings, Start::Latest)
            .await
    });
    poll_until("partition 0 has the next", s(60), || has(2));
    drop(rt.block_on(impatient.queues().delete("gone")));
    poll_until("partition 0 has deleted it", s(60), || {
        rt.block_on(client.queues().partitions("gone")).err()
    });
    // Recreating the queue must fail until its deletion has reached partition 1, or new messages
    // could enter the old queue there.
    rt.block_on(create_gone(&impatient))
        .expect_err("the deletion is still on its way");
    assert_refused(
        rt.block_on(client.queues().partitions("gone")),
        &Reason::UnknownQueue,
        "gone",
    );
    let relayed = rt.spawn(publish(client.clone(), 1, 11));
    rt.block_on(async {
        publish(client.clone(), 0, 1)
            .await
            .expect("partition 0 is available");
        assert_eq!(receive_and_ack(&mut consumer).await, 1);
        impatient
            .queues()
            .stat("q", "default")
            .await
            .expect_err("a missing partition is not zero");
    });
    assert!(
        !audit.is_finished() && !relayed.is_finished(),
        "both wait for partition 1"
    );

    cluster.restart(3);
    rt.block_on(async {
        audit
            .await
            .expect("no panic")
            .expect("every partition has it");
        relayed.await.expect("no panic").expect("it has arrived");
        assert_eq!(receive_and_ack(&mut consumer).await, 11);
        create_gone(&client).await.expect("the name is free");
        let all = client
            .partition(1)
            .subscriptions("q")
            .list()
            .await
            .expect("a list");
        let names: BTreeSet<_> = all.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["audit", "default"].into());
    });
}

#[test]
fn one_shard_holds_a_queue_with_1024_partitions() {
    on_one_node(async |cluster, client| {
        let queues = client.queues();
        let all = 0..200_u32;
        let by_key = SubscriptionSettings {
            order: DeliveryOrder::Key,
            ..SubscriptionSettings::default()
        };
        queues
            .create_partitioned("q", 1024, 1, by_key, QueueSettings::default())
            .await
            .expect("a queue");
        assert_eq!(
            (
                queues.partitions("q").await.expect("a count"),
                shards(cluster).len()
            ),
            (1024, 1)
        );
        let producer = client
            .queue::<u32>("q")
            .producer()
            .open()
            .await
            .expect("a producer");
        for n in all.clone() {
            drop(
                producer
                    .send(Message::new(n).key(n.to_string()))
                    .await
                    .expect("room"),
            );
        }
        producer.close().await.expect("receipts");
        publish(client.clone(), 1023, all.end)
            .await
            .expect("a receipt");
        assert_eq!(length_and_in_transit(&client).await.0, 201);
        // Give the consumer plenty of credit. With less than one credit per partition, the
        // partitions would take turns, and the test would be slow.
        let consumer = client
            .queue::<u32>("q")
            .consumer()
            .credit(1024)
            .attach()
            .await;
        let mut consumer = consumer.expect("a consumer");
        let mut seen = BTreeSet::new();
        while seen.len() <= all.len() {
            let delivery = next_delivery(&mut consumer).await;
            let n = delivery.value;
            let home = if n == all.end {
                1023
            } else {
                partition_of(n.to_string().as_bytes(), 1024)
            };
            assert_eq!(delivery.partition(), Some(home), "message {n}");
            seen.insert(n);
            delivery.settle_later(Outcome::Ack);
        }
        consumer.settled().await.expect("it is attached");
        assert_eq!(length_and_in_transit(&client.partition(1023)).await, (0, 0));
        assert_refused(
            queues.repartition("q", 1025, 1, true).await,
            &Reason::Invalid,
            "1024",
        );
    });
}

#[test]
fn running_worker_and_producer_use_newly_added_partitions() {
    on_one_node(async |_, client| {
        create(&client, 2, NewQueue::default()).await;
        let queue = client.queue::<u32>("q");
        let (sender, mut handled) = tokio::sync::mpsc::channel(64);
        let worker = queue.worker().start(move |job: Job<u32>| {
            std::future::ready(sender.try_send((job.value, job.partition().unwrap_or(0))))
        });
        let producer = queue.producer().open().await.expect("a producer");
        for count in [2, 4] {
            if count > 2 {
                client
                    .queues()
                    .repartition("q", count, 0, true)
                    .await
                    .expect("more partitions");
            }
            let mut expected = BTreeSet::new();
            for n in count * 100..count * 100 + 16 {
                producer
                    .publish(Message::new(n).key(n.to_string()))
                    .await
                    .expect("a receipt");
                expected.insert((n, partition_of(n.to_string().as_bytes(), count)));
            }
            assert!(
                expected
                    .iter()
                    .any(|(_, partition)| *partition == count - 1)
            );
            while !expected.is_empty() {
                let one = timeout(s(60), handled.recv())
                    .await
                    .expect("a job in time")
                    .expect("a worker");
                assert!(expected.remove(&one), "{one:?} of {count} partitions");
            }
            until_counts(&client, 0, 0).await;
        }
        worker.stop().await.expect("an orderly end");
    });
}

#[test]
fn namespace_is_updated_listed_and_deleted_with_all_its_partitions() {
    on_one_node(async |_, client| {
        let namespaces = client.namespaces();
        let shop = client.in_namespace("shop");
        namespaces
            .create_partitioned("shop", Quotas::default(), 3)
            .await
            .expect("a namespace");
        create(&shop, 3, NewQueue::default()).await;
        for partition in [1, 2] {
            shop.partition(partition)
                .transaction()
                .put("k", "v")
                .commit()
                .await
                .expect("a key");
        }
        let listed = namespaces.list_details().await.expect("a list");
        let names: Vec<_> = listed
            .iter()
            .map(|one| one.namespace.name.as_str())
            .collect();
        assert_eq!(names, ["default", "shop"]);
        for one in [
            &listed[1],
            &namespaces.details("shop").await.expect("it exists"),
        ] {
            assert_eq!((one.namespace.queues, one.namespace.keys), (1, 2));
            assert_eq!(one.partition_shards, [1, 2, 3]);
        }

        namespaces
            .update(
                "shop",
                Quotas {
                    consumers: 1,
                    ..Quotas::default()
                },
                None,
            )
            .await
            .expect("quotas");
        let first = attach(&shop.partition(2), "q").await;
        let second = shop
            .partition(2)
            .queue::<u32>("q")
            .consumer()
            .attach()
            .await;
        assert_refused(second.map(drop), &Reason::QuotaReached, "");
        first.detach().await.expect("an orderly end");

        shop.queues().delete("q").await.expect("it exists");
        for partition in [1, 2] {
            assert_refused(namespaces.delete("shop").await, &Reason::NamespaceInUse, "");
            shop.partition(partition)
                .transaction()
                .delete("k")
                .commit()
                .await
                .expect("it is still there");
        }
        namespaces.delete("shop").await.expect("it is empty");
        assert_eq!(namespaces.list().await.expect("a list").len(), 1);
        assert_refused(
            shop.partition(2).kv().get("k").await,
            &Reason::UnknownNamespace,
            "",
        );
        namespaces
            .create("shop", Quotas::default())
            .await
            .expect("the name is free");
        create(&shop, 3, NewQueue::default()).await;
        publish(shop.clone(), 2, 1)
            .await
            .expect("the relay starts afresh");
        assert_eq!(length_and_in_transit(&shop.partition(2)).await, (1, 0));
    });
}

#[test]
fn partitioned_queue_rejects_settings_that_cannot_be_enforced_across_partitions() {
    #[track_caller]
    fn assert_invalid<T: Debug>(result: Result<T, Error>, phrase: &str) {
        assert_refused(result, &Reason::Invalid, phrase);
    }
    on_one_node(async |_, client| {
        let queues = client.queues();
        let subscriptions = client.subscriptions("q");
        let topology = client.topology();
        let plain = SubscriptionSettings::default();
        let total = SubscriptionSettings {
            order: DeliveryOrder::Total,
            ..plain.clone()
        };
        create(&client, 3, NewQueue::default()).await;

        assert_invalid(
            queues
                .create_partitioned("t", 2, 0, total.clone(), QueueSettings::default())
                .await,
            "total",
        );
        assert_invalid(
            subscriptions.create("t", &total, Start::Latest).await,
            "total",
        );
        assert_invalid(
            subscriptions.create("p", &plain, Start::Position(1)).await,
            "position",
        );
        let none = SubscriptionOptions::default();
        for limit in [none.clone().rate(5, s(1)), none.max_concurrency(5)] {
            assert_invalid(
                subscriptions.set_options("default", &limit).await,
                "partition",
            );
        }
        assert_invalid(
            client
                .queue::<u32>("q")
                .consumer()
                .exclusive()
                .attach()
                .await
                .map(drop),
            "exclusive",
        );
        let mut expiring = QueueOptions::default();
        expiring.expires = Some(s(600));
        assert_invalid(
            topology.replace_options("q", expiring.clone()).await,
            "partition",
        );
        assert_invalid(topology.remove_queue("q", true, false).await, "partition");
        assert_invalid(topology.remove_queue("q", false, true).await, "partition");
        assert_invalid(client.partition(1).queues().delete("q").await, "partition");
        assert_invalid(publish(client.clone(), 3, 0).await, "partition");

        assert_invalid(queues.repartition("q", 2, 0, true).await, "partition");
        assert_invalid(queues.repartition("q", 4, 0, false).await, "remap");
        let retain = Retain {
            latest_per_key: true,
            ..Retain::default()
        };
        let compacted = QueueSettings {
            retain,
            ..QueueSettings::default()
        };
        queues
            .create_partitioned("latest", 2, 0, plain, compacted)
            .await
            .expect("a queue");
        assert_invalid(queues.repartition("latest", 3, 0, true).await, "latest");
        queues.create("total", total).await.expect("a queue");
        assert_invalid(queues.repartition("total", 2, 0, true).await, "total");
        topology
            .declare_queue("expiring", NewQueue::default(), expiring)
            .await
            .expect("a queue");
        assert_invalid(
            queues.repartition("expiring", 2, 0, true).await,
            "partition",
        );

        assert_eq!(queues.partitions("q").await.expect("a count"), 3);
        assert_eq!(
            client
                .partition(2)
                .subscriptions("q")
                .list()
                .await
                .expect("a list")
                .len(),
            1
        );
    });
}
