//! Tests workers: lease renewal, settlement according to the handler's result, and graceful
//! shutdown.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{
    Client, DeliveryOrder, Error, Job, Message, OnConflict, OnUndecodable, Outcome, Peek,
    PeekedMessage, SubscriptionSettings,
};
use tokio::sync::Notify;

use crate::harness::{Cluster, poll_until, runtime, s};

async fn create(client: &Client, queue: &str, subscription: SubscriptionSettings) {
    let created = client.queues().create(queue, subscription).await;
    created.expect("a queue");
}

async fn publish(client: &Client, queue: &str, values: impl IntoIterator<Item = u64>) {
    let producer = client
        .queue::<u64>(queue)
        .producer()
        .open()
        .await
        .expect("a session");
    for value in values {
        drop(producer.send(value).await.expect("room"));
    }
    producer.flush().await.expect("receipts");
}

/// The state and last failure reason of each message in a queue, in position order.
async fn states_and_reasons(client: &Client, queue: &str) -> Vec<(String, String)> {
    let what = Peek {
        count: 100,
        ..Peek::default()
    };
    let page = client
        .queues()
        .peek(queue, &what)
        .await
        .expect("a look into the queue");
    let look = |one: PeekedMessage| {
        let reason = one
            .failures
            .last()
            .map(|failure| failure.reason.clone())
            .unwrap_or_default();
        (format!("{:?}", one.state), reason)
    };
    page.messages.into_iter().map(look).collect()
}

/// Sets its flag when the owning future is dropped, whether or not it finished.
struct DropFlag(Arc<AtomicBool>);

impl Drop for DropFlag {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Both a worker and a consumer cancel the work for a lost lease.
#[test]
fn the_handler_of_a_revoked_lease_is_cancelled() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        create(&client, "doomed", SubscriptionSettings::default()).await;
        publish(&client, "doomed", [1]).await;
        let over = Arc::new(AtomicBool::new(false));
        let flag = over.clone();
        let worker = client
            .queue::<u64>("doomed")
            .worker()
            .start(move |_: Job<u64>| {
                let over = DropFlag(flag.clone());
                async move {
                    let _over = over;
                    std::future::pending::<()>().await;
                }
            });
        poll_until("the message to be leased", s(10), || {
            (cluster.stat("doomed", "leased") == 1).then_some(())
        });
        assert!(!over.load(Ordering::SeqCst));
        cluster
            .quorate(&["sub", "seek", "doomed", "default", "--to", "2"])
            .ok();
        poll_until("the handler to be cancelled", s(5), || {
            over.load(Ordering::SeqCst).then_some(())
        });
        worker.stop().await.expect("an orderly end");

        publish(&client, "doomed", [2]).await;
        let mut consumer = client
            .queue::<u64>("doomed")
            .consumer()
            .attach()
            .await
            .expect("a consumer");
        let delivery = consumer.next().await.expect("no end").expect("a delivery");
        let work = delivery.while_held(std::future::pending::<()>());
        let seek = cluster.command(&["sub", "seek", "doomed", "default", "--to", "3"]);
        let seek = tokio::task::spawn_blocking(move || seek.run().ok());
        let given_up = tokio::time::timeout(s(5), work)
            .await
            .expect("it is given up");
        assert_matches!(given_up, Err(Error::StaleLease { position: 2 }));
        seek.await.expect("it is done");
        delivery.leave();
    });
}

