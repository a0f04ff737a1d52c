//! Tests that MQTT stores and delivers each QoS 2 message once and in order, and publishes each
//! will once, while leaders and the gateway crash.
//!
//! A writer and a reader each keep their client-side session state across connections. Before the
//! gateway dies, the writer misses some acknowledgements, so it has to resend messages that are
//! already stored.

mod peer;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Buf as _;
use quorate_client::{Binding, Client, SubscriptionSettings};
use quorate_mqtt::{Config, Gateway};

use super::harness::{OPERATOR, Outcome, Stage, ms};
use super::orders::read_bodies;
use crate::disk::Loss;
use crate::world::Seeded;
use peer::{
    CLEAN_START, DISCONNECT, PUBCOMP, PUBLISH_QOS_2, PUBREC, PUBREL, Peer, SUBSCRIBE, UNSUBSCRIBE,
    length_prefixed,
};

/// Each name is both an MQTT topic and the queue that receives that topic's messages.
const NUMBERS: &str = "numbers";
const WILLS: &str = "wills";
/// How long to wait for a will message. The leader publishes the will of a lost connection only
/// after a delay, and this wait is longer.
const WILL_WAIT_MS: u64 = 15_000;

#[derive(Default)]
struct Progress {
    /// How many messages the writer has sent. They are numbered from 1, and a message's number is
    /// also its packet id.
    sent: Cell<u16>,
    goal: Cell<u16>,
    unreceived: RefCell<BTreeSet<u16>>,
    unreleased: RefCell<BTreeSet<u16>>,
    /// While set, the writer ignores incoming packets, so that it misses acknowledgements.
    is_deaf: Cell<bool>,
    /// The message numbers that the reader has received, and the packet ids whose `PUBREL` it
    /// awaits.
    read: RefCell<Vec<u16>>,
    held: RefCell<BTreeSet<u16>>,
    /// How many connections with a will were opened. Each will contains its connection's number.
    wills: Cell<u64>,
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for name in [NUMBERS, WILLS] {
        stage.operator_call("create a queue", move |client: Client| async move {
            client
                .queues()
                .create(name, SubscriptionSettings::default())
                .await?;
            (client
                .topology()
                .bind(Binding::new("amq.topic", name, name)))
            .await
        })?;
    }
    let progress = Rc::<Progress>::default();
    let advance = |stage: &mut Stage, ahead: u16| {
        let wanted = progress.goal.get() + 10;
        progress.goal.set(wanted + ahead);
        stage.until("MQTT messages are read", |_| {
            progress.read.borrow().len() >= wanted.into()
        })
    };
    for loss in [Loss::Nothing, Loss::Unsynced, Loss::Torn] {
        start_gateway_and_clients(stage, &progress);
        advance(stage, 30)?;
        let leader = stage.leader()?;
        stage.world.crash(leader, loss);
        stage.heal()?;
        advance(stage, 0)?;
        progress.is_deaf.set(true);
        progress.goal.update(|goal| goal + 4);
        let pause = ms(100 + stage.rng.below(100));
        stage.wait(pause)?;
        stage.world.kill_client(OPERATOR);
        if loss == Loss::Unsynced {
            // Crash the leader too, so that its successor has to publish the connection's will.
            let leader = stage.leader()?;
            stage.world.crash(leader, loss);
            stage.heal()?;
        }
    }
    start_gateway_and_clients(stage, &progress);
    advance(stage, 0)?;
    // The last connection stays open. Wait long enough to notice if its will is wrongly published.
    stage.wait(ms(WILL_WAIT_MS))?;
    stage.world.kill_client(OPERATOR);
    check(stage, &progress)
}

