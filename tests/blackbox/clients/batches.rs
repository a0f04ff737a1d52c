//! Tests workers that handle several messages at once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{Client, DeliveryOrder, Job, SubscriptionSettings};
use tokio::sync::oneshot;

use crate::harness::{Cluster, poll_until, runtime, s};

/// The (value, attempt) pairs passed to each handler call.
type Calls = Arc<Mutex<Vec<Vec<(u64, u32)>>>>;

async fn create_numbers_queue(
    client: &Client,
    order: DeliveryOrder,
    numbers: std::ops::RangeInclusive<u64>,
) {
    let settings = SubscriptionSettings {
        order,
        max_attempts: Some(2),
        backoff: Some((Duration::from_millis(1), Duration::from_millis(1))),
        ..SubscriptionSettings::default()
    };
    client
        .queues()
        .create("numbers", settings)
        .await
        .expect("a queue");
    let numbers_queue = client.queue::<u64>("numbers");
    let mut transaction = client.transaction();
    for number in numbers {
        transaction = transaction.publish(&numbers_queue, number);
    }
    transaction.commit().await.expect("all at once");
}

/// Only the bad message is charged a failed attempt. In an ordered queue, nothing overtakes it.
#[test]
fn failed_batch_is_retried_one_message_at_a_time() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        for order in [DeliveryOrder::None, DeliveryOrder::Total] {
            create_numbers_queue(&client, order, 1..=20).await;
            let calls = Calls::default();
            let (stop, stopped) = oneshot::channel::<()>();
            let noted = calls.clone();
            let worker = client
                .queue::<u64>("numbers")
                .worker()
                .batches(10, Duration::from_millis(200));
            let handler = move |jobs: Vec<Job<u64>>| {
                noted
                    .lock()
                    .push(jobs.iter().map(|job| (job.value, job.attempt)).collect());
                async move {
                    match jobs.iter().find(|job| job.value == 7) {
                        Some(seven) => Err(format!("no {}", seven.value)),
                        None => Ok(()),
                    }
                }
            };
            let work = tokio::spawn(worker.run_until(stopped, handler));
            let is_left = || {
                (cluster.stat("numbers", "length") == cluster.stat("numbers", "parked"))
                    .then_some(())
            };
            poll_until("all but one to be done", s(20), is_left);
            drop(stop);
            work.await.expect("no panic").expect("an orderly end");

            let calls = std::mem::take(&mut *calls.lock());
            assert_eq!(
                calls[0],
                (1..=10).map(|number| (number, 1)).collect::<Vec<_>>(),
                "{order:?}"
            );
            assert_eq!(calls[7], [(7, 1)], "alone: {calls:?}");
            let others = calls.iter().flatten().filter(|(number, _)| *number != 7);
            assert!(
                others.clone().all(|(_, attempt)| *attempt == 1),
                "{order:?}: {calls:?}"
            );
            assert_eq!(cluster.stat("numbers", "parked"), 1);
            if order == DeliveryOrder::Total {
                let gave_up = calls
                    .iter()
                    .position(|call| call.contains(&(7, 2)))
                    .expect("another attempt");
                let after_it = |call: &Vec<(u64, u32)>| call.iter().any(|(number, _)| *number > 7);
                assert!(
                    !calls[1..gave_up].iter().any(after_it),
                    "nothing overtakes it: {calls:?}"
                );
            }
            client
                .queues()
                .delete("numbers")
                .await
                .expect("it is deleted");
        }
    });
}

/// The whole batch is acknowledged atomically with the messages that its handler publishes.
#[test]
fn a_batch_is_committed_in_one_transaction() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        create_numbers_queue(&client, DeliveryOrder::None, 1..=30).await;
        client
            .queues()
            .create("sums", SubscriptionSettings::default())
            .await
            .expect("a queue");
        let sums = client.raw_queue("sums");
        let worker = client
            .queue::<u64>("numbers")
            .worker()
            .batches(30, Duration::from_millis(500));
        let work = tokio::spawn(worker.run(move |jobs: Vec<Job<u64>>| {
            let sum: u64 = jobs.iter().map(|job| job.value).sum();
            let done = jobs[0]
                .transaction()
                .publish(&sums, Bytes::from(sum.to_string()));
            async move { done }
        }));
        poll_until("all to be done", s(20), || {
            (cluster.stat("numbers", "length") == 0).then_some(())
        });
        work.abort();
    });
    let sums = cluster
        .quorate(&["receive", "sums", "--wait", "300ms", "--body"])
        .ok()
        .stdout;
    assert_eq!(sums, "465\n");
}