/// Running jobs finish and prefetched messages are released immediately. Jobs that exceed the grace
/// period are released too.
#[test]
fn stopping_worker_finishes_running_jobs_and_releases_the_rest() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        create(&client, "jobs", SubscriptionSettings::default()).await;
        publish(&client, "jobs", 1..=5).await;
        let go = Arc::new(Notify::new());
        let waiting = go.clone();
        let worker = client
            .queue::<u64>("jobs")
            .worker()
            .concurrency(1)
            .prefetch(10);
        let worker = worker.start(move |_: Job<u64>| {
            let go = waiting.clone();
            async move { go.notified().await }
        });
        poll_until("all to be leased", s(10), || {
            (cluster.stat("jobs", "leased") == 5).then_some(())
        });
        let stopping = tokio::spawn(worker.stop());
        poll_until("the others to be free", s(10), || {
            (cluster.stat("jobs", "ready") == 4).then_some(())
        });
        assert_eq!(
            cluster.stat("jobs", "leased"),
            1,
            "the first is still worked on"
        );
        go.notify_one();
        stopping.await.expect("it stops").expect("an orderly end");
        assert_eq!(
            (
                cluster.stat("jobs", "length"),
                cluster.stat("jobs", "ready")
            ),
            (4, 4)
        );

        let worker = client
            .queue::<u64>("jobs")
            .worker()
            .concurrency(1)
            .grace(Duration::from_millis(300));
        let worker = worker.start(|_: Job<u64>| std::future::pending::<()>());
        poll_until("some to be leased", s(10), || {
            (cluster.stat("jobs", "leased") > 0).then_some(())
        });
        let stopped = tokio::time::timeout(s(5), worker.stop())
            .await
            .expect("no longer than the grace");
        stopped.expect("an orderly end");
        assert_eq!(
            (
                cluster.stat("jobs", "length"),
                cluster.stat("jobs", "ready")
            ),
            (4, 4),
            "cancelled"
        );
        let attempts = client
            .queues()
            .peek(
                "jobs",
                &Peek {
                    count: 9,
                    ..Peek::default()
                },
            )
            .await
            .expect("a look");
        assert!(
            attempts.messages.iter().all(|one| one.attempt <= 1),
            "no failure was counted: {attempts:?}"
        );
    });
}

/// Errors and panics count as failures with a reason. Undecodable messages are parked with a
/// reason.
#[test]
fn worker_retries_failed_messages_but_parks_undecodable_ones() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        let slow = SubscriptionSettings { backoff: Some((s(600), s(600))), ..Default::default() };
        create(&client, "mixed", slow).await;
        publish(&client, "mixed", 1..=4).await;
        let raw = client.raw_queue("mixed").producer().open().await.expect("a session");
        drop(raw.send(Bytes::from("no number")).await.expect("room"));
        drop(raw.close().await);
        let protobuf = client.protobuf_queue::<u64>("mixed").producer().open().await.expect("a session");
        drop(protobuf.send(Message::new(7)).await.expect("room"));
        drop(protobuf.close().await);

        let worker = client.queue::<u64>("mixed").worker().start(|job: Job<u64>| async move {
            match job.value {
                1 => Ok(Outcome::Ack),
                2 => Err(std::io::Error::other("the bank is closed")),
                3 => panic!("what is {}?", job.value),
                _ => Ok(Outcome::park("no such customer")),
            }
        });
        poll_until("all to be settled", s(10), || {
            let figures = (cluster.stat("mixed", "parked"), cluster.stat("mixed", "retrying"));
            (figures == (3, 2)).then_some(())
        });
        worker.stop().await.expect("an orderly end");
        let found = states_and_reasons(&client, "mixed").await;
        let expected = [
            ("Retrying", "the bank is closed"),
            ("Retrying", "the handler panicked: what is 3?"),
            ("Parked", "no such customer"),
            ("Parked", "cannot be decoded: "),
            (
                "Parked",
                r#"cannot be decoded: its content type is "application/protobuf", not "application/json""#,
            ),
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for ((state, reason), (want, because)) in found.iter().zip(expected) {
            assert!(
                state == want && reason.starts_with(because),
                "{state} {reason:?}, not {want} {because:?}"
            );
        }

        // A Protobuf worker handles the one message that has its type. `OnUndecodable::Discard`
        // discards the other message.
        cluster.quorate(&["parked", "redrive", "mixed", "--where", "position=5..6"]).ok();
        let worker = client.protobuf_queue::<u64>("mixed").worker().on_undecodable(OnUndecodable::Discard);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let values = seen.clone();
        let worker = worker.start(move |job: Job<u64>| {
            values.lock().push(job.value);
            async {}
        });
        poll_until("both to be gone", s(10), || (cluster.stat("mixed", "length") == 3).then_some(()));
        worker.stop().await.expect("an orderly end");
        assert_eq!(*seen.lock(), [7]);
    });
}