fn start_gateway_and_clients(stage: &mut Stage, progress: &Rc<Progress>) {
    progress.is_deaf.set(false);
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    let books = Rc::clone(&stage.books);
    let progress = Rc::clone(progress);
    stage.assign(OPERATOR, move |_| {
        let random = Arc::new(Seeded::new(host.rng()));
        let gateway = Gateway::new(Config::default(), random, host.builders());
        let books = Rc::clone(&books);
        let progress = Rc::clone(&progress);
        async move {
            let work = async {
                connect_and_disconnect_cleanly(&gateway).await?;
                progress.wills.update(|count| count + 1);
                let number = progress.wills.get();
                let idle = format!("idle-{number}");
                let _idle = Peer::open(&gateway, &idle, Some((WILLS, number))).await?;
                let mut late = Peer::connect(&gateway);
                tokio::time::sleep(ms(500)).await;
                let mut reader = Peer::open(&gateway, "reader", None).await?;
                late.send_connect("reader", CLEAN_START, &[]);
                if late.next().await.is_ok_and(|(_, body)| body[1] == 0) {
                    return Err("a delayed CONNECT has cleaned a newer session".into());
                }
                if number == 1 {
                    reader.send(SUBSCRIBE, &[&[0, 1], &length_prefixed(NUMBERS), &[2]]);
                    reader.next().await?;
                }
                let writer = Peer::open(&gateway, "writer", None).await?;
                futures::future::try_join(
                    run_writer(writer, &progress),
                    run_reader(reader, &progress),
                )
                .await
            };
            books.broken.replace(work.await.err());
        }
    });
}

/// Connects with a will and disconnects cleanly, so that the will must be discarded.
async fn connect_and_disconnect_cleanly(gateway: &Gateway) -> Outcome {
    let mut peer = Peer::open(gateway, "visitor", Some((WILLS, 0))).await?;
    peer.send(SUBSCRIBE, &[&[0, 1], &length_prefixed("other"), &[1]]);
    peer.send(UNSUBSCRIBE, &[&[0, 2], &length_prefixed("other")]);
    peer.send(DISCONNECT, &[]);
    while peer.next().await.is_ok() {}
    Ok(())
}

async fn run_writer(mut peer: Peer, progress: &Progress) -> Outcome {
    let publish = |peer: &mut Peer, number: u16| {
        let number = number.to_be_bytes();
        peer.send(
            PUBLISH_QOS_2,
            &[&length_prefixed(NUMBERS), &number, &number],
        );
    };
    for id in progress.unreleased.borrow().iter() {
        peer.send(PUBREL, &[&id.to_be_bytes()]);
    }
    for number in progress.unreceived.borrow().iter() {
        publish(&mut peer, *number);
    }
    loop {
        while progress.sent.get() < progress.goal.get() && progress.unreceived.borrow().len() < 4 {
            progress.sent.update(|sent| sent + 1);
            progress.unreceived.borrow_mut().insert(progress.sent.get());
            publish(&mut peer, progress.sent.get());
        }
        let Ok(packet) = tokio::time::timeout(ms(20), peer.next()).await else {
            continue;
        };
        let (first, mut body) = packet?;
        let id = body.get_u16();
        match first {
            _ if progress.is_deaf.get() => {}
            PUBREC => {
                progress.unreceived.borrow_mut().remove(&id);
                progress.unreleased.borrow_mut().insert(id);
                peer.send(PUBREL, &[&id.to_be_bytes()]);
            }
            _ => drop(progress.unreleased.borrow_mut().remove(&id)),
        }
    }
}

async fn run_reader(mut peer: Peer, progress: &Progress) -> Outcome {
    loop {
        let (first, mut body) = peer.next().await?;
        if first == PUBREL {
            progress.held.borrow_mut().remove(&body.clone().get_u16());
            peer.send(PUBCOMP, &[&body]);
            continue;
        }
        body.advance(length_prefixed(NUMBERS).len());
        let id = body.get_u16();
        if progress.held.borrow_mut().insert(id) {
            progress.read.borrow_mut().push(body.get_u16());
        }
        peer.send(PUBREC, &[&id.to_be_bytes()]);
    }
}

fn check(stage: &mut Stage, progress: &Progress) -> Outcome {
    let mut stored = |queue| {
        let all = stage.operator_call("read a queue", move |client| async move {
            read_bodies(&client, queue).await
        });
        let number = |mut body: bytes::Bytes| body.get_uint(body.len());
        all.map(|all| Vec::from_iter(all.into_iter().map(number)))
    };
    let mut wills = stored(WILLS)?;
    wills.sort_unstable();
    if !wills.iter().copied().eq(1..progress.wills.get()) {
        return Err(format!("the wills are {wills:?}"));
    }
    let read = Vec::from_iter(progress.read.take().into_iter().map(u64::from));
    let sent = u64::from(progress.sent.get());
    for (what, numbers) in [("stored", stored(NUMBERS)?), ("read", read)] {
        if !numbers.iter().copied().eq(1..=sent) {
            return Err(format!(
                "{sent} messages were sent, but these were {what}: {numbers:?}"
            ));
        }
    }
    Ok(())
}
