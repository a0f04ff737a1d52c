//! A simulated client that stresses the server's limits on memory and on work per log entry.
//!
//! It sends large concurrent requests to a dedicated queue. It also makes many messages change
//! state at once: they become due, expire, or are redriven, purged, skipped or deleted. The results
//! are checked by replaying the Raft log.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::join_all;
use quorate_client::{
    DeliveryOrder, Forward, Message, Outcome, QueueSettings, Selector, SubscriptionSettings,
};

use crate::interpose;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{simple, transact, unpark};
use crate::workload::plan::BulkPlan;

/// The queue for bulk operations. The end of a run deletes it instead of draining it, like the
/// queues of [`super::all_features`].
const QUEUE: &str = "model-crowd";
/// The dead-letter queue that receives the messages forwarded from `QUEUE`.
const DEAD: &str = "model-crowd-dead";
const WAIT: Duration = Duration::from_millis(300);
/// The size of a large header or KV value. It is just under the 64 KiB limit that applies to a KV
/// value, and to a header including its name.
const LARGE_BYTES: usize = 60 << 10;
/// The number of KV keys for large values. The keys are reused, so that the state does not grow
/// during a run.
const LARGE_KEYS: u64 = 8;

pub(super) async fn run(cx: Cx, plan: BulkPlan, mut rng: Rng) {
    while !cx.is_stopping() {
        cx.think(&mut rng, plan.every_ms).await;
        if rng.percent(plan.long_percent) {
            send_large_requests(&cx, &plan, &mut rng).await;
        } else {
            run_bulk_operation(&cx, &plan, &mut rng).await;
        }
    }
}

/// Fills the queue, and then makes all messages fall due, expire, or be purged, skipped, deleted or
/// unparked together.
async fn run_bulk_operation(cx: &Cx, plan: &BulkPlan, rng: &mut Rng) {
    let order = *rng.pick(&[DeliveryOrder::None, DeliveryOrder::Key]);
    let dead = rng.percent(50).then(|| DEAD.to_owned());
    let settings = SubscriptionSettings {
        order,
        lease: Some(Duration::from_millis(rng.magnitude(200, 3000))),
        forward: Forward {
            parked: dead.clone(),
            expired: dead,
            ..Forward::default()
        },
        ..SubscriptionSettings::default()
    };
    create(cx, settings).await;
    let together = rng.below(8);
    let at = Duration::from_millis(rng.magnitude(50, 3000));
    let due = UNIX_EPOCH + Duration::from_secs(interpose::EPOCH_S) + interpose::elapsed() + at;
    let common = |message: Message<Bytes>| match together {
        0 | 1 => message.deliver_at(due),
        2 | 3 => message.ttl(at),
        _ => message,
    };
    publish(cx, plan, rng, order == DeliveryOrder::Key, common).await;
    match together {
        0..=3 => cx.pause(at + WAIT).await,
        4 => drop(simple::purge(cx, QUEUE).await),
        5 => drop(simple::seek(cx, QUEUE, "default").await),
        6 => drop(simple::delete_queue(cx, QUEUE).await),
        _ => {
            consume_and_park(cx, plan, rng).await;
            drop(
                unpark::call(
                    cx,
                    QUEUE,
                    "default",
                    &Selector::default(),
                    rng.percent(70),
                    0,
                )
                .await,
            );
        }
    }
    if rng.percent(60) {
        drop(simple::purge(cx, DEAD).await);
        drop(simple::purge(cx, QUEUE).await);
    }
}

async fn create(cx: &Cx, settings: SubscriptionSettings) {
    let queues = cx.client.queues();
    // Ignore the result, since the queue may already exist.
    let _ = Box::pin(cx.management_call(
        DEAD,
        "create_queue",
        queues.create(DEAD, QueueSettings::default()),
    ))
    .await;
    let _ = cx
        .create_queue_across_partitions(QUEUE, u32::MAX, settings.into())
        .await;
}

/// Publishes with a random batch size. Small batches matter, because a message costs more work
/// alone than in a large batch.
async fn publish(
    cx: &Cx,
    plan: &BulkPlan,
    rng: &mut Rng,
    keyed: bool,
    common: impl Fn(Message<Bytes>) -> Message<Bytes>,
) {
    let batch = *rng.pick(&[1, 16, 256, 256]);
    let opening = cx
        .client
        .raw_queue(QUEUE)
        .producer()
        .batch_messages(batch)
        .window(1024)
        .open();
    let Ok(producer) = cx.with_hang_timeout(opening).await else {
        return;
    };
    let keys = rng.magnitude(1, 1000);
    for _ in 0..plan.messages {
        let mut message = common(Message::new(Bytes::from_static(b"crowd")));
        if keyed {
            message = message.key(rng.below(keys).to_string());
        }
        // Do not wait for each receipt.
        if cx.is_stopping() || cx.with_hang_timeout(producer.send(message)).await.is_err() {
            return;
        }
    }
    let _ = cx.with_hang_timeout(producer.close()).await; // the replay checks the result
}

/// Receives messages until none arrives in time, and parks most of them.
async fn consume_and_park(cx: &Cx, plan: &BulkPlan, rng: &mut Rng) {
    let attaching = cx
        .client
        .raw_queue(QUEUE)
        .consumer()
        .credit(plan.messages as u32)
        .attach();
    let Ok(mut consumer) = cx.with_hang_timeout(attaching).await else {
        return;
    };
    while let Ok(Some(Ok(delivery))) = tokio::time::timeout(WAIT, consumer.next()).await {
        match rng.below(10) {
            0 => delivery.ack_later(),
            1 => delivery.leave(),
            _ => delivery.settle_later(Outcome::park("one of many")),
        }
    }
    let _ = cx.with_hang_timeout(consumer.detach()).await; // otherwise the session times out
}

/// Sends large requests concurrently. Their message headers and KV values are close to the size
/// limit.
async fn send_large_requests(cx: &Cx, plan: &BulkPlan, rng: &mut Rng) {
    create(cx, SubscriptionSettings::default()).await;
    let value = Bytes::from(vec![b'v'; LARGE_BYTES]);
    let transactions = (0..rng.between(1, plan.long_max)).map(|nth| {
        let parts = rng.between(1, plan.long_max);
        let queue = cx.client.raw_queue(QUEUE);
        let transaction = (0..parts).fold(cx.client.transaction(), |transaction, part| {
            match part % 2 {
                0 => transaction.put(
                    &format!("long/{}", (nth + part) % LARGE_KEYS),
                    value.clone(),
                ),
                _ => transaction.publish(
                    &queue,
                    Message::new(Bytes::from_static(b"long")).header("h", value.clone()),
                ),
            }
        });
        transact::call(cx, transaction)
    });
    let transactions: Vec<_> = transactions.collect();
    let opening = cx
        .client
        .raw_queue(QUEUE)
        .producer()
        .batch_messages(1)
        .window(1024)
        .open();
    let sends = async {
        let Ok(producer) = cx.with_hang_timeout(opening).await else {
            return;
        };
        for _ in 0..2 * plan.long_max {
            let message = Message::new(Bytes::from_static(b"long")).header("h", value.clone());
            if cx.with_hang_timeout(producer.send(message)).await.is_err() {
                return;
            }
        }
        let _ = cx.with_hang_timeout(producer.close()).await; // the replay checks the result
    };
    futures::join!(join_all(transactions), sends);
    drop(simple::purge(cx, QUEUE).await);
}
