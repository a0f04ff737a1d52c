//! Tests how workers handle conflicts, backpressure and forgotten transactions. Also tests handler
//! results, fan-ins and events.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_client::{
    Client, Error, Finish, Grant, Job, Message, MessageState, MessageStatus, NewUser, Outcome,
    Permission, QueueSettings, Start, SubscriptionOptions, SubscriptionSettings,
};
use serde_json::json;

use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, runtime, s};

/// Runs `test` with two queues: `jobs` keeps statuses and parks a message at its first failure, and
/// `next` is limited to one message.
fn with_queues(test: impl AsyncFnOnce(&Cluster, Client)) {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let once = SubscriptionSettings {
            max_attempts: Some(1),
            ..SubscriptionSettings::default()
        };
        client.queues().create("jobs", once).await.expect("a queue");
        let options = SubscriptionOptions::default().keep_status(s(600));
        client
            .subscriptions("jobs")
            .set_options("default", &options)
            .await
            .expect("valid options");
        let small = QueueSettings {
            max_length: Some(1),
            ..QueueSettings::default()
        };
        client
            .queues()
            .create("next", small)
            .await
            .expect("a queue");
        test(&cluster, client).await;
    });
}

/// Publishes each number with itself as the message id.
async fn publish(client: &Client, numbers: impl IntoIterator<Item = u32>) {
    let jobs = client.queue::<u32>("jobs");
    let add = |all: quorate_client::Transaction, n: u32| {
        all.publish(&jobs, Message::new(n).id(n.to_string()))
    };
    numbers
        .into_iter()
        .fold(client.transaction(), add)
        .commit()
        .await
        .expect("receipts");
}

async fn await_status(client: &Client, id: u32) -> MessageStatus {
    client
        .queue::<u32>("jobs")
        .wait(&id.to_string(), s(60))
        .await
        .expect("an answer")
        .expect("a known id")
}

#[test]
fn permanent_transaction_conflict_fails_the_message_but_transient_ones_are_retried() {
    with_queues(async |_, client| {
        client
            .transaction()
            .put("paid", "yes")
            .put_json("count", &0)
            .commit()
            .await
            .expect("keys");
        publish(&client, 0..40).await;
        let worker = client
            .queue::<u32>("jobs")
            .worker()
            .start(async |job: Job<u32>| {
                let seen = job.client().kv().get("count").await?.expect("it exists");
                let step = job
                    .transaction()
                    .put_json("count", &(seen.json::<u32>()? + 1));
                Ok::<_, Error>(if job.value == 0 {
                    step.require_absent("paid")
                } else {
                    step.require_unchanged("count", Some(&seen))
                })
            });
        let reason = await_status(&client, 0).await.failures.remove(0).reason;
        assert!(
            reason.starts_with("Conflict: the key \"paid\" has version"),
            "{reason}"
        );
        for id in 1..40 {
            assert_eq!(
                await_status(&client, id).await.outcome,
                Some(Finish::Acknowledged)
            );
        }
        worker.stop().await.expect("an orderly end");
    });
}

#[test]
fn worker_retries_a_commit_to_a_full_queue_without_rerunning_the_handler() {
    with_queues(async |_, client| {
        publish(&client, 0..5).await;
        let runs = Arc::new(AtomicU32::new(0));
        let next = client.queue::<u32>("next");
        let counted = runs.clone();
        let mut consumer = next.consumer().attach().await.expect("a consumer");
        let worker = client
            .queue::<u32>("jobs")
            .worker()
            .start(move |job: Job<u32>| {
                counted.fetch_add(1, Ordering::SeqCst);
                std::future::ready(job.transaction().publish(&next, job.value))
            });
        for _ in 0..5 {
            let delivery = tokio::time::timeout(s(30), consumer.next())
                .await
                .expect("none was parked");
            tokio::time::sleep(Duration::from_millis(50)).await;
            delivery
                .expect("no end")
                .expect("a delivery")
                .ack()
                .await
                .expect("it is held");
        }
        worker.stop().await.expect("an orderly end");
        assert_eq!(runs.load(Ordering::SeqCst), 5);
    });
}

