//! A simulated client that empties all queues at the end of a simulation by acknowledging the
//! remaining messages.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::{MessageState, Peek, Selector};

use super::all_features::is_model_queue;
use super::{NoDelivery, next_delivery, take_buffered_deliveries};
use crate::workload::context::Cx;
use crate::workload::flows;
use crate::workload::operations::{ack, attach, peek, simple, unpark};
use crate::workload::settle::await_batched;
use crate::workload::site::Site;

const CREDIT: u32 = 200;
const SESSION_TIMEOUT_MS: u64 = 10_000;
const BATCH_MAX: usize = 100;
const WAIT: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(200);

/// Empties the queues in every namespace and partition, and runs the workflows' workers until the
/// simulation ends.
pub(crate) async fn run(cx: Cx) {
    let plan = &cx.shared.plan;
    let draining = async {
        join_all(
            plan.sites()
                .into_iter()
                .map(|site| drain_all_queues(cx.at(site))),
        )
        .await;
        cx.shared.set_drained();
    };
    let serving = async {
        if plan.layout.has_flows {
            flows::serve(&cx.at(Site::whole(plan.layout.busiest_namespace()))).await;
        }
    };
    futures::join!(Box::pin(draining), Box::pin(serving));
}

async fn drain_all_queues(cx: Cx) {
    let is_here = |name: &String| match cx.shared.plan.find_queue(name) {
        Some(site) => site == cx.site,
        None => cx.site.partition.is_none() && !flows::is_flow_queue(name),
    };
    loop {
        if let Ok(queues) = simple::list_queues(&cx).await {
            let names = queues.into_iter().map(|queue| queue.name).filter(is_here);
            // Delete these queues instead of draining them, since their messages may be delayed,
            // parked or paused.
            let (others, names): (Vec<String>, Vec<String>) =
                names.partition(|name| is_model_queue(name));
            join_all(others.iter().map(|name| simple::delete_queue(&cx, name))).await;
            join_all(names.iter().map(|name| drain_queue(&cx, name))).await;
            if all_empty(&cx, &names).await {
                return;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Acknowledges messages until the queue is empty or the session must be restarted. Messages that
/// other consumers still hold arrive when their leases expire.
async fn drain_queue(cx: &Cx, queue: &str) {
    let Ok(mut consumer) = attach::call(cx, queue, CREDIT, SESSION_TIMEOUT_MS).await else {
        return;
    };
    loop {
        match next_delivery(cx, queue, &mut consumer, WAIT).await {
            Ok(delivery) => {
                let mut hand = vec![delivery];
                take_buffered_deliveries(cx, queue, &mut consumer, &mut hand, BATCH_MAX);
                let batched = hand
                    .into_iter()
                    .map(|delivery| ack::enqueue(cx, queue, delivery))
                    .collect();
                if !await_batched(cx, &consumer, batched).await {
                    return;
                }
            }
            Err(NoDelivery::Nothing) => match simple::stat(cx, queue).await {
                Ok(stat) if stat.length + stat.unseen == 0 => break,
                // These messages were parked after too many consumers in a row crashed while
                // holding them. No other actor redrives them.
                Ok(stat) if stat.parked > 0 => redrive(cx, queue).await,
                Ok(_) => {}
                Err(_) => return,
            },
            Err(NoDelivery::Over) => return,
        }
    }
    let _ = simple::detach(cx, queue, consumer).await; // the history records the result
}

/// Redrives parked messages, but only those that a peek has just shown. The checks know that a
/// message was parked only if a recorded peek shows it.
async fn redrive(cx: &Cx, queue: &str) {
    let parked = Peek {
        state: Some(MessageState::Parked),
        count: BATCH_MAX as u32,
        ..Peek::default()
    };
    let Ok(peeked) = peek::call(cx, queue, parked).await else {
        return;
    };
    for position in peeked.messages.iter().map(|message| message.position) {
        let which = Selector {
            from_position: position,
            to_position: position,
            ..Selector::default()
        };
        // Ignore the result: the next statistics call shows whether messages are still parked.
        let _ = unpark::call(cx, queue, "default", &which, true, 0).await;
    }
}

async fn all_empty(cx: &Cx, queues: &[String]) -> bool {
    for queue in queues {
        if !simple::stat(cx, queue)
            .await
            .is_ok_and(|stat| stat.length + stat.unseen == 0)
        {
            return false;
        }
    }
    true
}
