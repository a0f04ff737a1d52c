//! The simulated clients, called actors. Each is a task that plays one role, such as producer or
//! consumer, and sends requests in a loop until it is stopped.

pub(crate) mod drain;

mod admin;
mod all_features;
mod bulk;
mod consumer;
mod consumer_batch;
mod copying;
mod producer;
mod reader;
mod recreate_queue;
mod routing;
mod scheduling;
mod transacting;
mod users;

pub(crate) use copying::{FROM as COPIED, TO as COPIES};

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use super::body;
use super::context::{Cx, STOP_CHECK_INTERVAL};
use super::operations::{Consumer, Delivery};
use super::outbox::Outbox;
use super::plan::Role;
use crate::history::What;
use crate::seed::Rng;

/// Runs an actor for the lifetime of its process.
pub(crate) fn run_actor(
    cx: Cx,
    role: Role,
    outbox: Rc<RefCell<Outbox>>,
    rng: Rng,
) -> Pin<Box<dyn Future<Output = ()>>> {
    match role {
        Role::Producer(plan) => Box::pin(producer::run(cx, plan, outbox, rng)),
        Role::Consumer(plan) => Box::pin(consumer::run(cx, plan, rng)),
        Role::Reader(plan) => Box::pin(reader::run(cx, plan, rng)),
        Role::Admin(plan) => Box::pin(admin::run(cx, plan, rng)),
        Role::AllFeatures(plan) => Box::pin(all_features::run(cx, plan, rng)),
        Role::Recreate(plan) => Box::pin(recreate_queue::run(cx, plan, rng)),
        Role::Bulk(plan) => Box::pin(bulk::run(cx, plan, rng)),
        Role::Users(plan) => Box::pin(users::run(cx, plan, rng)),
        Role::Scheduling(plan) => Box::pin(scheduling::run(cx, plan, rng)),
        Role::Routing(every_ms) => Box::pin(routing::run(cx, every_ms, rng)),
        Role::Copying(plan) => Box::pin(copying::run(cx, plan, rng)),
        Role::Flows(duty) => Box::pin(super::flows::run(cx, duty, rng)),
    }
}

/// Why waiting for a delivery returned none.
enum NoDelivery {
    /// The wait timed out, or the session had a transient error.
    Nothing,
    /// The session is over.
    Over,
}

/// Waits for a delivery, and records it in the history before returning it.
async fn next_delivery(
    cx: &Cx,
    queue: &str,
    consumer: &mut Consumer,
    wait: Duration,
) -> Result<Delivery, NoDelivery> {
    match tokio::time::timeout(wait, consumer.next()).await {
        Ok(Some(Ok(delivery))) => {
            record_delivery(cx, queue, &delivery);
            Ok(delivery)
        }
        Ok(None) => Err(NoDelivery::Over),
        Err(_) | Ok(Some(Err(_))) => Err(NoDelivery::Nothing),
    }
}

/// Moves deliveries that have already arrived into `hand`, until it holds `most` of them.
fn take_buffered_deliveries(
    cx: &Cx,
    queue: &str,
    consumer: &mut Consumer,
    hand: &mut Vec<Delivery>,
    most: usize,
) {
    while hand.len() < most
        && let Some(Ok(delivery)) = consumer.try_next()
    {
        record_delivery(cx, queue, &delivery);
        hand.push(delivery);
    }
}

fn record_delivery(cx: &Cx, queue: &str, delivery: &Delivery) {
    let (body, bytes) = body::parse_and_verify(queue, &delivery.value, &delivery.meta);
    cx.record_event(What::Delivered {
        queue: queue.to_owned(),
        position: delivery.position,
        token: delivery.token,
        attempt: delivery.attempt,
        body,
        bytes,
    });
}
