//! Tests fan-ins and events whose transactions run in different partitions.

use std::assert_matches;

use quorate_client::{
    Job, MessageState, Obstacle, Quotas, StepOutcome, SubscriptionOptions, Transaction,
};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

async fn commit_for_outcome(transaction: Transaction) -> StepOutcome {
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
        let step = client
            .transaction()
            .ack(&child)
            .fan_in("order", (child.value, 4), &plain, 7);
        let expected = if child.value == 0 {
            StepOutcome::Kept
        } else {
            StepOutcome::Relayed
        };
        assert_eq!(commit_for_outcome(step).await, expected);
    }
    let open = Obstacle::FanIn {
        name: "order".into(),
        done: 3,
        of: 4,
        missing: vec![3],
        until_ms: 0,
    };
    assert!(
        client
            .subscriptions("plain")
            .explain("default")
            .await
            .unwrap()
            .contains(&open)
    );
    for expected in [StepOutcome::Delivered, StepOutcome::Duplicate] {
        assert_eq!(
            commit_for_outcome(client.transaction().fan_in("order", (3, 4), &plain, 7)).await,
            expected
        );
    }
    assert_eq!(length(&client, "plain").await, 1);
}

#[tokio::test]
async fn signal_from_any_partition_wakes_its_waiter_in_the_partition_of_its_key() {
    let (_cluster, client) = start(3).await;
    let queue = client.queue::<u32>("q");
    let mut consumer = attach(&client, 8).await;
    for (number, signaller) in (0..).zip([client.clone(), client.partition(1), client.partition(2)])
    {
        let name = format!("paid/{number}");
        let message = Message::new(number).key(key_in(2, 3));
        client
            .partition(2)
            .transaction()
            .wait_for_event(&name, DAY, &queue, message)
            .commit()
            .await
            .unwrap();
        assert_eq!(client.queues().stat("q", "").await.unwrap().delayed, 1);
        signaller
            .transaction()
            .signal(&name, &"ok")
            .commit()
            .await
            .unwrap();
        let woken = next(&mut consumer).await;
        assert_eq!(
            (woken.value, woken.partition(), woken.timed_out()),
            (number, Some(2), false)
        );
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
    let waits = client
        .partition(2)
        .transaction()
        .wait_for_event("paid", DAY, &queue, message(1));
    waits
        .fan_in_timeout("lines", 2, 2 * DAY, &queue, message(2))
        .commit()
        .await
        .unwrap();
    publish(&client, [message(0)]).await;
    let mut consumer = attach(&client, 8).await;
    for value in 0..3 {
        let delivery = next(&mut consumer).await;
        assert_eq!(
            (delivery.value, delivery.partition(), delivery.timed_out()),
            (value, Some(1), value > 0)
        );
        delivery.ack().await.unwrap();
        cluster.advance(DAY).await;
    }
    assert_eq!(
        commit_for_outcome(client.transaction().signal("paid", &1)).await,
        StepOutcome::Late
    );
    assert_eq!(
        commit_for_outcome(client.transaction().fan_in("lines", (0, 2), &queue, 3)).await,
        StepOutcome::Late
    );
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
            assert_matches!(result, Err(Error::Config(_)));
        }
        assert_refused(
            local
                .transaction()
                .cancel_if_delayed("missing", "event/e")
                .commit()
                .await,
            &Reason::UnknownQueue,
        );
        let missing = client.queue::<u32>("missing");
        assert_refused(
            local
                .transaction()
                .wait_for_event("other", DAY, &missing, 1)
                .commit()
                .await,
            &Reason::UnknownQueue,
        );
    }
}

#[tokio::test]
async fn timeout_is_refused_if_its_queue_would_not_take_it() {
    let (_cluster, client) = start(2).await;
    for local in [client.clone(), client.partition(1)] {
        let set = |queue, message| {
            local
                .transaction()
                .fan_in_timeout("f", 2, DAY, &client.queue::<u32>(queue), message)
                .commit()
        };
        assert_refused(set("missing", Message::new(1)).await, &Reason::UnknownQueue);
        assert_refused(
            set("q", Message::new(1).priority(1)).await,
            &Reason::Invalid,
        );
    }
}