#[test]
fn transaction_larger_than_the_target_queues_capacity_fails_instead_of_waiting() {
    with_queues(async |_, client| {
        publish(&client, [0]).await;
        let next = client.queue::<u32>("next");
        let twice = move |job: Job<u32>| {
            std::future::ready(job.transaction().publish(&next, 1).publish(&next, 2))
        };
        let worker = client.queue::<u32>("jobs").worker().start(twice);
        assert_eq!(await_status(&client, 0).await.state, MessageState::Parked);
        worker.stop().await.expect("an orderly end");
    });
}

#[test]
fn consume_permission_is_enough_to_report_job_progress_and_results() {
    with_queues(async |cluster, client| {
        publish(&client, 0..2).await;
        let with_grant = |grant| NewUser {
            password: Some("correct horse".into()),
            grants: vec![grant],
            ..NewUser::default()
        };
        let as_user = |name| {
            Client::builder()
                .endpoints(cluster.endpoints().split(','))
                .password(name, "correct horse")
                .build()
                .expect("a client")
        };
        client
            .users()
            .create("root", with_grant(Grant::admin()))
            .await
            .expect("the first user");
        let root = as_user("root");
        root.users()
            .create(
                "worker",
                with_grant(Grant::queue("jobs", [Permission::Consume])),
            )
            .await
            .expect("a user");
        let worker =
            as_user("worker")
                .queue::<u32>("jobs")
                .worker()
                .start(async |job: Job<u32>| {
                    job.progress(&1).await?;
                    Ok::<_, Error>(if job.value == 0 {
                        job.result(&5)
                    } else {
                        job.transaction()
                    })
                });
        assert_eq!(await_status(&root, 0).await.result, "5");
        assert_eq!(
            await_status(&root, 1).await.outcome,
            Some(Finish::Acknowledged)
        );
        worker.stop().await.expect("an orderly end");
    });
}

#[test]
fn handler_that_drops_its_transaction_without_commit_or_abandon_fails_the_message() {
    with_queues(async |_, client| {
        publish(&client, 0..2).await;
        let worker = client
            .queue::<u32>("jobs")
            .worker()
            .start(async |job: Job<u32>| {
                let step = job.transaction().put("k", "v");
                if job.value == 1 {
                    step.abandon();
                }
            });
        assert!(
            await_status(&client, 0).await.failures[0]
                .reason
                .contains("did not return, commit or abandon")
        );
        assert_eq!(
            await_status(&client, 1).await.outcome,
            Some(Finish::Acknowledged)
        );
        worker.stop().await.expect("an orderly end");
    });
}

#[test]
fn publisher_can_read_a_jobs_outcome_or_cancel_the_running_job() {
    with_queues(async |cluster, client| {
        publish(&client, 0..3).await;
        let jobs = client.queue::<u32>("jobs");
        let worker = jobs.worker().start(async |job: Job<u32>| {
            job.progress(&"begun").await?;
            Ok::<quorate_client::Handled, Error>(match job.value {
                0 => job.result(&[1, 2]).into(),
                1 => Outcome::park("no address").with_stack("at ship").into(),
                _ => std::future::pending().await,
            })
        });
        let done = await_status(&client, 0).await;
        assert_eq!(
            (done.result_json().expect("JSON"), &done.progress[..]),
            (Some([1, 2]), &b"\"begun\""[..])
        );
        let parked = await_status(&client, 1).await;
        assert_eq!(
            (parked.state, &*parked.stack),
            (MessageState::Parked, "at ship")
        );
        poll_until("the third to run", s(10), || {
            (cluster.stat("jobs", "leased") == 1).then_some(())
        });
        assert!(
            jobs.cancel("2").await.expect("an answer")
                && !jobs.cancel("2").await.expect("an answer")
        );
        assert_eq!(
            await_status(&client, 2).await.outcome,
            Some(Finish::Cancelled)
        );
        tokio::time::timeout(s(10), worker.stop())
            .await
            .expect("its handler was cancelled")
            .expect("an end");
    });
}

