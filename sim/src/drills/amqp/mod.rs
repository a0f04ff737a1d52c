//! Tests that AMQP and STOMP deliver each confirmed message once and in order while leaders and the
//! gateway crash.
//!
//! One client publishes numbered messages with confirms. Another forwards them in transactions and
//! rejects some. Their connections stay open across leader changes.

mod peer;
mod stomp;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Buf as _;
use futures::future::try_join;
use quorate_amqp::wire::frame::Frame;
use quorate_amqp::wire::protocol::{AMQPClass, basic};
use quorate_amqp::wire::table::{self, string};
use quorate_amqp::{Config, Gateway, method};

use super::harness::{OPERATOR, Outcome, Stage, ms};
use super::orders::read_bodies;
use crate::disk::Loss;
use crate::world::Seeded;
use peer::Peer;

const IN: &str = "amqp in";
const OUT: &str = "amqp out";
const DEAD: &str = "amqp dead";

#[derive(Default)]
struct Progress {
    sent: Cell<u64>,
    /// The message number at which the publisher stops.
    goal: Cell<u64>,
    confirmed: RefCell<BTreeSet<u64>>,
    moved: Cell<u64>,
}

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Amqp,
    Stomp,
}

pub(super) fn run(stage: &mut Stage, protocol: Protocol) -> Outcome {
    let progress = Rc::<Progress>::default();
    let advance = |stage: &mut Stage, ahead: u64| {
        let wanted = progress.goal.get() + 10;
        progress.goal.set(wanted + ahead);
        stage.until("AMQP messages are moved", |_| {
            progress.moved.get() >= wanted
        })?;
        let pause = ms(stage.rng.below(40));
        stage.wait(pause)
    };
    for loss in [Loss::Nothing, Loss::Unsynced, Loss::Torn] {
        start_gateway_and_clients(stage, &progress, protocol);
        advance(stage, 30)?;
        let leader = stage.leader()?;
        stage.world.crash(leader, loss);
        stage.heal()?;
        advance(stage, 30)?;
        if loss == Loss::Unsynced {
            // Crash the leader first. The gateway is then killed while it still holds publishes
            // that no leader has received.
            let leader = stage.leader()?;
            stage.world.crash(leader, loss);
            progress.goal.update(|goal| goal + 10);
            stage.wait(ms(200))?;
        }
        stage.world.kill_client(OPERATOR);
    }
    start_gateway_and_clients(stage, &progress, protocol);
    advance(stage, 0)?;
    stage.world.kill_client(OPERATOR);
    check(stage, &progress.confirmed.take())
}

fn start_gateway_and_clients(stage: &mut Stage, progress: &Rc<Progress>, protocol: Protocol) {
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    let books = Rc::clone(&stage.books);
    let progress = Rc::clone(progress);
    stage.assign(OPERATOR, move |_| {
        let gateway = Gateway::new(
            Config::default(),
            Arc::new(Seeded::new(host.rng())),
            host.builders(),
        );
        let host = Rc::clone(&host);
        let books = Rc::clone(&books);
        let progress = Rc::clone(&progress);
        async move {
            let ended = match protocol {
                Protocol::Amqp => {
                    let publishing = publish(&gateway, &progress);
                    try_join(publishing, forward_in_transactions(&gateway, &progress))
                        .await
                        .map(drop)
                }
                Protocol::Stomp => {
                    let random = Arc::new(Seeded::new(host.rng()));
                    let own =
                        quorate_stomp::Gateway::new(Config::default(), random, host.builders());
                    stomp::run_clients(&gateway, &own, &progress).await
                }
            };
            books.broken.replace(ended.err());
        }
    });
}