#[tokio::test]
async fn timeouts_of_begun_fan_ins_count_against_the_quota() {
    let (_cluster, client) = start(2).await;
    let queue = client.queue::<String>("q");
    client
        .transaction()
        .fan_in("f", (0, 2), &queue, String::new())
        .commit()
        .await
        .unwrap();
    let quotas = Quotas {
        bytes: 10,
        ..Quotas::default()
    };
    client
        .namespaces()
        .update("default", quotas, None)
        .await
        .unwrap();
    let timeout = client
        .transaction()
        .fan_in_timeout("f", 2, DAY, &queue, "x".repeat(40_000));
    assert_refused(timeout.commit().await, &Reason::QuotaReached);
}

#[tokio::test]
async fn name_takes_a_key_where_its_steps_run_until_it_is_deleted_there() {
    let (_cluster, client) = start(2).await;
    client
        .namespaces()
        .set_key_quotas("default", Some(1), None)
        .await
        .unwrap();
    let queue = client.queue::<u32>("q");
    let local = client.partition(1);
    let run = |name| local.transaction().fan_in(name, (0, 1), &queue, 1).commit();
    for _ in 0..2 {
        run("a").await.unwrap();
        local
            .transaction()
            .delete("fan-in/a")
            .commit()
            .await
            .unwrap();
    }
    assert_eq!(length(&client, "q").await, 2);
    run("a").await.unwrap();
    client
        .transaction()
        .delete("fan-in/a")
        .commit()
        .await
        .unwrap();
    assert_refused(run("b").await, &Reason::QuotaReached);
}

#[tokio::test]
async fn waiter_without_a_key_may_use_a_queue_with_fewer_partitions_and_wait_again() {
    let (_cluster, client) = start(4).await;
    create(&client, "two", 2).await;
    for _ in 0..2 {
        let anew = client.partition(3).transaction().delete("event/e");
        anew.wait_for_event("e", DAY, &client.queue::<u32>("two"), 1)
            .commit()
            .await
            .unwrap();
        assert_eq!(
            commit_for_outcome(client.transaction().signal("e", &1)).await,
            StepOutcome::Delivered
        );
        let mut consumer = client
            .queue::<u32>("two")
            .consumer()
            .attach()
            .await
            .unwrap();
        next(&mut consumer).await.ack().await.unwrap();
        consumer.detach().await.unwrap();
    }
}

#[tokio::test]
async fn status_follows_a_signalled_waiter_to_its_partition() {
    let (_cluster, client) = start(2).await;
    publish(&client, [Message::new(0).partition(1)]).await;
    let options = SubscriptionOptions::default().keep_status(DAY);
    client
        .subscriptions("q")
        .set_options("default", &options)
        .await
        .unwrap();
    let queue = client.queue::<u32>("q");
    let waiter =
        client
            .transaction()
            .wait_for_event("e", DAY, &queue, Message::new(1).partition(1));
    waiter.commit().await.unwrap();
    let full = QueueSettings {
        max_length: Some(1),
        ..QueueSettings::default()
    };
    client.queues().update("q", &full, 1).await.unwrap();
    let signal = client.transaction().signal("e", &1).commit();
    let work = async {
        until(async || client.queues().stat_with_transit("q", "").await.unwrap().1 == 1).await;
        assert_eq!(
            queue.status("event/e").await.unwrap().unwrap().state,
            MessageState::Delayed
        );
        let mut consumer = attach(&client, 8).await;
        for _ in 0..2 {
            next(&mut consumer).await.ack().await.unwrap();
        }
    };
    let (status, signalled, ()) = tokio::join!(
        within_timeout(queue.wait("event/e", TEST_TIMEOUT)),
        within_timeout(signal),
        within_timeout(work)
    );
    signalled.unwrap();
    assert_eq!(status.unwrap().unwrap().position, 2);
}

#[tokio::test]
async fn message_of_a_fan_in_keeps_its_place_among_the_steps_of_its_key() {
    for partitions in [0, 2] {
        let (_cluster, client) = start(2).await;
        create(&client, "next", partitions).await;
        let keyed = |value| Message::new(value).key(key_in(1, 2));
        publish(&client, (0..10).map(|n| keyed(2 * n))).await;
        let target = client.queue::<u32>("next");
        let mut consumer = target.consumer().attach().await.unwrap();
        let _worker = client
            .queue::<u32>("q")
            .worker()
            .start(move |job: Job<u32>| {
                let step = job.transaction().publish(&target, keyed(job.value));
                std::future::ready(step.fan_in(
                    &job.value.to_string(),
                    (0, 1),
                    &target,
                    keyed(job.value + 1),
                ))
            });
        for value in 0..20 {
            let delivery = next(&mut consumer).await;
            assert_eq!(delivery.value, value);
            delivery.ack().await.unwrap();
        }
    }
}

