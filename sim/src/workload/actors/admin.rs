//! A simulated administrator that creates, uses and deletes temporary queues, and queries the
//! cluster's status.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::next_delivery;
use crate::history::Answer;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::open_producer::Open;
use crate::workload::operations::{
    Consumer, ack, attach, backup, create_queue, drain, open_producer, publish, simple, upkeep,
};
use crate::workload::outbox::Outbox;
use crate::workload::plan::{AdminPlan, ProducerPlan, QueuePlan};
use crate::workload::site::Site;

const WAIT: Duration = Duration::from_millis(300);

pub(super) async fn run(cx: Cx, plan: AdminPlan, mut rng: Rng) {
    while !cx.is_stopping() {
        let name = format!("scratch-{}", rng.between(1, plan.scratch));
        // Results are dropped here, because the history records them.
        match rng.below(16) {
            0 => {
                drop(simple::members(&cx).await);
                drop(simple::version(&cx).await);
            }
            1 => drop(simple::status(&cx).await),
            2 => drop(simple::list_queues(&cx).await),
            3 => drop(simple::show_queue(&cx, &name).await),
            4 => {
                let nth = rng.below(cx.shared.plan.queues.len() as u64) as usize;
                let there = cx.at(cx.shared.plan.site_of_queue(nth));
                drop(create_queue::call(&there, &cx.shared.plan.queues[nth]).await); // idempotent
            }
            5 => drop(create_queue::call(&cx, &create_queue::sample(&mut rng, "-no-name")).await),
            6 | 7 => drop(create_queue::call(&cx, &create_queue::sample(&mut rng, &name)).await),
            8 => drop(simple::delete_queue(&cx, &name).await),
            9 => {
                drop(simple::remove_member(&cx, "nobody").await);
                drop(simple::raise_version(&cx).await);
            }
            10 => {
                drop(simple::transfer_leader(&cx).await);
                let name = format!("n{}", rng.between(1, 3));
                drop(drain::call(&cx, &name, rng.percent(30)).await);
            }
            14 => {
                backup::call(
                    &cx.at(Site::whole("default")),
                    rng.percent(50).then_some(1 << 20),
                )
                .await
            }
            15 => {
                drop(upkeep::call(&cx, &format!("n{}", rng.between(1, 3)), rng.percent(25)).await)
            }
            _ => use_scratch_queue(&cx, &mut rng, &name).await,
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}

/// Creates a temporary queue, uses it, and sometimes deletes it while it is in use.
async fn use_scratch_queue(cx: &Cx, rng: &mut Rng, name: &str) {
    let settings = QueuePlan {
        name: name.to_owned(),
        total: rng.percent(20),
        lease_ms: 2000,
        backoff_ms: (0, 0),
    };
    // Ignore the result: the queue may already exist with other settings.
    let _ = create_queue::call(cx, &settings).await;
    let plan = ProducerPlan {
        queue: 0, // unused: the queue is not in the plan
        session: None,
        shared_session: false,
        ttl_ms: 10_000,
        window: 16,
        batch_messages: 4,
        bytes: (16, 200),
        burst: (1, 6),
        every_ms: (0, 0),
        flush_percent: 0,
        reopen_percent: 0,
    };
    let Ok(open) = open_producer::call(cx, name, &plan).await else {
        return;
    };
    publish_burst(cx, rng, &open, &plan).await;
    let mut consumer = match rng.percent(60) {
        true => attach::call(cx, name, 4, 2000).await.ok(),
        false => None,
    };
    let mut in_order = true;
    if let Some(consumer) = &mut consumer {
        in_order = consume_and_ack(cx, rng, name, consumer).await;
    }
    if rng.percent(60) {
        let _ = simple::delete_queue(cx, name).await; // the history records the result
    }
    if rng.percent(60) {
        publish_burst(cx, rng, &open, &plan).await;
    }
    if let Some(mut consumer) = consumer {
        if in_order {
            consume_and_ack(cx, rng, name, &mut consumer).await;
        }
        if rng.percent(50) {
            let _ = simple::detach(cx, name, consumer).await;
        }
    }
    if rng.percent(50) {
        let _ = simple::close_producer(cx, open).await;
    }
}

async fn publish_burst(cx: &Cx, rng: &mut Rng, open: &Open, plan: &ProducerPlan) {
    let outbox: Rc<RefCell<Outbox>> = Rc::default(); // these messages are never resent
    for _ in 0..rng.between(plan.burst.0, plan.burst.1) {
        let sent_message = publish::sample(cx, rng, plan.bytes);
        if publish::call(cx, open, sent_message, &outbox)
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Acknowledges a few messages in order. Returns `false` if it skipped a message. The caller must
/// then stop consuming, because the queue may be totally ordered.
async fn consume_and_ack(cx: &Cx, rng: &mut Rng, name: &str, consumer: &mut Consumer) -> bool {
    for _ in 0..rng.between(1, 4) {
        let Ok(delivery) = next_delivery(cx, name, consumer, WAIT).await else {
            return true;
        };
        if rng.percent(20) || ack::call(cx, name, delivery).await != Answer::Done {
            return false;
        }
    }
    true
}