/// Guarantee P6: a handler's transaction commits atomically with its acknowledgement. If it is
/// rejected, the handler runs again.
#[test]
fn transaction_returned_by_a_handler_commits_atomically_with_the_ack() {
    const ORDERS: u64 = 40;
    let cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let quick = SubscriptionSettings {
            backoff: Some((Duration::from_millis(5), Duration::from_millis(5))),
            ..Default::default()
        };
        for queue in ["first", "second"] {
            create(&client, queue, quick.clone()).await;
        }
        let second = client.queue::<u64>("second");
        // All handlers increment one key, so many transactions conflict and must reread it.
        let worker =
            client
                .queue::<u64>("first")
                .worker()
                .concurrency(8)
                .start(move |job: Job<u64>| {
                    let second = second.clone();
                    async move {
                        let seen = job.client().kv().get("count").await?;
                        let (count, version) = match &seen {
                            Some(entry) => (entry.json::<u64>()?, entry.version),
                            None => (0, 0),
                        };
                        let step = job.transaction().require_version("count", version);
                        Ok::<_, Error>(
                            step.put_json("count", &(count + 1))
                                .publish(&second, job.value),
                        )
                    }
                });
        publish(&client, "first", 1..=ORDERS).await;
        poll_until("the first step of all", s(60), || {
            (cluster.stat("first", "length") == 0).then_some(())
        });
        worker.stop().await.expect("an orderly end");
        let count = client
            .kv()
            .get("count")
            .await
            .expect("a leader")
            .expect("it was counted");
        assert_eq!(count.json::<u64>().expect("a number"), ORDERS);
        assert_eq!(
            (
                cluster.stat("second", "length"),
                cluster.stat("second", "last_position")
            ),
            (ORDERS, ORDERS)
        );
    });
}

/// With `key` order, the handlers for one key run sequentially even if several of its messages are
/// leased at once.
#[test]
fn handlers_for_the_same_key_run_sequentially() {
    const KEYS: u64 = 8;
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        let keyed = SubscriptionSettings {
            order: DeliveryOrder::Key,
            per_key_inflight: Some(16),
            backoff: Some((Duration::from_millis(1), Duration::from_millis(1))),
            ..Default::default()
        };
        create(&client, "keyed", keyed).await;
        let producer = client
            .queue::<u64>("keyed")
            .producer()
            .open()
            .await
            .expect("a session");
        for value in 0..KEYS * 25 {
            let key = format!("k{}", value % KEYS);
            drop(
                producer
                    .send(Message::new(value).key(key))
                    .await
                    .expect("room"),
            );
        }
        producer.flush().await.expect("receipts");
        let done = Arc::new(Mutex::new(vec![Vec::new(); KEYS as usize]));
        let at_work = Arc::new(Mutex::new(vec![false; KEYS as usize]));
        let max_concurrent = Arc::new(AtomicU32::new(0));
        let list = done.clone();
        let busy = at_work.clone();
        let peak = max_concurrent.clone();
        let worker =
            client
                .queue::<u64>("keyed")
                .worker()
                .concurrency(32)
                .start(move |job: Job<u64>| {
                    let list = list.clone();
                    let busy = busy.clone();
                    let peak = peak.clone();
                    async move {
                        let key = (job.value % KEYS) as usize;
                        let at_once = {
                            let mut busy = busy.lock();
                            assert!(
                                !std::mem::replace(&mut busy[key], true),
                                "two of one key at once"
                            );
                            busy.iter().filter(|one| **one).count()
                        };
                        peak.fetch_max(at_once as u32, Ordering::SeqCst);
                        tokio::time::sleep(Duration::from_millis(2)).await;
                        busy.lock()[key] = false;
                        // Every tenth message fails once, while later messages with its key are
                        // already leased.
                        if job.value.is_multiple_of(10) && job.attempt == 1 {
                            return Outcome::retry();
                        }
                        list.lock()[key].push(job.value);
                        Outcome::Ack
                    }
                });
        poll_until("all to be done", s(30), || {
            (cluster.stat("keyed", "length") == 0).then_some(())
        });
        worker.stop().await.expect("an orderly end");
        for (key, values) in done.lock().iter().enumerate() {
            let expected: Vec<u64> = (0..25).map(|i| i * KEYS + key as u64).collect();
            assert_eq!(*values, expected, "key {key}");
        }
        assert!(
            max_concurrent.load(Ordering::SeqCst) > 1,
            "keys run side by side"
        );
    });
}

