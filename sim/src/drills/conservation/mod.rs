//! Tests that no confirmed message is lost on its way to a dead-letter or fan-out queue. Meanwhile,
//! those queues are full, deleted or unbound, the user who declared them is deleted, and nodes
//! crash.
//!
//! Each source queue holds one message, so every publish dead-letters the previous one. The check
//! uses only what clients saw, so a bug shared by the server and its reference model cannot hide a
//! loss.

mod by_key;
mod kafka;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Buf as _, Bytes};
use quorate_client::{
    Binding, Client, DeadLetter, Error, Exchange, ExchangeKind, Forward, Grant, Message, NewQueue,
    NewUser, OnFull, Permission, QueueOptions, QueueSettings, Reason, SubscriptionSettings,
};

use super::harness::{LOAD, NODES, OPERATOR, Outcome, Stage, ms};
use super::http::Ledger;
use super::orders::read_bodies;
use crate::disk::Loss;
use crate::world::{GUEST, ROOT, Seeded, token_of};

/// A queue whose forward rule sends its dead letters to [`FORWARDED`].
const WITH_RULE: &str = "with-rule";
const FORWARDED: &str = "forwarded";
/// A queue with the dead-letter exchange [`GATE`]. That exchange routes to [`FAN_OUT`] only while
/// [`gate_binding`] is in place.
const WITH_EXCHANGE: &str = "with-exchange";
const GATE: &str = "gate";
const FAN_OUT: [&str; 2] = ["fan-a", "fan-b"];
const TARGETS: [&str; 3] = [FORWARDED, FAN_OUT[0], FAN_OUT[1]];
/// These queues receive each message directly from an exchange.
const DIRECT: [&str; 4] = ["direct-a", "direct-b", "direct-c", "direct-d"];
const ROUNDS: u64 = 24;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    restart_with_gateways(stage)?;
    let ledger = prepare(stage)?;
    let producer = kafka::declare(stage)?;
    let owner_leaves = stage.rng.below(ROUNDS / 2);
    stage.operator_call("delete a target", async |client| {
        match client.queues().delete(FORWARDED).await {
            Err(error) if error.reason() == Some(&Reason::UnknownQueue) => Ok(()),
            deleted => deleted,
        }
    })?;
    let next = Rc::new(Cell::new(0));
    let mut confirmed = BTreeSet::new();
    for round in 0..ROUNDS {
        confirmed.extend(publish(stage, &next)?);
        kafka::produce(stage, producer, round)?;
        if round == owner_leaves {
            stage.operator_call("delete the topology's owner", async |client| {
                match client.users().delete(GUEST).await {
                    Err(error) if error.reason() == Some(&Reason::UnknownUser) => Ok(()),
                    deleted => deleted,
                }
            })?;
        }
        match stage.rng.below(8) {
            0 | 1 => {
                let queue = *stage.rng.pick(&TARGETS);
                let limit = stage.rng.between(1, 3 * round + 2);
                set_limit(stage, queue, limit)?;
                set_limit(stage, kafka::TARGET, limit)?;
            }
            2 | 3 => {
                let is_bound = stage.rng.percent(60);
                set_gate_bound(stage, is_bound)?;
            }
            4 => {
                let leader = stage.leader()?;
                let loss = *stage.rng.pick(&[Loss::Unsynced, Loss::Torn]);
                stage.world.crash(leader, loss);
                stage.heal()?;
            }
            5 => {
                let node = stage.any_node();
                stage.fail_power_within(node, 50);
            }
            6 => {
                let is_granted = stage.rng.percent(50);
                by_key::set_watcher_granted(stage, is_granted)?;
            }
            _ => stage.wait(ms(300))?,
        }
    }
    by_key::set_watcher_granted(stage, false)?;
    publish(stage, &next)?; // dead-letters the last confirmed message
    kafka::produce(stage, producer, ROUNDS)?;
    ledger.close();
    set_gate_bound(stage, true)?;
    TARGETS
        .into_iter()
        .chain([kafka::TARGET])
        .try_for_each(|queue| set_limit(stage, queue, 10_000))?;
    stage.heal()?;
    // Wait for twice the longest retry interval. A dead letter may wait once to be routed by the
    // dead-letter exchange, and once more to enter that exchange's queues.
    stage.wait(ms(12_000))?;
    TARGETS
        .into_iter()
        .chain(DIRECT)
        .try_for_each(|queue| check(stage, queue, &confirmed))?;
    by_key::repair_bindings_and_check(stage, &confirmed)?;
    kafka::check(stage, ROUNDS)?;
    ledger.check(stage).map(drop)
}

fn restart_with_gateways(stage: &mut Stage) -> Outcome {
    for node in NODES {
        stage.world.nodes[node].has_kafka.set(true);
        stage.world.nodes[node].has_http.set(true);
        stage.world.crash(node, Loss::Nothing);
    }
    stage.heal()
}

/// Creates users and topology, and starts the HTTP requests.
fn prepare(stage: &mut Stage) -> Outcome<Rc<Ledger>> {
    let application = Grant::queue(
        "*",
        [Permission::Manage, Permission::Publish, Permission::Consume],
    );
    for (name, grant) in [(ROOT, Grant::admin()), (GUEST, application)] {
        let user = NewUser {
            password: None,
            token: Some(("known".into(), token_of(name))),
            grants: vec![grant],
        };
        stage.operator_call("create a user", move |client| {
            let user = user.clone();
            async move { client.users().create(name, user).await }
        })?;
    }
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    stage.operator_call("declare the topology", move |root| {
        declare(
            root,
            host.connect_with(ms(5000), Seeded::new(host.rng()), GUEST)
                .expect("valid settings"),
        )
    })?;
    by_key::declare(stage)?;
    let ledger = Ledger::open(stage, 1)?;
    let books = Rc::clone(&stage.books);
    let own = Rc::clone(&ledger);
    let host = Rc::clone(&stage.world.clients[LOAD]);
    stage.world.kill_client(LOAD);
    stage.assign(LOAD, move |client| {
        let requests = Rc::clone(&own).work(Rc::clone(&host));
        futures::FutureExt::map(
            futures::future::join(Rc::clone(&books).work(client), requests),
            drop,
        )
    });
    Ok(ledger)
}

