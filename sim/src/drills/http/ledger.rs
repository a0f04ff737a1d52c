//! Checks that the HTTP API loses and duplicates no messages. It publishes with idempotency keys,
//! receives without a consumer session, and acknowledges in separate requests.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_client::{Peek, QueueSpec, SubscriptionSettings};
use serde_json::{Value, json};

use super::peer::Request;
use crate::drills::harness::{NODES, Outcome, Stage, ms};
use crate::drills::shards::SLOW;
use crate::world::ClientHost;

pub(super) const QUEUE: &str = "requests";
/// Maximum number of messages to publish; small enough for one peek to return them all.
const MESSAGES_MAX: u64 = 900;

/// What the HTTP clients observed, by message number.
#[derive(Default)]
pub(in crate::drills) struct Ledger {
    partitions: u32,
    is_closed: Cell<bool>,
    confirmed: RefCell<BTreeSet<u64>>,
    /// The messages that a client tried to acknowledge, each with whether the acknowledgement was
    /// confirmed.
    acknowledged: RefCell<BTreeMap<u64, bool>>,
    /// For each message: every partition and position at which it was seen.
    places: RefCell<BTreeMap<u64, BTreeSet<(u64, u64)>>>,
}

/// A message's number, and its lease.
type Held = (u64, Value);

impl Ledger {
    /// Creates the queue. Each partition gets a shard of its own.
    pub(in crate::drills) fn open(stage: &mut Stage, partitions: u32) -> Outcome<Rc<Self>> {
        stage.operator_call("create the queue for requests", move |client| async move {
            let mut spec = QueueSpec::new().default_subscription(SubscriptionSettings {
                lease: Some(ms(500)),
                ..SubscriptionSettings::default()
            });
            if partitions > 1 {
                spec = spec.partitions(partitions).shards(partitions);
            }
            let queues = client.with_timeout(SLOW).queues();
            queues.create_from(QUEUE, &spec).await
        })?;
        Ok(Rc::new(Self {
            partitions,
            ..Self::default()
        }))
    }

    /// Publishes, receives and acknowledges over HTTP until the ledger is closed.
    pub(in crate::drills) async fn work(self: Rc<Self>, host: Rc<ClientHost>) {
        let mut rng = host.rng();
        let mut number = 0;
        let mut held = Vec::new();
        while !self.is_closed.get() && number < MESSAGES_MAX {
            tokio::time::sleep(ms(20)).await;
            let node = rng.below(NODES.len() as u64) as usize;
            if rng.percent(30) {
                held.extend(self.receive(&host, node).await.unwrap_or_default());
                // Acknowledge the held leases, abandon them, or keep them. Keeping them lets a
                // later request settle leases from several partitions at once.
                match rng.below(10) {
                    0..5 => drop(
                        self.acknowledge(&host, node, std::mem::take(&mut held))
                            .await,
                    ),
                    5 => held.clear(),
                    _ => {}
                }
            // Sometimes act as if the response was lost, so that the publish is repeated.
            } else if self.publish(&host, node, number).await.is_some() && rng.percent(70) {
                self.confirmed.borrow_mut().insert(number);
                number += 1;
            }
        }
    }

    async fn publish(&self, host: &ClientHost, node: usize, number: u64) -> Option<()> {
        let path = format!("/v1/queues/{QUEUE}/messages");
        let receipt = Request::new("POST", &path, number.to_string())
            .header("Idempotency-Key", number)
            .header("Quorate-Key", number)
            .send(host, node)
            .await?;
        // A message that went to another partition has no position in the receipt.
        if let Some(position) = receipt["position"].as_u64() {
            self.record_place(number, 0, position);
        }
        Some(())
    }

    async fn receive(&self, host: &ClientHost, node: usize) -> Option<Vec<Held>> {
        let path = format!("/v1/queues/{QUEUE}/receive");
        let wanted = json!({ "count": 2, "wait_ms": 50 }).to_string();
        let response = Request::new("POST", &path, wanted).send(host, node).await?;
        let hold = |message: &Value| {
            let number = message["key"].as_str()?.parse().ok()?;
            let partition = message["partition"].as_u64().unwrap_or(0);
            self.record_place(number, partition, message["position"].as_u64()?);
            Some((number, message["lease"].clone()))
        };
        response["messages"].as_array()?.iter().map(hold).collect()
    }

