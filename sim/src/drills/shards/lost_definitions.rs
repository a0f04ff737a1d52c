//! Recovers shard 0 from a replica that missed a new subscription of a partitioned queue. The other
//! partition must keep the subscription's backlog, and partition 0 must get the subscription back.

use quorate_client::{Error, Message, QueueSettings, Start, SubscriptionSettings};

use super::catalogue::{move_to_data_nodes, set_balancing_paused};
use super::loss::recover_from;
use super::{SLOW, audit, await_balanced, create_admin, layout};
use crate::disk::Loss;
use crate::drills::harness::{Outcome, Stage, ms};

const QUEUE: &str = "events";
const LATE: &str = "late";

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    create_admin(stage)?;
    stage.operator_call("create the queue", async |client| {
        let sub = SubscriptionSettings::default();
        let queue = QueueSettings::default();
        client
            .with_timeout(SLOW)
            .queues()
            .create_partitioned(QUEUE, 2, 0, sub, queue)
            .await
    })?;
    await_balanced(stage)?;
    set_balancing_paused(stage, true)?;
    let shard = layout(stage)
        .shards
        .last()
        .ok_or("the queue has no data shard")?
        .id;
    move_to_data_nodes(stage, shard)?;

    // Stop the order workload first, so that the stopped replica misses only the new subscription.
    stage.books.is_closed.set(true);
    stage.wait(ms(3000))?;
    let survivor = stage.any_node();
    stage.kept_down.insert(survivor);
    stage.world.crash(survivor, Loss::Nothing);
    stage.operator_call("subscribe and publish", async |client| {
        client
            .subscriptions(QUEUE)
            .create(LATE, &SubscriptionSettings::default(), Start::Latest)
            .await?;
        let message = Message::new(1).partition(1);
        client
            .partition(1)
            .transaction()
            .publish(&client.queue::<u32>(QUEUE), message)
            .commit()
            .await
    })?;
    recover_from(
        stage,
        &Vec::from_iter((0..3).filter(|node| *node != survivor)),
    )?;

    stage.operator_call("change the queue", async |client| {
        client.subscriptions(QUEUE).pause("default").await
    })?;
    stage.operator_call("the subscription is back", async |client| {
        let stat = client.queues().stat(QUEUE, LATE).await?;
        (stat.length > 0).ok_or(Error::Closed("its backlog is gone"))
    })?;
    set_balancing_paused(stage, false)?;
    audit(stage)
}
