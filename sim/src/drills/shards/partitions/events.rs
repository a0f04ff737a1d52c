//! Tests that messages with the same key stay in order when they are relayed between partitions.
//!
//! A client publishes through a random partition, then sends another message with the same key directly. A
//! consumer checks the order and dead-letters every fourth message to an unpartitioned queue.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, Error, Forward, SubscriptionSettings};

use super::history::{self, Logs, Route, Sender};
use super::{Workload, attach, by_key};

pub(super) const EVENTS: &str = "events";
pub(super) const REJECTS: &str = "rejects";

/// What the consumer was given.
#[derive(Default)]
pub(super) struct Received {
    numbers: RefCell<BTreeSet<usize>>,
    /// The latest of each key.
    positions: RefCell<BTreeMap<usize, u64>>,
}

impl Received {
    /// After a restore, messages come again.
    pub fn forget_order(&self) {
        self.positions.take();
    }
}

pub(super) fn settings() -> SubscriptionSettings {
    SubscriptionSettings {
        forward: Forward { parked: Some(REJECTS.into()), ..Forward::default() },
        ..by_key()
    }
}

fn is_rejected(number: usize) -> bool {
    number.is_multiple_of(4)
}

pub(super) async fn work(own: &Workload, client: &Client) {
    let (mut direct, mut named) = (Sender::new(EVENTS, None), Sender::new(EVENTS, Some("named")));
    let publishing = own.write(async || {
        let (keys, partition) = ([own.any_key(), own.any_key()], own.below(own.partitions));
        let routes = [Route::ByName, Route::ByName, Route::BySubject, Route::ByExchange, Route::Unmet];
        match routes.get(own.below(6) as usize) {
            Some(route) => history::transact(own, client, EVENTS, &keys, (partition, *route)).await,
            None => named.send(own, client, &keys).await,
        }
        direct.send(own, client, &keys[..1]).await;
    });
    futures::future::join(Box::pin(publishing), Box::pin(consume(own, client))).await;
}

async fn consume(own: &Workload, client: &Client) {
    loop {
        let mut consumer = attach::<usize>(client, EVENTS, 1).await;
        while let Some(Ok(event)) = consumer.next().await {
            let (number, position) = (event.value, event.position);
            let key = own.history.key_of(number);
            own.received.numbers.borrow_mut().insert(number);
            let last = own.received.positions.borrow_mut().insert(key, position);
            own.demand(last <= Some(position) && event.partition() == Some(own.partition_of(key)), || {
                format!("delivered out of order: {event:?} after position {last:?}")
            });
            drop(if is_rejected(number) { event.park("rejected").await } else { event.ack().await });
        }
    }
}

/// Every stored message was delivered, and then acknowledged, or parked and forwarded once and in order.
pub(super) async fn check(own: &Workload, client: &Client, logs: &Logs) -> Result<(), Error> {
    let stored: Vec<usize> = logs[EVENTS].concat();
    let missed = stored.iter().find(|number| !own.received.numbers.borrow().contains(number));
    own.demand(missed.is_none(), || format!("never delivered: {missed:?}"));
    let mut rejected: Vec<usize> = stored.iter().copied().filter(|number| is_rejected(*number)).collect();
    let stat = client.queues().stat(EVENTS, "default").await?;
    let expected = ((stored.len() - rejected.len()) as u64, rejected.len() as u64);
    own.demand((stat.acknowledged, stat.parked) == expected, || {
        format!("not conserved: {expected:?} should be acknowledged and parked, but {stat:?}")
    });
    // Copies may still be on their way, so too few fail the audit only at its deadline.
    let mut copies = history::read(client, REJECTS).await?;
    if copies.len() < rejected.len() && own.broken.borrow().is_none() {
        return Err(Error::Protocol(format!("{REJECTS} has {copies:?}, not {rejected:?}")));
    }
    for numbers in [&mut rejected, &mut copies] {
        numbers.sort_by_key(|number| own.history.key_of(*number));
    }
    own.demand(copies == rejected, || format!("forwarded {copies:?} instead of {rejected:?}"));
    Ok(())
}
