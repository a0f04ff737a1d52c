//! Tests request-reply through a queue, and transactions across a leader crash.

use std::assert_matches;
use std::time::Duration;

use quorate_client::{Client, Error, SubscriptionSettings, Unmet};

use crate::harness::{Cluster, poll_until, runtime, s};

async fn create(client: &Client, queue: &str, lease: Duration) {
    let settings = SubscriptionSettings {
        lease: Some(lease),
        ..Default::default()
    };
    client
        .queues()
        .create(queue, settings)
        .await
        .expect("a queue");
}

/// Two workers receive the request. The current lease holder's reply is accepted and the other is
/// rejected.
#[test]
fn redelivered_request_accepts_a_reply_only_from_the_current_lease_holder() {
    let cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(30));
    runtime().block_on(async {
        create(&client, "sums", s(2)).await;
        let sums = client.queue::<(u64, u64)>("sums");
        let asking = tokio::spawn({
            let sums = client.queue::<(u64, u64)>("sums");
            async move { sums.request::<u64>((20, 22), s(20)).await }
        });
        let mut slow = sums
            .consumer()
            .credit(1)
            .attach()
            .await
            .expect("a consumer");
        let first = slow.next().await.expect("no end").expect("a delivery");
        assert!(first.wants_reply());
        slow.set_credit(0);
        let mut quick = sums
            .consumer()
            .credit(1)
            .attach()
            .await
            .expect("a consumer");
        let second = quick.next().await.expect("no end").expect("a delivery");
        assert_eq!((second.position, second.attempt), (first.position, 2));
        let (a, b) = second.value;
        client
            .transaction()
            .reply(&second, &(a + b))
            .commit()
            .await
            .expect("the lease is current");
        let late = client.transaction().reply(&first, &0).commit().await;
        let Err(Error::Refused(refusal)) = late else {
            panic!("{late:?}")
        };
        assert_matches!(
            refusal.unmet,
            Some(Unmet::Require { .. } | Unmet::Lease { .. }),
            "what is not the case: {refusal:?}"
        );
        assert_eq!(asking.await.expect("it ran").expect("an answer"), 42);
    });
}

/// Without a reply, the request times out and its message expires.
#[test]
fn unanswered_request_times_out_and_is_cleaned_up() {
    let cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(30));
    runtime().block_on(async {
        create(&client, "nobody", s(30)).await;
        let queue = client.raw_queue("nobody");
        let answer = queue
            .request::<u64>(bytes::Bytes::new(), Duration::from_millis(700))
            .await;
        assert_matches!(answer, Err(Error::OutOfTime { .. }));
    });
    poll_until("the request has expired", s(10), || {
        (cluster.stat("nobody", "length") == 0).then_some(())
    });
}

/// Guarantees P6, P8: the leader dies while a request awaits its reply, and the next leader dies
/// after the reply is committed.
#[test]
fn replies_and_transactions_survive_failovers() {
    let mut cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(60));
    let runtime = runtime();
    runtime.block_on(create(&client, "work", s(30)));
    let asking = runtime.spawn({
        let work = client.queue::<String>("work");
        async move { work.request::<String>("question".to_owned(), s(60)).await }
    });
    let delivery = runtime.block_on(async {
        let mut consumer = client
            .queue::<String>("work")
            .consumer()
            .attach()
            .await
            .expect("a consumer");
        let delivery = consumer.next().await.expect("no end").expect("a delivery");
        std::mem::forget(consumer); // the session expires on its own, and only the token matters
        delivery
    });
    let leader = cluster.leader();
    cluster.kill(leader);
    runtime.block_on(async {
        // The commit is retried until it succeeds, and takes effect once even if a response is
        // lost.
        let answer = format!("answer to {}", delivery.value);
        let transaction = client
            .transaction()
            .reply(&delivery, &answer)
            .put("answered", answer.clone());
        transaction
            .commit()
            .await
            .expect("the others have a majority");
        let got = asking.await.expect("it ran").expect("an answer");
        assert_eq!(got, answer);
    });
    cluster.restart(leader);
    let leader = cluster.leader();
    cluster.kill(leader);
    let kept = runtime
        .block_on(client.kv().get("answered"))
        .expect("a leader")
        .expect("it is kept");
    assert_eq!(kept.value, "answer to question");
}
