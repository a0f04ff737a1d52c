//! Cuts the link between the leaders of partitions 1 and 2. Partition 0 holds a fan-in's message
//! for partition 2 until partition 1's earlier message has arrived, and must not stall behind it.

use quorate_client::{Client, Error, Message, QueueSettings, Reason, SubscriptionSettings};

use super::catalogue::pause;
use super::{SLOW, audit, create_admin, ignore_reason, replica, set_partitioned, settle};
use crate::drills::harness::{NODES, Outcome, Shape, Stage};

pub(in crate::drills) const SHAPE: Shape = Shape {
    is_sharded: true,
    ..Shape::ONE_SHARD
};
const QUEUE: &str = "events";

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    create_admin(stage)?;
    stage.operator_call("create the queue", async |client| {
        let sub = SubscriptionSettings::default();
        client
            .with_timeout(SLOW)
            .queues()
            .create_partitioned(QUEUE, 3, 3, sub, QueueSettings::default())
            .await
    })?;
    settle(stage)?;
    pause(stage, true)?;
    // Each partition has its own shard, led by the node with the shard's number.
    for node in NODES {
        stage.operator_call_for(node, "move a leader", move |client, name| async move {
            let shard = client.cluster().shard(node as u32);
            shard.transfer_leader(Some(&name)).await
        })?;
    }
    set_partitioned(stage, &[1], &[2], true);
    let received = stage.operator_call("publish and receive", publish_and_receive)?;
    if received != [1, 2, 3] {
        return Err(format!("partition 2 delivered {received:?}"));
    }
    let leads = |node| replica(stage, node, node as u32).is_some_and(|shard| shard.leads());
    if !NODES.into_iter().all(leads) {
        return Err("a leader moved, so the broken link was not tested".into());
    }
    set_partitioned(stage, &[1], &[2], false);
    pause(stage, false)?;
    audit(stage)
}

async fn publish_and_receive(client: Client) -> Result<Vec<u32>, Error> {
    let client = client.with_timeout(SLOW);
    let queue = client.queue::<u32>(QUEUE);
    let message = |value| Message::new(value).partition(2);
    let step = client
        .partition(1)
        .transaction()
        .publish(&queue, message(1))
        .fan_in("done", (0, 1), &queue, message(2));
    ignore_reason(Reason::InTransit, step.commit().await)?;
    let other = client.partition(0).transaction();
    other.publish(&queue, message(3)).commit().await?;

    let target = client.partition(2).queue::<u32>(QUEUE);
    let mut consumer = target.consumer().attach().await?;
    let mut received = Vec::new();
    while received.len() < 3
        && let Some(delivery) = consumer.next().await.transpose()?
    {
        received.push(delivery.value);
        delivery.ack().await?;
    }
    Ok(received)
}