async fn connect_and_declare(gateway: &Gateway) -> Outcome<Peer> {
    let mut peer = Peer::open(gateway).await?;
    let ordered = [
        ("x-quorate-order", "total"),
        ("x-dead-letter-exchange", "amq.topic"),
        ("x-dead-letter-routing-key", DEAD),
    ];
    for (name, arguments) in [(IN, &ordered[..]), (OUT, &[]), (DEAD, &[])] {
        let arguments = table::of(arguments.iter().map(|(name, value)| (*name, string(value))));
        peer.call(&method!(
            Queue,
            queue::Declare {
                queue: name.into(),
                arguments,
                ..Default::default()
            }
        ))
        .await?;
        let [queue, exchange, routing_key] = [name, "amq.topic", name].map(Into::into);
        peer.call(&method!(
            Queue,
            queue::Bind {
                queue,
                exchange,
                routing_key,
                ..Default::default()
            }
        ))
        .await?;
    }
    Ok(peer)
}

async fn publish(gateway: &Gateway, progress: &Progress) -> Outcome {
    let mut peer = connect_and_declare(gateway).await?;
    peer.call(&method!(Confirm, confirm::Select { nowait: false }))
        .await?;
    let before = progress.sent.get();
    let mut answered = progress.sent.get();
    loop {
        while progress.sent.get() < progress.goal.get().min(answered + 2) {
            progress.sent.update(|sent| sent + 1);
            peer.publish(IN, progress.sent.get());
        }
        let Ok(frame) = tokio::time::timeout(ms(20), peer.next()).await else {
            continue;
        };
        let Frame::Method(AMQPClass::Basic(basic::AMQPMethod::Ack(ack)), _) = frame? else {
            return Err("a publish was not confirmed".into());
        };
        progress
            .confirmed
            .borrow_mut()
            .extend(answered + 1..=before + ack.delivery_tag);
        answered = before + ack.delivery_tag;
    }
}

fn destination(number: u64) -> &'static str {
    if number.is_multiple_of(7) { DEAD } else { OUT }
}

async fn forward_in_transactions(gateway: &Gateway, progress: &Progress) -> Outcome {
    let mut peer = connect_and_declare(gateway).await?;
    peer.call(&method!(
        Basic,
        basic::Qos {
            prefetch_count: 4,
            global: false
        }
    ))
    .await?;
    peer.call(&method!(Tx, tx::Select {})).await?;
    peer.call(&method!(
        Basic,
        basic::Consume {
            queue: IN.into(),
            ..Default::default()
        }
    ))
    .await?;
    let mut delivery_tag = 0;
    let mut committing = Vec::new();
    loop {
        match peer.next().await? {
            Frame::Method(AMQPClass::Basic(basic::AMQPMethod::Deliver(it)), _) => {
                delivery_tag = it.delivery_tag
            }
            Frame::Method(AMQPClass::Tx(_), _) => progress.moved.set(committing.remove(0)),
            Frame::Body(mut body) => {
                let number = body.get_u64();
                if destination(number) == OUT {
                    peer.publish(OUT, number);
                    peer.send(&method!(
                        Basic,
                        basic::Ack {
                            delivery_tag,
                            multiple: false
                        }
                    ));
                } else {
                    peer.send(&method!(
                        Basic,
                        basic::Reject {
                            delivery_tag,
                            requeue: false
                        }
                    ));
                }
                peer.send(&method!(Tx, tx::Commit {}));
                committing.push(number);
            }
            _ => {}
        }
    }
}

fn check(stage: &mut Stage, confirmed: &BTreeSet<u64>) -> Outcome {
    for queue in [OUT, DEAD] {
        let stored = stage.operator_call("read a queue", move |client| async move {
            read_bodies(&client, queue).await
        })?;
        let stored: Vec<u64> = stored.into_iter().map(|mut body| body.get_u64()).collect();
        let expected: Vec<&u64> = confirmed
            .iter()
            .filter(|number| destination(**number) == queue)
            .collect();
        let is_unique = stored.iter().collect::<BTreeSet<_>>().len() == stored.len();
        if !is_unique
            || !stored
                .iter()
                .filter(|number| confirmed.contains(number))
                .eq(expected.clone())
        {
            return Err(format!(
                "{queue} has {stored:?}, but the confirmed messages are {expected:?}"
            ));
        }
    }
    let left = stage.operator_call("count what is left", async |client| {
        client.queues().stat(IN, "").await
    })?;
    if left.length + left.parked == 0 {
        Ok(())
    } else {
        Err(format!("{IN} is not empty: {left:?}"))
    }
}
