//! Tests partitioning a queue that has a backlog, while clients publish and consume and nodes lose
//! power.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use quorate_client::{Client, DeliveryOrder, Message, SubscriptionSettings};
use tokio::time::sleep;

use super::{SLOW, audit, await_balanced};
use crate::disk::Loss;
use crate::drills::harness::{Outcome, Stage, ms};

const QUEUE: &str = "keyed";
const KEYS: usize = 6;
const PARTITIONS: u32 = 3;
/// How many messages of each key are published before the workers start.
const BACKLOG: u64 = 15;

/// A message body: the index of its key, and its sequence number within that key, from 1.
type Numbered = (usize, u64);

#[derive(Default)]
struct Progress {
    published: [Cell<u64>; KEYS],
    handled: [Cell<u64>; KEYS],
    tokens: [Cell<u64>; KEYS],
    /// How many messages were handled outside partition 0.
    moved: Cell<u64>,
    is_closed: Cell<bool>,
    broken: RefCell<Option<String>>,
}

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    stage.operator_call("create the queue", async |client| {
        let by_key = SubscriptionSettings {
            order: DeliveryOrder::Key,
            lease: Some(ms(2000)),
            backoff: Some((ms(100), ms(100))),
            max_attempts: Some(1000),
            ..SubscriptionSettings::default()
        };
        client.queues().create(QUEUE, by_key).await
    })?;
    let progress = Rc::<Progress>::default();
    for key in 0..KEYS {
        let progress = Rc::clone(&progress);
        stage.add_load(move |client| Rc::clone(&progress).publish(client, key));
    }
    let has_backlog = |_: &Stage| progress.published.iter().all(|it| it.get() >= BACKLOG);
    stage.until("a backlog", has_backlog)?;
    let worker = Rc::clone(&progress);
    stage.add_load(move |client| Rc::clone(&worker).consume(client));

    // Create the shards first, so that the queue still has a backlog when repartitioning ends.
    stage.operator_call("add partitions", async |client| {
        let namespaces = client.with_timeout(SLOW).namespaces();
        namespaces.add_partitions("default", PARTITIONS, 0).await
    })?;
    // New partitions must hold back their messages until the old backlog is done. To test that,
    // attach a consumer directly to each new partition. A consumer of the whole queue would give
    // the new partitions no credit, so they could not deliver early anyway.
    for partition in 1..PARTITIONS {
        let worker = Rc::clone(&progress);
        stage.add_load(move |client| Rc::clone(&worker).consume(client.partition(partition)));
    }
    let node = stage.rng.below(stage.world.nodes.len() as u64) as usize;
    stage.fail_power_within(node, 300);
    stage.operator_call("partition the queue", async |client| {
        let queues = client.with_timeout(SLOW).queues();
        queues.repartition(QUEUE, PARTITIONS, 0, false).await
    })?;
    let node = stage.rng.below(stage.world.nodes.len() as u64) as usize;
    stage.fail_power_within(node, 300);
    stage.wait(ms(1000))?;

    progress.is_closed.set(true);
    let is_over = |_: &Stage| {
        let mut keys = progress.published.iter().zip(&progress.handled);
        progress.broken.borrow().is_some() || keys.all(|(all, done)| done.get() >= all.get())
    };
    stage.until("every message is handled", is_over)?;
    if let Some(problem) = progress.broken.take() {
        return Err(problem);
    }
    if progress.moved.get() == 0 {
        return Err("no message was handled in a new partition".into());
    }
    partition_after_a_leader_change(stage)?;
    audit(stage)
}

/// Checks that a new leader waits before it partitions a queue. It must wait because other
/// partitions may recently have published to the queue, and only the former leader would know of
/// those publishes.
fn partition_after_a_leader_change(stage: &mut Stage) -> Outcome {
    await_balanced(stage)?;
    stage.operator_call("create another queue", async |client| {
        let by_key = SubscriptionSettings {
            order: DeliveryOrder::Key,
            ..SubscriptionSettings::default()
        };
        client.queues().create("next", by_key).await
    })?;
    stage.heal()?;
    let leader = stage.leader()?;
    stage.world.crash(leader, Loss::Unsynced);
    let start = stage.world.elapsed();
    stage.operator_call("partition it", async |client| {
        let queues = client.with_timeout(SLOW).queues();
        queues.repartition("next", PARTITIONS, 0, false).await
    })?;
    let waited = stage.world.elapsed() - start;
    (waited >= ms(30_000)).ok_or_else(|| format!("a new leader partitioned after {waited:?}"))
}

impl Progress {
    /// Publishes numbered messages for one key. Retries each publish until it is confirmed, so a
    /// number may be stored twice.
    async fn publish(self: Rc<Self>, client: Client, key: usize) {
        let queue = client.queue::<Numbered>(QUEUE);
        while !self.is_closed.get() {
            let number = self.published[key].get() + 1;
            let message = Message::new((key, number)).key(format!("k{key}"));
            let all = client.transaction().publish(&queue, message);
            if all.commit().await.is_ok() {
                self.published[key].set(number);
            }
            sleep(ms(if number < BACKLOG { 1 } else { 400 })).await;
        }
    }

    async fn consume(self: Rc<Self>, client: Client) {
        loop {
            let builder = client
                .queue::<Numbered>(QUEUE)
                .consumer()
                .credit(PARTITIONS);
            if let Ok(mut consumer) = builder.session_timeout(ms(2000)).attach().await {
                while let Some(Ok(delivery)) = consumer.next().await {
                    self.record_delivery(delivery.value, delivery.token, delivery.partition());
                    sleep(ms(50)).await;
                    drop(delivery.ack().await);
                }
            }
            sleep(ms(100)).await;
        }
    }

    fn record_delivery(&self, (key, number): Numbered, token: u64, partition: Option<u32>) {
        let last = self.handled[key].get();
        if number <= last {
            return;
        }
        let last_token = self.tokens[key].replace(token);
        if number > last + 1 || token <= last_token {
            self.broken.borrow_mut().get_or_insert(format!(
                "key {key} got {number} with the token {token}, after {last} with {last_token}"
            ));
        }
        self.handled[key].set(number);
        self.moved
            .set(self.moved.get() + u64::from(partition > Some(0)));
    }
}
