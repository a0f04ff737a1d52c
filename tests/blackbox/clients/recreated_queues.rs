//! Tests that late requests cannot affect a queue or subscription that was deleted and recreated.

use bytes::Bytes;
use quorate_client::{
    Client, Committed, Consumer, Delivery, Error, QueueSettings, Raw, Reason, Start,
    SubscriptionSettings, Unmet,
};

use crate::harness::{Cluster, runtime, s};

/// Attaches a consumer and returns it with its first delivery. The caller keeps the consumer alive,
/// so that the server sees a slow worker and not a dead one.
async fn attach_and_receive(
    client: &Client,
    subscription: &str,
) -> (Consumer<Bytes, Raw>, Delivery<Bytes>) {
    // Use `until_deleted`, or the consumer may reattach to the recreated subscription and hold the
    // message for a whole lease.
    let consumer = client
        .raw_queue("pay")
        .consumer()
        .until_deleted()
        .subscription(subscription)
        .credit(1);
    let mut consumer = consumer.attach().await.expect("a consumer");
    let delivery = consumer.next().await.expect("no end").expect("a delivery");
    (consumer, delivery)
}

async fn publish(client: &Client, body: &'static str) -> u64 {
    let producer = client
        .raw_queue("pay")
        .producer()
        .open()
        .await
        .expect("a session");
    producer
        .send(Bytes::from(body))
        .await
        .expect("room")
        .await
        .expect("a receipt")
        .position
}

/// Commits a worker's result: the ack, an output message and a key write.
async fn commit_result(client: &Client, delivery: &Delivery<Bytes>) -> Result<Committed, Error> {
    let out = client.raw_queue("out");
    client
        .transaction()
        .ack(delivery)
        .publish(&out, Bytes::from("done"))
        .put("by", "a worker")
        .commit()
        .await
}

fn is_stale(done: Result<Committed, Error>, position: u64) -> bool {
    let Err(Error::Refused(refusal)) = done else {
        panic!("it was carried out: {done:?}")
    };
    assert_eq!(refusal.reason, Reason::PreconditionFailed);
    matches!(refusal.unmet, Some(Unmet::Lease { position: at, .. }) if at == position)
}

async fn create(client: &Client, queue: &str) {
    client
        .queues()
        .create(queue, QueueSettings::default())
        .await
        .expect("the name is free");
}

/// Guarantee P4: after a subscription is recreated, only the current holder can settle the message.
/// Tokens keep increasing, so fencing also rejects the former holder.
#[test]
fn transaction_with_a_lease_from_before_the_subscription_was_recreated_is_rejected() {
    let cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(30));
    runtime().block_on(async {
        create(&client, "pay").await;
        create(&client, "out").await;
        let subscriptions = client.subscriptions("pay");
        let settings = SubscriptionSettings::default();
        let make = || subscriptions.create("w", &settings, Start::Earliest);
        make().await.expect("the name is free");
        publish(&client, "order 7").await;
        let (_slow, old) = attach_and_receive(&client, "w").await;
        subscriptions.delete("w").await.expect("it is there");
        make().await.expect("the name is free again");
        let (_quick, new) = attach_and_receive(&client, "w").await;
        assert_eq!(new.position, old.position);
        assert!(new.token > old.token, "{} after {}", new.token, old.token);
        assert!(is_stale(commit_result(&client, &old).await, old.position));
        commit_result(&client, &new)
            .await
            .expect("its lease is current");
        let put = client
            .kv()
            .get("by")
            .await
            .expect("a look")
            .expect("it was written");
        assert_eq!(put.version, 1, "by one of them only");
    });
    assert_eq!(cluster.stat("out", "length"), 1);
}

/// Guarantees P4, P9: a lease from a deleted queue cannot acknowledge a message in the recreated
/// queue.
#[test]
fn transaction_with_a_lease_from_before_the_queue_was_recreated_is_rejected() {
    let cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(30));
    runtime().block_on(async {
        create(&client, "pay").await;
        create(&client, "out").await;
        publish(&client, "the old order").await;
        let (_slow, old) = attach_and_receive(&client, "").await;
        client.queues().delete("pay").await.expect("it is there");
        create(&client, "pay").await;
        assert_eq!(publish(&client, "the new order").await, 2);
        let (_quick, new) = attach_and_receive(&client, "").await;
        assert_eq!((new.position, &new.value[..]), (2, &b"the new order"[..]));
        assert!(new.token > old.token, "{} after {}", new.token, old.token);
        assert!(is_stale(commit_result(&client, &old).await, old.position));
        // The old token is rejected even with the new message's position.
        let guess = client
            .transaction()
            .ack_lease("pay", "", new.position, old.token)
            .put("by", "a guess");
        assert!(is_stale(guess.commit().await, new.position));
        assert_eq!(cluster.stat("pay", "length"), 1);
        commit_result(&client, &new)
            .await
            .expect("its lease is current");
    });
    assert_eq!(
        (cluster.stat("pay", "length"), cluster.stat("out", "length")),
        (0, 1)
    );
}