#[test]
fn fan_in_publishes_one_message_even_if_subtasks_complete_concurrently_or_twice() {
    with_queues(async |_, client| {
        publish(&client, 0..60).await;
        let next = client.queue::<u32>("next");
        let worker = client
            .queue::<u32>("jobs")
            .worker()
            .start(async |job: Job<u32>| {
                job.transaction().fan_in(
                    "album",
                    (job.value % 50, 50),
                    &job.client().queue::<u32>("next"),
                    7,
                )
            });
        for id in 0..60 {
            assert_eq!(
                await_status(&client, id).await.outcome,
                Some(Finish::Acknowledged)
            );
        }
        worker.stop().await.expect("an orderly end");
        assert_eq!(
            client
                .queues()
                .stat("next", "")
                .await
                .expect("it exists")
                .last_position,
            1
        );
        for wrong in [(0, 49), (50, 50)] {
            let refused = client
                .transaction()
                .fan_in("album", wrong, &next, 7)
                .commit()
                .await;
            assert_matches!(refused, Err(Error::Config(_)));
        }
    });
}

#[test]
fn wait_for_event_delivers_exactly_one_message_whether_signalled_or_timed_out() {
    with_queues(async |_, client| {
        let jobs = client.queue::<u32>("jobs");
        let wait = async |name, timeout| {
            client
                .transaction()
                .wait_for_event(name, timeout, &jobs, 0)
                .commit()
                .await
        };
        let signal = async |name: &str| {
            drop(
                client
                    .transaction()
                    .signal(name, &name)
                    .commit()
                    .await
                    .expect("a commit"),
            )
        };
        let mut consumer = jobs.consumer().attach().await.expect("a consumer");
        let mut event = async || {
            let delivery = consumer.next().await.expect("no end").expect("a delivery");
            let event = delivery.event::<String>().expect("JSON");
            delivery.ack().await.expect("it is held");
            event
        };
        let with_id =
            client
                .transaction()
                .wait_for_event("any", s(1), &jobs, Message::new(0).id("7"));
        assert_matches!(with_id.commit().await, Err(Error::Config(_)));
        signal("early").await;
        wait("early", s(3600)).await.expect("a commit");
        assert_eq!(event().await.as_deref(), Some("early"));
        wait("timely", s(3600)).await.expect("a commit");
        signal("timely").await;
        signal("timely").await;
        assert_eq!(event().await.as_deref(), Some("timely"));
        wait("late", Duration::from_millis(1))
            .await
            .expect("a commit");
        assert_eq!(event().await, None);
        signal("late").await;
        assert_matches!(wait("late", s(1)).await, Err(Error::Config(_)));
        assert!(
            client
                .queues()
                .read("jobs", Start::Earliest, 0, false)
                .next()
                .await
                .is_none(),
            "nothing is left"
        );
    });
}

#[test]
fn command_line_and_http_signal_events_and_explain_an_incomplete_fan_in() {
    with_queues(async |cluster, client| {
        let jobs = client.queue::<u32>("jobs");
        let steps = client
            .transaction()
            .wait_for_event("paid/7", s(3600), &jobs, 7);
        steps
            .fan_in("order-7", (0, 3), &jobs, 0)
            .fan_in("order-7", (2, 3), &jobs, 0)
            .commit()
            .await
            .expect("a commit");
        let http = Curl::new(&cluster.nodes()[0].http_addr);
        http.call("POST /v1/events/paid/7", "not JSON")
            .fails(400, "INVALID");
        let keyed = http.header("Idempotency-Key: payment-7");
        for _ in 0..2 {
            assert_eq!(
                keyed.ok("POST /v1/events/paid/7", r#"{"cents": 5}"#)["outcome"],
                "delivered"
            );
        }
        assert_eq!(
            cluster.quorate(&["signal", "paid/7", "1"]).ok().stdout,
            "duplicate\n"
        );
        assert_eq!(cluster.json(&["signal", "paid/8"])["outcome"], "kept");
        let mut consumer = jobs.consumer().attach().await.expect("a consumer");
        let woken = consumer.next().await.expect("no end").expect("a delivery");
        assert_eq!(woken.event().expect("JSON"), Some(json!({ "cents": 5 })));

        let text = cluster.quorate(&["explain", "jobs"]).ok().stdout;
        assert!(
            text.contains("fan-in order-7: 2 of 3 done; missing: 1"),
            "{text}"
        );
        let expected =
            json!({ "kind": "fan_in", "name": "order-7", "count": 2, "of": 3, "missing": [1] });
        assert!(
            cluster
                .quorate(&["explain", "jobs", "-o", "json"])
                .ok()
                .lines()
                .contains(&expected)
        );
        assert_eq!(
            http.get("/v1/queues/jobs/subscriptions/default/explain")["obstacles"][0],
            expected
        );
    });
}