#[tokio::test]
async fn step_that_deletes_its_name_first_is_checked_like_any_other() {
    let (_cluster, client) = start(2).await;
    let anew = || client.partition(1).transaction().delete("event/e");
    let missing = client.queue::<u32>("missing");
    assert_refused(
        anew().wait_for_event("e", DAY, &missing, 1).commit().await,
        &Reason::UnknownQueue,
    );
}

#[tokio::test]
async fn steps_behind_a_fan_in_for_a_full_queue_keep_their_leases() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let lease = Duration::from_secs(4);
    let settings = SubscriptionSettings {
        lease: Some(lease),
        ..SubscriptionSettings::default()
    };
    client
        .queues()
        .create_partitioned("q", 2, 1, settings, QueueSettings::default())
        .await
        .unwrap();
    create_with_full_partition(&client, "next", 4).await;
    let keyed = |value| Message::new(value).key(key_in(1, 2));
    publish(&client, (0..3).map(keyed)).await;
    let target = client.queue::<u32>("next");
    // The first job's commit blocks on the full queue, while another job waits in the worker's
    // buffer.
    let handler = |jobs: Vec<Job<u32>>| {
        std::future::ready(match jobs[0].value {
            0 => client.transaction().fan_in("f", (0, 1), &target, keyed(0)),
            _ => client
                .transaction()
                .publish(&target, keyed(jobs[0].attempt)),
        })
    };
    let test = async {
        tokio::time::sleep(lease * 3 / 2).await;
        let mut consumer = target.consumer().attach().await.unwrap();
        for value in [u32::MAX; 4].into_iter().chain([0, 1, 1]) {
            let delivery = next(&mut consumer).await;
            assert_eq!(delivery.value, value);
            delivery.ack().await.unwrap();
        }
    };
    let worker = client
        .queue::<u32>("q")
        .worker()
        .prefetch(7)
        .batches(1, Duration::ZERO);
    within_timeout(worker.run_until(Box::pin(test), handler))
        .await
        .unwrap();
}

#[tokio::test]
async fn signal_that_follows_a_step_does_not_overtake_its_deletion_of_the_name() {
    let (_cluster, client) = start(2).await;
    create(&client, "charges", 0).await;
    let charges = client.queue::<u32>("charges");
    let mut consumer = charges.consumer().attach().await.unwrap();
    let step = move |job: Job<u32>| {
        std::future::ready(
            job.local()
                .transaction()
                .delete("event/e")
                .publish(&charges, 1),
        )
    };
    let _worker = client.queue::<u32>("q").worker().start(step);
    client.transaction().signal("e", &0).commit().await.unwrap();
    for _ in 0..10 {
        publish(&client, [Message::new(0).partition(1)]).await;
        let charge = next(&mut consumer).await;
        assert_eq!(
            commit_for_outcome(client.transaction().ack(&charge).signal("e", &1)).await,
            StepOutcome::Kept
        );
    }
}

#[tokio::test]
async fn waiter_of_a_limited_queue_is_delivered_whatever_its_size_or_shows_as_cancelled() {
    let (_cluster, client) = start(2).await;
    let limited = QueueSettings {
        max_bytes: Some(20),
        ..QueueSettings::default()
    };
    client.queues().update("q", &limited, 1).await.unwrap();
    let options = SubscriptionOptions::default().keep_status(DAY);
    client
        .subscriptions("q")
        .set_options("default", &options)
        .await
        .unwrap();
    let queue = client.queue::<u32>("q");
    for name in ["woken", "cancelled"] {
        let waiter =
            client
                .transaction()
                .wait_for_event(name, DAY, &queue, Message::new(1).partition(1));
        waiter.commit().await.unwrap();
    }
    client
        .queues()
        .cancel("q", "event/cancelled")
        .await
        .unwrap();
    assert_eq!(
        queue
            .status("event/cancelled")
            .await
            .unwrap()
            .unwrap()
            .state,
        MessageState::Done
    );
    assert_eq!(
        commit_for_outcome(client.transaction().signal("woken", &1)).await,
        StepOutcome::Delivered
    );
    assert_eq!(length(&client, "q").await, 1);
}

