//! Tests that administrative operations on a partitioned queue act on all its partitions, or are
//! refused.

use std::assert_matches;

use quorate_client::{Cron, MessageState, Obstacle, Peek, Selector, Start};

use super::*;

#[tokio::test]
async fn queue_admin_operations_aggregate_over_partitions() {
    let (_cluster, client) = start(3).await;
    create(&client, "plain", 0).await;
    let queues = client.queues();
    let subscriptions = client.subscriptions("q");
    assert_eq!(
        subscriptions
            .explain("")
            .await
            .unwrap()
            .iter()
            .filter(|it| **it == Obstacle::Empty)
            .count(),
        1
    );
    fill(&client, 3, 7).await;
    assert_eq!(
        (
            queues.partitions("q").await.unwrap(),
            queues.partitions("plain").await.unwrap()
        ),
        (3, 0)
    );
    assert_eq!(
        client
            .namespaces()
            .details("default")
            .await
            .unwrap()
            .partition_shards,
        [0; 3]
    );
    for stat in [
        queues.stat("q", "").await.ok(),
        queues.show("q").await.unwrap().stat,
        queues.list().await.unwrap()[1].stat,
        client.topology().queue("q").await.unwrap().info.stat,
        Some(subscriptions.list().await.unwrap()[0].stat),
    ] {
        assert_eq!(stat.unwrap().length, 7);
    }
    assert_eq!(
        client
            .partition(0)
            .queues()
            .show("q")
            .await
            .unwrap()
            .stat
            .unwrap()
            .length,
        3
    );
    assert_matches!(
        subscriptions.explain("").await.unwrap()[..],
        [Obstacle::NoConsumer { .. }]
    );
    assert!(queues.check("q").await.unwrap().warnings.is_empty());
    assert_eq!(subscriptions.options().await.unwrap().len(), 1);
    let at_one = Selector {
        from_position: 1,
        ..Selector::default()
    };
    for result in [
        queues.peek("q", &Peek::default()).await.map(drop),
        queues.trace("q", 1).await.map(drop),
        queues.cancel("q", 1).await,
        queues
            .read("q", Start::Position(1), 0, false)
            .next()
            .await
            .unwrap()
            .map(drop),
        subscriptions.seek("", Start::Position(1)).await.map(drop),
        subscriptions.redrive("", &at_one, 0).await.map(drop),
        client
            .move_parked("q", "plain")
            .corrected(1, "2")
            .run()
            .await,
    ] {
        assert_eq!(result.unwrap_err().partitions(), Some(3));
    }
    queues.purge("q").await.unwrap();
    assert_eq!(length(&client, "q").await, 0);
    fill(&client, 3, 3).await;
    subscriptions.seek("", Start::Latest).await.unwrap();
    assert_eq!(length(&client, "q").await, 0);
}

#[tokio::test]
async fn message_is_found_by_id_whichever_partition_holds_it() {
    let (cluster, client) = start(3).await;
    let elsewhere = |id: &str| (partition_of(id.as_bytes(), 3) + 1) % 3;
    let delayed = |id| {
        Message::new(1)
            .id(id)
            .key(key_in(elsewhere(id), 3))
            .delay(TEST_TIMEOUT * 10)
    };
    publish(&client, ["a", "b", "c"].map(delayed)).await;
    let queue = client.queue::<u32>("q");
    assert_eq!(
        queue.status("a").await.unwrap().unwrap().state,
        MessageState::Delayed
    );
    assert!(queue.status("z").await.unwrap().is_none());
    assert!(queue.cancel("a").await.unwrap() && !queue.cancel("z").await.unwrap());
    client.queues().cancel("q", "b").await.unwrap();
    assert_refused(
        client.queues().cancel("q", "z").await,
        &Reason::UnknownMessage,
    );
    client
        .queues()
        .reschedule("q", "c", cluster.now())
        .await
        .unwrap();
    assert_eq!(next(&mut attach(&client, 8).await).await.meta.id, "c");
    assert_eq!(length(&client, "q").await, 1);
}

#[tokio::test]
async fn copy_and_move_read_every_source_partition_and_repartition_messages_by_key() {
    let (_cluster, client) = start(3).await;
    create(&client, "two", 2).await;
    let message = |n| Message::new(n).key(key_in(1, 2)).partition(n % 3);
    publish(&client, (0..3).map(message)).await;
    for (copied, more) in [(3, 3..5), (2, 0..0), (0, 0..0)] {
        let mut copying = client.copy("q", "two");
        copying.run().await.unwrap();
        assert_eq!(copying.copied().messages, copied);
        publish(&client, more.map(message)).await;
    }
    assert_eq!(length(&client.partition(1), "two").await, 5);
    client.queues().purge("q").await.unwrap();
    fill(&client, 3, 3).await;
    let mut consumer = attach(&client, 8).await;
    for redrives in [true, false] {
        for _ in 0..3 {
            next(&mut consumer).await.park("no").await.unwrap();
        }
        if redrives {
            assert_eq!(
                client
                    .subscriptions("q")
                    .redrive("", &Selector::default(), 0)
                    .await
                    .unwrap()
                    .messages,
                3
            );
        }
    }
    let mut moving = client.move_parked("q", "two");
    moving.run().await.unwrap();
    assert_eq!(
        (
            moving.moved(),
            length(&client, "q").await,
            length(&client, "two").await
        ),
        (3, 0, 8)
    );
}

#[tokio::test]
async fn scheduled_message_keeps_its_explicit_partition() {
    let (_cluster, client) = start(2).await;
    let cron = Cron::new("0 2 * * *");
    let queue = client.queue::<u32>("q");
    client
        .schedules()
        .put("nightly", &cron, &queue, Message::new(1).partition(1))
        .await
        .unwrap();
    assert_eq!(
        client.schedules().list().await.unwrap()[0]
            .message
            .meta
            .partition(),
        Some(1)
    );
}
