//! A simulated client that deletes and recreates queues. Meanwhile, clients publish to those
//! queues, and acknowledge messages that were delivered before the deletion. They do both directly
//! and in transactions. All calls are recorded for checking.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::{NoDelivery, next_delivery, take_buffered_deliveries};
use crate::history::Answer;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::open_producer::Open;
use crate::workload::operations::{
    Consumer, Delivery, ack, attach, create_queue, extend, open_producer, publish, release, retry,
    simple, transact,
};
use crate::workload::outbox::Outbox;
use crate::workload::plan::{ProducerPlan, QueuePlan, RecreatePlan, TTL_LONG_MS};

/// The queues that are deleted and recreated.
const RECREATED: [&str; 2] = ["again-1", "keyed-1"];
/// A queue that is never deleted, so the messages that transactions publish to it survive.
const PERMANENT: &str = "again-out";
const ALL: [&str; 4] = [RECREATED[0], RECREATED[1], PERMANENT, PERMANENT];
/// A key that is never written, so requiring a nonzero version always fails.
const NEVER_WRITTEN: &str = "again/never";

const WAIT: Duration = Duration::from_millis(300);
const LEASE_MS: u64 = 1500;
const BACKOFF_MS: (u64, u64) = (50, 200);
const CREDIT: u32 = 8;
const SESSION_TIMEOUT_MS: u64 = 3000;

