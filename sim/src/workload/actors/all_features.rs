//! A simulated client that exercises all queue features on dedicated queues: subscriptions, keys,
//! delays, TTLs, priorities, dead letters, pauses and moves. The results are checked only by
//! replaying the Raft log against a reference model of the state machine.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{
    DeliveryOrder, Filter, Forward, Message, NewQueue, OnExhausted, OnFull, Outcome, QueueSettings,
    Raw, Retain, Selector, SubscriptionSettings, Which,
};

use super::transacting;
use crate::history::Answer;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{
    Consumer, Delivery, create_subscription, move_parked, read, reschedule, simple, unpark,
    update_queue, update_subscription,
};
use crate::workload::plan::AllFeaturesPlan;
use crate::workload::site::Site;

const WAIT: Duration = Duration::from_millis(200);
const SUBS: [&str; 3] = ["default", "one", "two"];
const KEYS: [&str; 3] = ["", "red", "green"];
/// The dead-letter queue for this actor's other queues. Its own dead letters are forwarded back to
/// those queues.
const DEAD: &str = "model-dead";

/// Whether a queue is one of this actor's.
pub(super) fn is_model_queue(queue: &str) -> bool {
    queue.starts_with("model-")
}

pub(super) async fn run(cx: Cx, plan: AllFeaturesPlan, mut rng: Rng) {
    let mut producer = None;
    // Create this queue first, since the others forward to it.
    let queues = cx.client.queues();
    drop(
        Box::pin(cx.management_call(
            DEAD,
            "create_queue",
            queues.create(DEAD, SubscriptionSettings::default()),
        ))
        .await,
    );
    while !cx.is_stopping() {
        let queue = if rng.percent(10) { DEAD } else { &plan.queue };
        let other = if queue == DEAD { &plan.queue } else { DEAD };
        // Results are dropped here, because the history records them.
        match rng.below(40) {
            0 if cx.shared.plan.layout.partitions > 0 && rng.percent(30) => {
                drop(raise_partitions(&cx, queue).await)
            }
            0 | 1 => drop(create(&cx, &mut rng, queue, other).await),
            2 if rng.percent(20) => drop(simple::delete_queue(&cx, queue).await),
            2..=4 => {
                let name = random_sub(&mut rng);
                let settings = random_subscription_settings(&mut rng, other);
                drop(create_subscription::call(&cx, queue, name, &settings).await);
            }
            5 => inspect(&cx, &mut rng, queue).await,
            6 => {
                let lease_ms = rng.magnitude(100, 5000);
                drop(update_subscription::call(&cx, queue, random_sub(&mut rng), lease_ms).await);
            }
            7 => drop(simple::delete_subscription(&cx, queue, random_sub(&mut rng)).await),
            8 | 9 => drop(simple::pause(&cx, queue, random_sub(&mut rng), rng.percent(30)).await),
            10 => drop(simple::seek(&cx, queue, random_sub(&mut rng)).await),
            11 => {
                let ttl_ms = if rng.percent(50) {
                    0
                } else {
                    rng.magnitude(100, 8000)
                };
                let retain = rng.percent(50).then(|| random_retention(&mut rng));
                drop(update_queue::call(&cx, queue, ttl_ms, retain).await);
            }
            12 if rng.percent(30) => drop(simple::purge(&cx, queue).await),
            12..=15 => {
                let in_ms = rng.percent(60).then(|| rng.magnitude(1, 4000));
                let message = match rng.percent(30) {
                    true => Which::Id(random_message_id(&mut rng)),
                    false => Which::At(rng.between(1, 60)),
                };
                drop(
                    reschedule::call(
                        &bind_to_random_partition(&cx, &mut rng),
                        queue,
                        message,
                        in_ms,
                    )
                    .await,
                );
            }
            16 => {
                let to = if rng.percent(30) { queue } else { other };
                let which = random_selector(&mut rng);
                let patience = Duration::from_millis(rng.magnitude(5, 5000));
                drop(
                    move_parked::call(&cx, queue, random_sub(&mut rng), to, which, patience).await,
                );
            }
            17..=19 => {
                let which = random_selector(&mut rng);
                let redrive = rng.percent(70);
                drop(unpark::call(&cx, queue, random_sub(&mut rng), &which, redrive, 0).await);
            }
            20 | 21 => {
                transacting::read_kv(&bind_to_random_partition(&cx, &mut rng), &mut rng).await
            }
            22..=25 => {
                transacting::run(
                    &bind_to_random_partition(&cx, &mut rng),
                    &mut rng,
                    queue,
                    &[],
                )
                .await
            }
            26..=32 => publish(&cx, &mut rng, &plan.queue, &mut producer).await,
            _ => consume_and_settle(&cx, &mut rng, queue).await,
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}

/// Makes a random read-only call: a listing, an explanation of stalled delivery, a read or a
/// message trace.
async fn inspect(cx: &Cx, rng: &mut Rng, queue: &str) {
    match rng.below(4) {
        0 => drop(simple::list_subscriptions(cx, queue).await),
        1 => drop(simple::list_producers(cx).await),
        2 => {
            let name = random_sub(rng);
            drop(simple::explain(cx, queue, name).await);
            drop(simple::list_consumers(cx, queue, name).await);
        }
        _ => {
            let position = rng.between(1, 40);
            let count = rng.between(0, 20);
            let there = bind_to_random_partition(cx, rng);
            drop(read::call(&there, queue, position, count).await);
            drop(simple::trace(&there, queue, position).await);
        }
    }
}

/// Picks the name of a subscription at random.
fn random_sub(rng: &mut Rng) -> &'static str {
    SUBS[rng.below(SUBS.len() as u64) as usize]
}

/// Draws a message id from a small set, so that ids collide.
fn random_message_id(rng: &mut Rng) -> String {
    format!("id-{}", rng.below(8))
}

/// Creates a queue with random settings. Its default subscription may forward to `other`.
async fn create(cx: &Cx, rng: &mut Rng, queue: &str, other: &str) -> Result<(), Answer> {
    let priorities = rng.percent(30);
    let default_subscription = match priorities {
        true => SubscriptionSettings::default(),
        false => random_subscription_settings(rng, other),
    };
    let ttl = rng
        .percent(30)
        .then(|| Duration::from_millis(rng.magnitude(100, 8000)));
    let max_length = rng.percent(30).then(|| rng.magnitude(3, 60));
    let max_bytes = rng.percent(15).then(|| rng.magnitude(50, 2000));
    let limited = max_length.or(max_bytes).is_some();
    let on_full = limited.then(|| *rng.pick(&[OnFull::Reject, OnFull::DropOldest]));
    let retain = random_retention(rng);
    let routes = if rng.percent(50) {
        vec![(*rng.pick(&["work.>", "work.*", "*"])).to_owned()]
    } else {
        Vec::new()
    };
    // The trace size limit is usually large enough to keep the whole trace.
    let trace_bytes = match (ttl, limited) {
        (None, false) => Some(1 << 30),
        (None, true) => Some(1 << 16),
        (Some(_), _) => None,
    };
    let settings = QueueSettings {
        ttl,
        priorities,
        max_length,
        max_bytes,
        on_full,
        retain,
        routes,
        trace_bytes,
    };
    let new = NewQueue {
        settings,
        default_subscription,
    };
    cx.create_queue_across_partitions(queue, random_partition_count(cx, rng), new)
        .await
}

/// Draws a partition count; 1 means unpartitioned.
fn random_partition_count(cx: &Cx, rng: &mut Rng) -> u32 {
    match cx.shared.plan.layout.partitions {
        0 => 1,
        most => rng.between(1, most.into()) as u32,
    }
}

/// Returns this actor's context, bound to a random partition if the namespace is partitioned.
fn bind_to_random_partition(cx: &Cx, rng: &mut Rng) -> Cx {
    match cx.shared.plan.layout.partitions {
        0 => cx.clone(),
        _ => cx.at(cx.site.at(random_partition_count(cx, rng) - 1)),
    }
}

/// Raises a queue's partition count to the namespace's count. A lower count would be unsafe. In a
/// namespace, only the queues with one partition count may use partition-local KV keys. Repeating
/// this call would move that right to the lower count, so the workflow queues would lose it.
async fn raise_partitions(cx: &Cx, queue: &str) -> Result<(), Answer> {
    let queues = cx.client.queues();
    cx.management_call(
        queue,
        "repartition",
        queues.repartition(queue, cx.shared.plan.layout.partitions, 0, true),
    )
    .await
}

/// Draws any combination of retention limits, or none at all half of the time.
fn random_retention(rng: &mut Rng) -> Retain {
    if rng.percent(50) {
        return Retain::default();
    }
    Retain {
        until_done: rng.percent(50),
        age: rng
            .percent(50)
            .then(|| Duration::from_millis(rng.magnitude(100, 20_000))),
        bytes: rng.percent(20).then(|| rng.magnitude(50, 3000)),
        count: rng.percent(40).then(|| rng.magnitude(1, 60)),
        latest_per_key: rng.percent(25),
    }
}

/// Draws subscription settings. Some combinations are contradictory and get rejected.
fn random_subscription_settings(rng: &mut Rng, other: &str) -> SubscriptionSettings {
    let order = *rng.pick(&[
        DeliveryOrder::None,
        DeliveryOrder::Total,
        DeliveryOrder::Key,
        DeliveryOrder::Key,
    ]);
    let first = rng.magnitude(1, 500);
    let max_attempts = rng.percent(60).then(|| rng.between(1, 3) as u32);
    let on_exhausted = max_attempts.is_some().then(|| match order {
        DeliveryOrder::Key => {
            *rng.pick(&[OnExhausted::ParkKey, OnExhausted::Block, OnExhausted::Park])
        }
        DeliveryOrder::Total => {
            *rng.pick(&[OnExhausted::Block, OnExhausted::Park, OnExhausted::Discard])
        }
        _ => *rng.pick(&[OnExhausted::Park, OnExhausted::Discard, OnExhausted::Block]),
    });
    let max_lag = rng.percent(20).then(|| rng.magnitude(3, 60));
    let on_lag =
        max_lag.map(|_| *rng.pick(&[OnFull::Reject, OnFull::DropOldest, OnFull::DropOldest]));
    let filter = rng.percent(30).then(|| Filter {
        subject: "work.*".into(),
        headers: Vec::new(),
    });
    let mut to = || rng.percent(50).then(|| other.to_owned());
    let forward = Forward {
        exhausted: to(),
        parked: to(),
        expired: to(),
        dropped: to(),
    };
    SubscriptionSettings {
        order,
        lease: Some(Duration::from_millis(rng.magnitude(100, 5000))),
        backoff: Some((
            Duration::from_millis(first),
            Duration::from_millis(first * 4),
        )),
        jitter_percent: rng.percent(50).then_some(50),
        max_attempts,
        on_exhausted,
        max_deaths: rng.percent(50).then_some(3),
        per_key_inflight: (order == DeliveryOrder::Key).then(|| rng.between(1, 3) as u32),
        auto_ack: rng.percent(10),
        max_lag,
        on_lag,
        filter,
        forward,
    }
}

fn random_selector(rng: &mut Rng) -> Selector {
    let mut which = Selector::default();
    match rng.below(4) {
        0 => which.key = Some(Bytes::from(*rng.pick(&KEYS))),
        1 => (which.from_position, which.to_position) = (rng.between(1, 30), rng.between(30, 90)),
        2 => {
            which.filter = Some(Filter {
                subject: "work.>".into(),
                headers: Vec::new(),
            })
        }
        _ => {}
    }
    which
}

type Producer = quorate_client::Producer<Bytes, Raw>;

/// Publishes messages with random attributes. Their bodies are too short to hold a number, so the
/// history checks ignore them.
async fn publish(cx: &Cx, rng: &mut Rng, queue: &str, open: &mut Option<Producer>) {
    if open.is_none() {
        let opening = cx
            .client
            .raw_queue(queue)
            .producer()
            .batch_messages(8)
            .open();
        *open = cx.with_hang_timeout(opening).await.ok();
    }
    let Some(producer) = open else { return };
    let mut failed = false;
    // A queue that retains the latest message per key rejects messages without a key.
    let keys = if rng.percent(50) { &KEYS[1..] } else { &KEYS };
    for _ in 0..rng.between(1, 6) {
        let mut message = Message::new(Bytes::from_static(b"m")).key(*rng.pick(keys));
        if rng.percent(30) {
            message = message.id(random_message_id(rng));
        }
        if rng.percent(40) {
            message = message.subject(*rng.pick(&["work.done", "work.done.twice", "play"]));
        }
        if rng.percent(25) {
            message = message.delay(Duration::from_millis(rng.magnitude(1, 5000)));
        }
        if rng.percent(20) {
            message = message.ttl(Duration::from_millis(rng.magnitude(1, 5000)));
        }
        if rng.percent(5) {
            message = message.priority(rng.below(10) as u8);
        }
        let sent = cx.with_hang_timeout(producer.send(message)).await;
        failed |= match sent {
            Ok(pending) => rng.percent(50) && cx.with_hang_timeout(pending).await.is_err(),
            Err(_) => true,
        };
    }
    if failed {
        *open = None; // the producer's sequence has a gap, or its session is gone
    }
}

/// Receives a few messages and settles them at random.
async fn consume_and_settle(cx: &Cx, rng: &mut Rng, queue: &str) {
    let attaching = cx
        .client
        .raw_queue(queue)
        .consumer()
        .subscription(random_sub(rng))
        .credit(rng.between(1, 12) as u32)
        .session_timeout(Duration::from_millis(rng.magnitude(1000, 8000)))
        .attach();
    let Ok(mut consumer) = cx.with_hang_timeout(attaching).await else {
        return;
    };
    let mut hand = Vec::new();
    for _ in 0..rng.between(1, 20) {
        match tokio::time::timeout(WAIT, consumer.next()).await {
            Ok(Some(Ok(delivery))) => hand.push(delivery),
            _ => break,
        }
        if rng.percent(60) {
            let at = rng.below(hand.len() as u64) as usize;
            settle(cx, rng, queue, hand.swap_remove(at)).await;
        }
    }
    if rng.percent(50) {
        cx.pause(Duration::from_millis(rng.magnitude(1, 3000)))
            .await;
    }
    if rng.percent(60) && !hand.is_empty() {
        let some = rng.below(hand.len() as u64 + 1) as usize;
        let rest = hand.split_off(some);
        let partition = hand.first().and_then(Delivery::partition);
        // Usually keep only one partition's leases. Occasionally keep leases from several
        // partitions, so that the transaction is rejected.
        if partition.is_some() && rng.percent(90) {
            hand.retain(|delivery| delivery.partition() == partition);
        }
        transacting::run(
            &cx.at(Site {
                partition,
                ..cx.site
            }),
            rng,
            queue,
            &hand,
        )
        .await;
        hand = rest;
    }
    for delivery in hand {
        if rng.percent(70) {
            settle(cx, rng, queue, delivery).await;
        }
    }
    end_consumer_session(cx, rng, consumer).await;
}

async fn settle(cx: &Cx, rng: &mut Rng, queue: &str, delivery: Delivery) {
    let after = rng
        .percent(30)
        .then(|| Duration::from_millis(rng.magnitude(1, 1000)));
    // Results are dropped here, because the replay checks them.
    match rng.below(10) {
        0..=2 => drop(cx.with_hang_timeout(delivery.ack()).await),
        3..=5 => {
            let again = Outcome::Retry {
                after,
                reason: "again".into(),
            };
            drop(cx.with_hang_timeout(delivery.settle(again)).await);
        }
        6 => drop(cx.with_hang_timeout(delivery.release()).await),
        7 => drop(cx.with_hang_timeout(delivery.extend(after)).await),
        8 => delivery.settle_later(Outcome::Retry {
            after,
            reason: String::new(),
        }),
        _ => drop(simple::park(cx, queue, delivery).await),
    }
}

async fn end_consumer_session(cx: &Cx, rng: &mut Rng, consumer: Consumer) {
    if rng.percent(70) {
        let _ = cx.with_hang_timeout(consumer.detach()).await; // otherwise the session times out
    }
}