/// Two hundred orders update one key concurrently. A handler that loses a race runs again without a
/// failed attempt.
#[test]
fn transaction_conflict_does_not_count_as_a_failed_attempt_by_default() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        let settings = SubscriptionSettings {
            max_attempts: Some(1),
            ..Default::default()
        };
        create(&client, "orders", settings).await;
        publish(&client, "orders", 1..=200).await;
        let worker = client
            .queue::<u64>("orders")
            .worker()
            .concurrency(16)
            .start(async |job: Job<u64>| {
                let seen = job.client().kv().get("sold").await?;
                let sold: u64 = seen.as_ref().map_or(Ok(0), |seen| seen.json())?;
                let done = job.transaction().require_unchanged("sold", seen.as_ref());
                Ok::<_, Error>(done.put_json("sold", &(sold + 1)))
            });
        poll_until("all to be done", s(60), || {
            (cluster.stat("orders", "length") == 0).then_some(())
        });
        worker.stop().await.expect("an orderly end");
        let sold = client
            .kv()
            .get("sold")
            .await
            .expect("a look")
            .expect("it is there");
        assert_eq!(sold.json::<u64>().expect("a number"), 200);
    });
}

/// With [`OnConflict::Retry`], a conflict is a failure whose reason names the key.
#[test]
fn transaction_conflict_counts_as_a_failed_attempt_when_on_conflict_is_retry() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        let settings = SubscriptionSettings {
            max_attempts: Some(1),
            ..Default::default()
        };
        create(&client, "orders", settings).await;
        publish(&client, "orders", [1]).await;
        let worker = client
            .queue::<u64>("orders")
            .worker()
            .on_conflict(OnConflict::Retry);
        let worker =
            worker.start(async |job: Job<u64>| job.transaction().require_version("order/1", 7));
        poll_until("it to be parked", s(10), || {
            (cluster.stat("orders", "parked") == 1).then_some(())
        });
        worker.stop().await.expect("an orderly end");
        let [(_, reason)] = &states_and_reasons(&client, "orders").await[..] else {
            panic!("one message")
        };
        assert!(
            reason.contains("order/1") && reason.contains("is absent"),
            "{reason}"
        );
    });
}

/// Snoozing delays a message without a failure, but a handler that hangs fails it.
#[test]
fn handler_timeout_counts_as_a_failed_attempt_but_snoozing_does_not() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        let settings = SubscriptionSettings {
            max_attempts: Some(1),
            ..Default::default()
        };
        create(&client, "early", settings).await;
        publish(&client, "early", [1, 2]).await;
        let seen = Arc::new(Mutex::new(Vec::new()));
        let list = seen.clone();
        let worker =
            client
                .queue::<u64>("early")
                .worker()
                .timeout(s(1))
                .start(move |job: Job<u64>| {
                    let list = list.clone();
                    async move {
                        if job.value == 2 {
                            return std::future::pending().await;
                        }
                        list.lock().push(job.attempt);
                        if list.lock().len() < 4 {
                            Outcome::snooze(Duration::from_millis(50))
                        } else {
                            Outcome::Ack
                        }
                    }
                });
        poll_until("one to be left", s(10), || {
            (cluster.stat("early", "parked") == 1).then_some(())
        });
        poll_until("the other to be done", s(10), || {
            (cluster.stat("early", "length") == 1).then_some(())
        });
        worker.stop().await.expect("an orderly end");
        assert_eq!(*seen.lock(), [1; 4]);
        let [(_, reason)] = &states_and_reasons(&client, "early").await[..] else {
            panic!("one message")
        };
        assert_eq!(reason, "the handler took longer than 1s");
    });
}
