//! Tests a multi-step workflow that uses only curl, while leaders are killed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{api_of, text};
use crate::harness::curl::{Curl, Reply};
use crate::harness::{Cluster, poll_until, s};

const PUBLISHERS: usize = 3;
const KEYS_EACH: u64 = 4;
const CONSUMERS: usize = 8;

#[derive(Default)]
struct Run {
    nodes: Vec<Curl>,
    stop_publishing: AtomicBool,
    stop_consuming: AtomicBool,
    published: AtomicU64,
    processed: AtomicU64,
}

impl Run {
    /// Retries a request on each node in turn, like a load balancer, until its outcome is known.
    fn call_with_retry(
        &self,
        mut node: usize,
        headers: &[&str],
        request: &str,
        body: &str,
    ) -> Reply {
        poll_until(request, s(120), || {
            node += 1;
            let api = headers
                .iter()
                .fold(self.nodes[node % 3].clone(), |api, header| {
                    api.header(header)
                });
            Some(api.call(request, body))
                .filter(|reply| !matches!(reply.status, 0 | 429 | 503 | 504))
        })
    }

    fn publish(&self, me: usize) {
        for nth in (0..).take_while(|_| !self.stop_publishing.load(Relaxed)) {
            let key = format!("Quorate-Key: {me}-{}", nth % KEYS_EACH);
            let number = (nth / KEYS_EACH).to_string();
            let headers = [&*key, &format!("Idempotency-Key: {me}-{nth}")];
            let first = self.call_with_retry(me, &headers, "POST /v1/queues/in/messages", &number);
            assert_eq!(first.status, 201, "{first:?}");
            // Repeat the request through another node, as if the response had been lost.
            let again =
                self.call_with_retry(me + 1, &headers, "POST /v1/queues/in/messages", &number);
            assert_eq!((again.status, again.body), (201, first.body));
            self.published.fetch_add(1, Relaxed);
            thread::sleep(Duration::from_millis(30));
        }
    }

    fn consume(&self, me: usize) {
        while !self.stop_consuming.load(Relaxed) {
            let received = self.call_with_retry(
                me,
                &[],
                "POST /v1/queues/in/receive",
                r#"{"count":2,"wait_ms":1000}"#,
            );
            for message in received.json()["messages"].as_array().expect("messages") {
                let step = json!({
                    "settle": [{ "lease": message["lease"] }],
                    "publish": [{ "queue": "out", "message": { "key": message["key"], "body": message["body"] } }],
                });
                let key = format!("Idempotency-Key: {}", text(&message["lease"]));
                match self.call_with_retry(me, &[&key], "POST /v1/transact", &step.to_string()) {
                    Reply { status: 200, .. } => _ = self.processed.fetch_add(1, Relaxed),
                    expired => expired.fails(412, "PRECONDITION_FAILED"),
                }
            }
        }
    }

    /// Asserts that a queue has each key's numbers once and in order. Returns how many messages it
    /// has.
    fn assert_queue_in_order(&self, queue: &str) -> u64 {
        let mut next = BTreeMap::<String, u64>::new();
        let mut from = Value::from(1);
        let mut count = 0;
        loop {
            let page = self
                .call_with_retry(
                    0,
                    &[],
                    &format!("GET /v1/queues/{queue}/messages?count=1000&from={from}"),
                    "",
                )
                .json();
            for message in page["messages"].as_array().expect("messages") {
                let expected = next.entry(text(&message["key"]).into()).or_default();
                assert_eq!(
                    text(&message["body"]),
                    expected.to_string(),
                    "{queue}: {message}"
                );
                *expected += 1;
                count += 1;
            }
            if page["more"] == false {
                return count;
            }
            from = page["next"].clone();
        }
    }
}

/// Stops the threads on drop, even if the test fails.
struct StopOnDrop<'a>(&'a Run);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop_publishing.store(true, Relaxed);
        self.0.stop_consuming.store(true, Relaxed);
    }
}

fn run_with_leader_kills(kills: usize) {
    let mut cluster = Cluster::start(3, &[]);
    let run = &Run {
        nodes: (0..3).map(|node| api_of(&cluster, node)).collect(),
        ..Run::default()
    };
    let follower = &run.nodes[cluster.follower()];
    follower.ok(
        "PUT /v1/queues/in",
        r#"{"order":"key","lease_ms":3000,"retain":{"until_done":true,"count":1000000}}"#,
    );
    follower.ok("PUT /v1/queues/out", "");
    thread::scope(|threads| {
        let _stop = StopOnDrop(run);
        let publishers: Vec<_> = (0..PUBLISHERS)
            .map(|me| threads.spawn(move || run.publish(me)))
            .collect();
        (0..CONSUMERS).for_each(|me| _ = threads.spawn(move || run.consume(me)));
        for _ in 0..kills {
            let before = run.processed.load(Relaxed);
            poll_until("progress", s(60), || {
                (run.processed.load(Relaxed) >= before + 10).then_some(())
            });
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.restart(leader);
        }
        run.stop_publishing.store(true, Relaxed);
        publishers
            .into_iter()
            .for_each(|publisher| publisher.join().expect("the publisher"));
        poll_until("the backlog", s(120), || {
            (run.processed.load(Relaxed) >= run.published.load(Relaxed)).then_some(())
        });
    });
    let published = run.published.load(Relaxed);
    assert_eq!(
        [
            run.assert_queue_in_order("in"),
            run.assert_queue_in_order("out"),
            run.processed.load(Relaxed)
        ],
        [published; 3]
    );
}

#[test]
fn messages_are_processed_exactly_once_and_in_order_across_three_failovers() {
    run_with_leader_kills(3);
}

#[test]
#[ignore = "full tier: slow"]
fn messages_are_processed_exactly_once_and_in_order_across_twenty_failovers() {
    run_with_leader_kills(20);
}
