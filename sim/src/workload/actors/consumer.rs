//! A simulated consumer that receives messages in small batches, then disconnects either cleanly or
//! abruptly.

use std::time::Duration;

use super::consumer_batch::BatchProcessor;
use super::{NoDelivery, next_delivery, take_buffered_deliveries};
use crate::history::Answer;
use crate::seed::Rng;
use crate::workload::context::{Cx, STOP_CHECK_INTERVAL};
use crate::workload::operations::{Consumer, attach, create_queue, credit, simple};
use crate::workload::plan::{ConsumerPlan, QueuePlan};

/// How the consumer ends a session.
enum SessionEnd {
    /// Detaches or abandons the session, with the probability set in the consumer's plan.
    ByPlan,
    /// Abandons the session. Used when the state of its leases is unknown, or the session has
    /// already ended.
    AtOnce,
}

pub(super) async fn run(cx: Cx, plan: ConsumerPlan, mut rng: Rng) {
    let queue = cx.shared.plan.queues[plan.queue].clone();
    while !cx.is_stopping() {
        if let Some(mut consumer) = attach_consumer(&cx, &queue, &plan, &mut rng).await {
            let left = run_session(&cx, &queue, &plan, &mut rng, &mut consumer).await;
            if matches!(left, SessionEnd::ByPlan) && !rng.percent(plan.abandon_percent) {
                // Ignore the result here, because the history records it.
                let _ = simple::detach(&cx, &queue.name, consumer).await;
            }
        }
        cx.think(&mut rng, plan.away_ms).await;
    }
}

/// Attaches a consumer. If the queue is missing, creates it for the next attempt.
async fn attach_consumer(
    cx: &Cx,
    queue: &QueuePlan,
    plan: &ConsumerPlan,
    rng: &mut Rng,
) -> Option<Consumer> {
    let timeout_ms = if rng.percent(2) {
        1
    } else {
        plan.session_timeout_ms // 1 ms is refused
    };
    match attach::call(cx, &queue.name, plan.credit as u32, timeout_ms).await {
        Ok(consumer) => Some(consumer),
        Err(Answer::Refused(reason)) if reason == "UNKNOWN_QUEUE" => {
            let _ = create_queue::call(cx, queue).await; // a failure shows at the next attach
            None
        }
        Err(_) => None,
    }
}

async fn run_session(
    cx: &Cx,
    queue: &QueuePlan,
    plan: &ConsumerPlan,
    rng: &mut Rng,
    consumer: &mut Consumer,
) -> SessionEnd {
    let mut stay = rng.between(plan.stay.0, plan.stay.1);
    let mut kept = Vec::new();
    while stay > 0 && !cx.is_stopping() {
        let mut hand = match next_delivery(cx, &queue.name, consumer, STOP_CHECK_INTERVAL).await {
            Ok(delivery) => vec![delivery],
            Err(NoDelivery::Nothing) => {
                cx.think(rng, (0, 0)).await;
                continue;
            }
            Err(NoDelivery::Over) => return SessionEnd::AtOnce,
        };
        stay -= 1;
        take_buffered_deliveries(
            cx,
            &queue.name,
            consumer,
            &mut hand,
            rng.between(1, plan.hand) as usize,
        );
        cx.think(rng, plan.think_ms).await;
        let mut processor = BatchProcessor {
            cx,
            queue,
            mix: plan.mix,
            rng,
            consumer,
            kept: &mut kept,
        };
        if !processor.process_batch(hand).await {
            return SessionEnd::AtOnce;
        }
        if rng.percent(plan.credit_percent) {
            change_credit(cx, &queue.name, plan, rng, consumer).await;
        }
    }
    SessionEnd::ByPlan
}

/// Changes the credit. A credit of zero stops deliveries, so this raises the credit again after a
/// while.
async fn change_credit(
    cx: &Cx,
    queue: &str,
    plan: &ConsumerPlan,
    rng: &mut Rng,
    consumer: &Consumer,
) {
    let asked = credit::sample(rng, plan.credit);
    credit::call(cx, queue, consumer, asked);
    if asked == 0 {
        cx.pause(Duration::from_millis(rng.between(100, 3000)))
            .await;
        credit::call(cx, queue, consumer, plan.credit as u32);
    }
}