    async fn acknowledge(&self, host: &ClientHost, node: usize, held: Vec<Held>) -> Option<()> {
        // A message that was delivered again is settled only with its last lease.
        let held = BTreeMap::from_iter(held);
        let was_known = |number: &&u64| self.acknowledged.borrow().contains_key(number);
        let known = BTreeSet::from_iter(held.keys().filter(was_known).copied());
        for number in held.keys() {
            self.acknowledged.borrow_mut().entry(*number).or_default();
        }
        let path = format!("/v1/queues/{QUEUE}/settle");
        let settlements = Value::from_iter(held.values().map(|lease| json!({ "lease": lease })));
        let request = Request::new("POST", &path, settlements.to_string());
        let response = request.send(host, node).await?;
        let mut acknowledged = self.acknowledged.borrow_mut();
        for (number, result) in held.keys().zip(response["results"].as_array()?) {
            if result["settled"] == true {
                acknowledged.insert(*number, true);
            } else if result["error"]["reason"] == "STALE_LEASE" && !known.contains(number) {
                acknowledged.remove(number);
            }
        }
        Some(())
    }

    fn record_place(&self, number: u64, partition: u64, position: u64) {
        let mut places = self.places.borrow_mut();
        places
            .entry(number)
            .or_default()
            .insert((partition, position));
    }

    pub(in crate::drills) fn close(&self) {
        self.is_closed.set(true);
    }

    /// The numbers that the native client finds in the queue.
    fn stored_numbers(&self, stage: &mut Stage) -> Outcome<BTreeSet<u64>> {
        let mut stored = BTreeSet::new();
        let is_partitioned = self.partitions > 1;
        for partition in 0..self.partitions {
            let peeked = stage.operator_call("peek at the requests", move |client| async move {
                let client = if is_partitioned {
                    client.partition(partition)
                } else {
                    client
                };
                let all = Peek {
                    count: 1000,
                    ..Peek::default()
                };
                client.queues().peek(QUEUE, &all).await
            })?;
            for one in peeked.messages {
                let number = serde_json::from_slice(&one.body).map_err(|e| e.to_string())?;
                self.record_place(number, partition.into(), one.position);
                stored.insert(number);
            }
        }
        Ok(stored)
    }

    /// Verifies the stored messages. Call it a while after [`Self::close`]. Returns how many
    /// messages are still stored.
    pub(in crate::drills) fn check(&self, stage: &mut Stage) -> Outcome<usize> {
        let stored = self.stored_numbers(stage)?;
        let confirmed = self.confirmed.borrow();
        let acknowledged = self.acknowledged.borrow();
        let is_lost = |it: &&u64| !stored.contains(it) && !acknowledged.contains_key(it);
        if let Some(lost) = confirmed.iter().find(is_lost) {
            return Err(format!(
                "request {lost} was confirmed, and is neither stored nor acknowledged"
            ));
        }
        if let Some(back) = stored.iter().find(|it| acknowledged.get(it) == Some(&true)) {
            return Err(format!(
                "request {back} was acknowledged, and is still stored"
            ));
        }
        let places = self.places.borrow();
        if let Some((number, all)) = places.iter().find(|(_, all)| all.len() > 1) {
            return Err(format!(
                "request {number} was stored at each of the partitions and positions {all:?}"
            ));
        }
        let done = acknowledged
            .iter()
            .filter(|(_, is_confirmed)| **is_confirmed);
        let seen = done.flat_map(|(number, _)| &places[number]);
        let partitions = BTreeSet::from_iter(seen.map(|(partition, _)| partition));
        if partitions.len() < self.partitions as usize {
            return Err(format!(
                "requests were acknowledged only in the partitions {partitions:?}"
            ));
        }
        Ok(stored.len())
    }
}