#[tokio::test]
async fn children_do_not_overtake_their_parents_deletion_of_a_new_or_open_name() {
    let (_cluster, client) = start(2).await;
    create(&client, "lines", 0).await;
    let lines = client.queue::<u32>("lines");
    let mut consumer = lines.consumer().attach().await.unwrap();
    let _worker = client
        .queue::<u32>("q")
        .worker()
        .start(move |job: Job<u32>| {
            std::future::ready(
                job.local()
                    .transaction()
                    .delete(&format!("fan-in/{}", job.value))
                    .publish(&lines, 1),
            )
        });
    let queue = client.queue::<u32>("q");
    for name in (0..20).map(|round| round / 2) {
        let child = || {
            client
                .transaction()
                .fan_in(&name.to_string(), (0, 2), &queue, 0)
        };
        publish(&client, [Message::new(name).partition(1)]).await;
        assert_eq!(
            commit_for_outcome(child().ack(&next(&mut consumer).await)).await,
            StepOutcome::Kept
        );
        // Wait for the worker's deletion of the fan-in to arrive. Relaying keeps order, so this
        // later commit returns only after the deletion has been applied.
        client
            .partition(1)
            .transaction()
            .signal("later", &1)
            .commit()
            .await
            .unwrap();
        assert_eq!(commit_for_outcome(child()).await, StepOutcome::Duplicate);
    }
}

#[tokio::test]
async fn cancel_from_any_partition_does_not_overtake_its_waiter() {
    let (_cluster, client) = start(3).await;
    create(&client, "checks", 0).await;
    let checks = client.queue::<u32>("checks");
    let mut consumer = checks.consumer().attach().await.unwrap();
    let target = checks.clone();
    let _worker = client
        .queue::<u32>("q")
        .worker()
        .start(move |job: Job<u32>| {
            let waits = job
                .transaction()
                .wait_for_event(&job.value.to_string(), DAY, &target, 0);
            std::future::ready(waits.publish(&target, 1))
        });
    for name in 0..20 {
        publish(&client, [Message::new(name).partition(1)]).await;
        let check = next(&mut consumer).await;
        let id = format!("event/{name}");
        if name % 2 == 0 {
            client.queues().cancel("checks", id.as_str()).await.unwrap();
        } else {
            client
                .partition(2)
                .transaction()
                .cancel_if_delayed("checks", id.as_str())
                .commit()
                .await
                .unwrap();
        }
        let signal = client
            .transaction()
            .ack(&check)
            .signal(&name.to_string(), &1);
        assert_eq!(commit_for_outcome(signal).await, StepOutcome::Late);
    }
}

#[tokio::test]
async fn deletion_does_not_overtake_a_signal() {
    let (_cluster, client) = start(2).await;
    for name in ["receipts", "ship"] {
        create(&client, name, 0).await;
    }
    let receipts = client.queue::<u32>("receipts");
    let mut consumer = receipts.consumer().attach().await.unwrap();
    let step = move |job: Job<u32>| {
        std::future::ready(job.transaction().signal("e", &1).publish(&receipts, 1))
    };
    let _worker = client.queue::<u32>("q").worker().start(step);
    for _ in 0..20 {
        client
            .transaction()
            .wait_for_event("e", DAY, &client.queue::<u32>("ship"), 0)
            .commit()
            .await
            .unwrap();
        publish(&client, [Message::new(0).partition(1)]).await;
        client
            .transaction()
            .ack(&next(&mut consumer).await)
            .delete("event/e")
            .commit()
            .await
            .unwrap();
        assert_eq!(client.queues().stat("ship", "").await.unwrap().delayed, 0);
    }
}

#[tokio::test]
async fn cancel_does_not_overtake_a_step_of_its_own_transaction() {
    let (_cluster, client) = start(2).await;
    let wait = |name| {
        client
            .transaction()
            .wait_for_event(name, DAY, &client.queue::<u32>("q"), 1)
    };
    let result = wait("a").cancel_if_delayed("q", "event/a").commit().await;
    assert_matches!(result, Err(Error::Config(_)));
    for name in ["a", "b"] {
        wait(name).commit().await.unwrap();
    }
    let paid = client
        .transaction()
        .signal("a", &1)
        .cancel_if_delayed("q", "event/a");
    assert_eq!(commit_for_outcome(paid).await, StepOutcome::Delivered);
    let cancelled = client
        .transaction()
        .cancel_if_delayed("q", "event/b")
        .signal("b", &1);
    assert_eq!(commit_for_outcome(cancelled).await, StepOutcome::Late);
}
