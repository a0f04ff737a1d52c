//! Fan-ins and events whose steps run in different partitions.

use quorate_client::{Obstacle, StepOutcome, Transaction};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

async fn outcome(transaction: Transaction) -> StepOutcome {
    transaction.commit_with_outcomes().await.unwrap().1[0]
}

#[tokio::test]
async fn fan_in_counts_children_of_any_queue_key_and_partition() {
    let (_cluster, client) = start(3).await;
    create(&client, "plain", 0).await;
    let plain = client.queue::<u32>("plain");
    fill(&client, 3, 3).await;
    let mut consumer = attach(&client, 8).await;
    for _ in 0..3 {
        let child = next(&mut consumer).await;
        let step = client.transaction().ack(&child).fan_in("order", (child.value, 4), &plain, 7);
        let expected = if child.value == 0 { StepOutcome::Kept } else { StepOutcome::Relayed };
        assert_eq!(outcome(step).await, expected);
    }
    let open = Obstacle::FanIn { name: "order".into(), done: 3, of: 4, missing: vec![3], until_ms: 0 };
    assert!(client.subscriptions("plain").explain("default").await.unwrap().contains(&open));
    for expected in [StepOutcome::Delivered, StepOutcome::Duplicate] {
        assert_eq!(outcome(client.transaction().fan_in("order", (3, 4), &plain, 7)).await, expected);
    }
    assert_eq!(length(&client, "plain").await, 1);
}

#[tokio::test]
async fn signal_from_any_partition_wakes_its_waiter_in_the_partition_of_its_key() {
    let (_cluster, client) = start(3).await;
    let queue = client.queue::<u32>("q");
    let mut consumer = attach(&client, 8).await;
    for (number, signaller) in (0..).zip([client.clone(), client.partition(1), client.partition(2)]) {
        let name = format!("paid/{number}");
        let message = Message::new(number).key(key_in(2, 3));
        client.partition(2).transaction().wait_for_event(&name, DAY, &queue, message).commit().await.unwrap();
        assert_eq!(client.queues().stat("q", "").await.unwrap().delayed, 1);
        signaller.transaction().signal(&name, &"ok").commit().await.unwrap();
        let woken = next(&mut consumer).await;
        assert_eq!((woken.value, woken.partition(), woken.timed_out()), (number, Some(2), false));
        assert_eq!(woken.event::<String>().unwrap().as_deref(), Some("ok"));
        woken.ack().await.unwrap();
    }
    assert_eq!(length(&client, "q").await, 0);
}

#[tokio::test]
async fn waiter_and_fan_in_time_out_and_later_steps_are_late() {
    let (cluster, client) = start(3).await;
    let queue = client.queue::<u32>("q");
    let message = |value| Message::new(value).key(key_in(1, 3));
    let waits = client.partition(2).transaction().wait_for_event("paid", DAY, &queue, message(1));
    waits.fan_in_timeout("lines", 2, 2 * DAY, &queue, message(2)).commit().await.unwrap();
    publish(&client, [message(0)]).await;
    let mut consumer = attach(&client, 8).await;
    for value in 0..3 {
        let delivery = next(&mut consumer).await;
        assert_eq!((delivery.value, delivery.partition(), delivery.timed_out()), (value, Some(1), value > 0));
        delivery.ack().await.unwrap();
        cluster.advance(DAY).await;
    }
    assert_eq!(outcome(client.transaction().signal("paid", &1)).await, StepOutcome::Late);
    assert_eq!(outcome(client.transaction().fan_in("lines", (0, 2), &queue, 3)).await, StepOutcome::Late);
    assert_eq!(length(&client, "q").await, 0);
}

#[tokio::test]
async fn step_that_does_not_fit_its_record_is_refused_in_every_partition() {
    let (_cluster, client) = start(3).await;
    let queue = client.queue::<u32>("q");
    client
        .transaction()
        .wait_for_event("e", DAY, &queue, 1)
        .fan_in("f", (0, 2), &queue, 1)
        .commit()
        .await
        .unwrap();
    for local in [client.clone(), client.partition(2)] {
        for unfit in [
            local.transaction().wait_for_event("e", DAY, &queue, 1),
            local.transaction().fan_in("f", (0, 3), &queue, 1),
        ] {
            let result = unfit.commit().await;
            assert!(matches!(result, Err(Error::Config(_))), "{result:?}");
        }
        let missing = client.queue::<u32>("missing");
        refused(
            local.transaction().wait_for_event("other", DAY, &missing, 1).commit().await,
            &Reason::UnknownQueue,
        );
    }
}
