//! Tests relays while the links between three partitions' leaders are cut, one at a time.
//!
//! A transaction in partition 1 publishes messages to partition 2, which is full. The same
//! transaction completes a fan-in, so partition 0 also publishes a message to partition 2.
//! Partition 0 must hold that message back until the earlier ones have arrived, without stalling
//! its own publishes.

use quorate_client::{Client, Error, Message, QueueSpec, Reason};

use super::catalogue::set_balancing_paused;
use super::{SLOW, audit, await_balanced, create_admin, ignore_reason, replica, set_partitioned};
use crate::drills::harness::{NODES, Outcome, Shape, Stage, ms};

pub(in crate::drills) const SHAPE: Shape = Shape {
    is_sharded: true,
    keeps_voters: false,
    ..Shape::ONE_SHARD
};
const QUEUE: &str = "events";
/// How many messages are sent before the fan-in's message. With this many, the fan-in's message
/// would overtake one of them if order were not enforced.
const EARLIER: u32 = 6;

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    create_admin(stage)?;
    stage.operator_call("create the queue", async |client| {
        let spec = QueueSpec::new().partitions(3).shards(3).max_length(1);
        client
            .with_timeout(SLOW)
            .queues()
            .create_from(QUEUE, &spec)
            .await
    })?;
    await_balanced(stage)?;
    set_balancing_paused(stage, true)?;
    // Each partition has its own shard, led by the node with the shard's number.
    for node in NODES {
        stage.operator_call_for(node, "move a leader", move |client, name| async move {
            let shard = client.cluster().shard(node as u32);
            shard.transfer_leader(Some(&name)).await
        })?;
    }
    for (one, other) in [(1, 2), (0, 1), (0, 2)] {
        set_partitioned(stage, &[one], &[other], true);
        let name = format!("cut-{one}-{other}");
        let received = stage.operator_call("publish and receive", move |client| {
            publish_and_receive(client, name.clone())
        })?;
        if received != Vec::from_iter(0..EARLIER + 2) {
            return Err(format!(
                "without link {one}-{other}, the order is {received:?}"
            ));
        }
        let leads = |node| replica(stage, node, node as u32).is_some_and(|shard| shard.leads());
        if !NODES.into_iter().all(leads) {
            return Err("a leader moved, so the broken link was not tested".into());
        }
        set_partitioned(stage, &[one], &[other], false);
        stage.wait(ms(3000))?;
    }
    set_balancing_paused(stage, false)?;
    audit(stage)
}

async fn publish_and_receive(client: Client, fan_in: String) -> Result<Vec<u32>, Error> {
    let client = client.with_timeout(SLOW);
    let queue = client.queue::<u32>(QUEUE);
    let message = |value| Message::new(value).partition(2);
    let step = (0..EARLIER).fold(client.partition(1).transaction(), |step, value| {
        step.publish(&queue, message(value))
    });
    // The commit blocks until it times out. The drill thereby waits longer than partition 0 does
    // for an unreachable source partition.
    let step = step.fan_in(&fan_in, (0, 1), &queue, message(EARLIER));
    ignore_reason(Reason::InTransit, step.commit().await)?;
    let other = client.with_timeout(ms(4000)).partition(0).transaction();
    let other = other.publish(&queue, message(EARLIER + 1));
    ignore_reason(Reason::InTransit, other.commit().await)?;

    let target = client.partition(2).queue::<u32>(QUEUE);
    let mut consumer = target.consumer().attach().await?;
    let mut received = Vec::new();
    while received.len() < EARLIER as usize + 2
        && let Some(delivery) = consumer.next().await.transpose()?
    {
        received.push(delivery.value);
        delivery.ack().await?;
    }
    consumer.detach().await?;
    Ok(received)
}