/// An actor's open sessions and held deliveries, with their queue names.
#[derive(Default)]
struct Sessions {
    producers: Vec<Open>,
    consumer: Option<(&'static str, Consumer)>,
    hand: Vec<(&'static str, Delivery)>,
}

pub(super) async fn run(cx: Cx, plan: RecreatePlan, mut rng: Rng) {
    let mut own = Sessions::default();
    while !cx.is_stopping() {
        let queue = *rng.pick(&ALL);
        if rng.percent(plan.delete_percent) {
            recreate(&cx, &mut rng).await;
        }
        match rng.below(10) {
            0..=3 => send(&cx, &mut rng, queue, &mut own).await,
            4..=6 => consume_some(&cx, &mut rng, queue, plan.keep as usize, &mut own).await,
            7 => ack_and_publish_in_transaction(&cx, &mut rng, &mut own).await,
            8 => settle(&cx, &mut rng, &mut own).await,
            _ => end_consumer_session(&cx, &mut rng, &mut own).await,
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}

async fn create(cx: &Cx, name: &str) {
    let lease_ms = LEASE_MS;
    let backoff_ms = BACKOFF_MS;
    let queue = QueuePlan {
        name: name.to_owned(),
        total: false,
        lease_ms,
        backoff_ms,
    };
    let _ = create_queue::call(cx, &queue).await; // the history records the result
}

/// Deletes a queue. It is recreated at once, or later by a client that finds it missing.
async fn recreate(cx: &Cx, rng: &mut Rng) {
    let queue = *rng.pick(&RECREATED);
    let _ = simple::delete_queue(cx, queue).await; // the history records the result
    if rng.percent(60) {
        create(cx, queue).await;
    }
}

/// Publishes a few messages. The producer session outlives deletions of its queue.
async fn send(cx: &Cx, rng: &mut Rng, queue: &'static str, own: &mut Sessions) {
    if !own.producers.iter().any(|open| open.queue == queue) {
        let Some(open) = open(cx, queue).await else {
            return;
        };
        own.producers.push(open);
    }
    let outbox: Rc<RefCell<Outbox>> = Rc::default(); // these messages are never resent
    let mut failed = None;
    if let Some(open) = own.producers.iter().find(|open| open.queue == queue) {
        for _ in 0..rng.between(1, 5) {
            let sent_message = publish::sample(cx, rng, (16, 100));
            failed = publish::call(cx, open, sent_message, &outbox).await.err();
        }
    }
    if failed.is_some() || rng.percent(10) {
        own.producers.retain(|open| open.queue != queue);
        create(cx, queue).await;
    }
}

async fn open(cx: &Cx, queue: &str) -> Option<Open> {
    let plan = ProducerPlan {
        queue: 0, // unused: the queue is not in the plan
        session: None,
        shared_session: false,
        ttl_ms: TTL_LONG_MS,
        window: 64,
        batch_messages: 4,
        bytes: (16, 100),
        burst: (1, 1),
        every_ms: (0, 0),
        flush_percent: 0,
        reopen_percent: 0,
    };
    match open_producer::call(cx, queue, &plan).await {
        Ok(open) => Some(open),
        Err(_) => {
            create(cx, queue).await;
            None
        }
    }
}

/// Takes a few messages, and settles some of them.
async fn consume_some(
    cx: &Cx,
    rng: &mut Rng,
    queue: &'static str,
    keep: usize,
    own: &mut Sessions,
) {
    if own.consumer.is_none() {
        match attach::call(cx, queue, CREDIT, SESSION_TIMEOUT_MS).await {
            Ok(consumer) => own.consumer = Some((queue, consumer)),
            Err(Answer::Refused(_)) => return create(cx, queue).await,
            Err(_) => return,
        }
    }
    let Some((queue, consumer)) = &mut own.consumer else {
        return;
    };
    let queue = *queue;
    let mut got = match next_delivery(cx, queue, consumer, WAIT).await {
        Ok(delivery) => vec![delivery],
        Err(NoDelivery::Nothing) => Vec::new(),
        Err(NoDelivery::Over) => {
            own.consumer = None;
            return;
        }
    };
    if !got.is_empty() {
        take_buffered_deliveries(cx, queue, consumer, &mut got, rng.between(1, 6) as usize);
    }
    for delivery in got {
        if rng.percent(40) && own.hand.len() < keep {
            own.hand.push((queue, delivery));
        } else {
            settle_one(cx, rng, queue, delivery).await;
        }
    }
}

async fn settle_one(cx: &Cx, rng: &mut Rng, queue: &str, delivery: Delivery) {
    match rng.below(10) {
        0..=4 => drop(ack::call(cx, queue, delivery).await),
        5 | 6 => drop(retry::call(cx, queue, delivery, None).await),
        7 => drop(release::call(cx, queue, delivery, release::sample(rng)).await),
        8 => {
            extend::call(cx, queue, &delivery, None).await;
            drop(ack::call(cx, queue, delivery).await);
        }
        _ => {} // let the lease expire
    }
}

/// Settles one of the deliveries that the actor has been holding.
async fn settle(cx: &Cx, rng: &mut Rng, own: &mut Sessions) {
    if !own.hand.is_empty() {
        let at = rng.below(own.hand.len() as u64) as usize;
        let (queue, delivery) = own.hand.swap_remove(at);
        settle_one(cx, rng, queue, delivery).await;
    }
}

/// Runs a workflow step: acknowledges some held deliveries and publishes messages in one
/// transaction. It sometimes has a precondition that must fail, or targets a missing queue.
async fn ack_and_publish_in_transaction(cx: &Cx, rng: &mut Rng, own: &mut Sessions) {
    let some = rng.below(own.hand.len() as u64 + 1).min(3) as usize;
    let hand: Vec<(&'static str, Delivery)> = own.hand.drain(..some).collect();
    let mut queues = Vec::new();
    for _ in 0..rng.between(1, 2) {
        queues.push(*rng.pick(&ALL));
    }
    let mut transaction = cx.client.transaction();
    if rng.percent(10) {
        transaction = transaction.require_version(NEVER_WRITTEN, 7);
    }
    let held: Vec<(&str, &Delivery)> = hand
        .iter()
        .map(|(queue, delivery)| (*queue, delivery))
        .collect();
    let done = transact::call_with_acks_and_publishes(cx, rng, transaction, &held, &queues).await;
    // A rejected transaction leaves the leases untouched, so the actor may keep them. After any
    // other outcome, the leases are either settled or left to expire.
    if matches!(done, Err(Answer::Refused(_))) && rng.percent(50) {
        own.hand.extend(hand);
    }
}

/// Detaches or abandons the consumer session.
async fn end_consumer_session(cx: &Cx, rng: &mut Rng, own: &mut Sessions) {
    if let Some((queue, consumer)) = own.consumer.take()
        && rng.percent(60)
    {
        let _ = simple::detach(cx, queue, consumer).await; // the history records the result
    }
}