fn length_limited_settings(max_length: u64, on_full: OnFull) -> QueueSettings {
    QueueSettings {
        max_length: Some(max_length),
        on_full: Some(on_full),
        ..QueueSettings::default()
    }
}

fn gate_binding() -> Binding {
    let mut binding = Binding::new(GATE, "amq.fanout", "");
    binding.to_exchange = true;
    binding
}

/// Declares the drill's queues and bindings. The administrator declares [`WITH_RULE`], because its
/// forward rule would stop working if the user who declared it were deleted.
async fn declare(root: Client, owner: Client) -> Result<(), Error> {
    let topology = owner.topology();
    for queue in DIRECT {
        topology
            .declare_queue(queue, NewQueue::default(), QueueOptions::default())
            .await?;
        topology
            .bind(Binding::new("amq.direct", queue, "all"))
            .await?;
    }
    for queue in TARGETS {
        topology
            .declare_queue(
                queue,
                length_limited_settings(2, OnFull::Reject),
                QueueOptions::default(),
            )
            .await?;
    }
    for queue in FAN_OUT {
        topology.bind(Binding::new("amq.fanout", queue, "")).await?;
    }
    topology
        .declare_exchange(Exchange::new(GATE, ExchangeKind::Fanout))
        .await?;
    let mut options = QueueOptions::default();
    options.dead_letter = Some(DeadLetter {
        exchange: GATE.into(),
        routing_key: None,
    });
    topology
        .declare_queue(
            WITH_EXCHANGE,
            length_limited_settings(1, OnFull::DropOldest),
            options,
        )
        .await?;
    let forward = Forward {
        dropped: Some(FORWARDED.into()),
        ..Forward::default()
    };
    let default_subscription = SubscriptionSettings {
        forward,
        ..SubscriptionSettings::default()
    };
    let new = NewQueue {
        settings: length_limited_settings(1, OnFull::DropOldest),
        default_subscription,
    };
    root.topology()
        .declare_queue(WITH_RULE, new, QueueOptions::default())
        .await
}

/// Publishes numbered messages and returns the confirmed numbers. If the outcome of an attempt is
/// unknown, the next attempt uses new numbers.
fn publish(stage: &mut Stage, next: &Rc<Cell<u64>>) -> Outcome<Range<u64>> {
    let next = Rc::clone(next);
    let count = stage.rng.between(1, 5);
    stage.operator_call("publish", move |client| {
        let first = next.replace(next.get() + count);
        async move {
            let mut transaction = client.transaction();
            for number in first..first + count {
                for source in [WITH_RULE, WITH_EXCHANGE] {
                    let body = Bytes::copy_from_slice(&number.to_be_bytes());
                    transaction = transaction.publish(&client.raw_queue(source), body);
                }
                transaction = transaction.publish_via("amq.direct", by_key::message(number), "");
                // Make some bodies large enough for the target queues to share one stored copy.
                let body = number
                    .to_be_bytes()
                    .repeat(if number % 16 == 0 { 2100 } else { 1 });
                transaction = transaction.publish_via(
                    "amq.direct",
                    Message::new(body.into()).subject("all"),
                    "",
                );
            }
            Box::pin(transaction.commit())
                .await
                .map(|_| first..first + count)
        }
    })
}

/// Sets a queue's length limit, and creates the queue if it is missing.
fn set_limit(stage: &mut Stage, queue: &'static str, limit: u64) -> Outcome {
    stage.operator_call("set a limit", move |client| async move {
        let settings = length_limited_settings(limit, OnFull::Reject);
        client
            .topology()
            .declare_queue(
                queue,
                length_limited_settings(limit, OnFull::Reject),
                QueueOptions::default(),
            )
            .await?;
        let revision = client.queues().show(queue).await?.revision;
        client
            .queues()
            .update(queue, &settings, revision)
            .await
            .map(drop)
    })
}

fn set_gate_bound(stage: &mut Stage, is_bound: bool) -> Outcome {
    stage.operator_call("change a binding", move |client| async move {
        let topology = client.topology();
        if is_bound {
            topology.bind(gate_binding()).await
        } else {
            topology.unbind(gate_binding()).await
        }
    })
}

/// Checks that the queue holds each confirmed message once, in order.
fn check(stage: &mut Stage, queue: &'static str, confirmed: &BTreeSet<u64>) -> Outcome {
    let stored = stage.operator_call("read a queue", move |client| async move {
        read_bodies(&client, queue).await
    })?;
    let stored: Vec<u64> = stored.into_iter().map(|mut body| body.get_u64()).collect();
    let is_unique = stored.iter().collect::<BTreeSet<_>>().len() == stored.len();
    if is_unique
        && stored
            .iter()
            .filter(|number| confirmed.contains(number))
            .eq(confirmed)
    {
        return Ok(());
    }
    Err(format!(
        "{queue} has {stored:?}, but the confirmed messages are {confirmed:?}"
    ))
}
