//! Tests load balancing when one namespace has ten times the traffic of the others. Replica
//! placement must settle and then stay unchanged, even when the traffic pauses.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_client::{Client, ClusterLoad, Compression, OnFull, QueueSettings};
use tokio::time::sleep;

use super::{SLOW, audit, await_balanced, create_namespace, layout, replica};
use crate::drills::harness::{Outcome, Shape, Stage, ms};

/// Each zone has two nodes, so that any node can give up its replicas.
pub(in crate::drills) const SHAPE: Shape = Shape {
    data_nodes: 3,
    ..super::split::SHAPE
};

/// The drill's namespaces. The first gets most of the traffic.
const NAMES: [&str; 5] = ["hot", "a", "b", "c", "d"];
const QUEUE: &str = "bulk";
/// How long the placement must stay unchanged: several times the nodes' `balance_after` setting.
const STILL_MS: u64 = 25_000;

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    let mut shards = Vec::new();
    for name in NAMES {
        shards.push(
            stage.operator_call("create a namespace", move |client| async move {
                let shard = create_namespace(&client, name).await?;
                let queues = client.in_namespace(name).with_timeout(SLOW).queues();
                let newest = QueueSettings {
                    max_length: Some(2),
                    on_full: Some(OnFull::DropOldest),
                    ..QueueSettings::default()
                };
                queues.create(QUEUE, newest).await?;
                queues.set_compression(QUEUE, Compression::None).await?;
                Ok(shard)
            })?,
        );
    }
    await_balanced(stage)?;
    let before = shard_placements(stage);
    let is_paused = Rc::new(Cell::new(false));
    for (nth, name) in NAMES.into_iter().enumerate() {
        let bytes = if nth == 0 { 200_000 } else { 20_000 };
        let is_paused = Rc::clone(&is_paused);
        stage.add_load(move |client| {
            publish(client.in_namespace(name), bytes, Rc::clone(&is_paused))
        });
    }

    // The node that leads the busy shard counts as overloaded until it hosts no other data shard.
    let is_alone = |stage: &Stage| {
        let all = shard_placements(stage);
        let leader = all
            .iter()
            .find(|(id, ..)| *id == shards[0])
            .and_then(|it| it.2.clone());
        let hosted = |leader: String| all.iter().filter(|it| it.1.contains(&leader)).count();
        leader.map(hosted) == Some(1)
    };
    if is_alone(stage) {
        return Err(format!("there is nothing to balance in {before:?}"));
    }
    if let Err(why) = stage.until("the busy leader has no other shard", is_alone) {
        return Err(format!(
            "{why}; {:?}; {:?}",
            shard_placements(stage),
            read_cluster_load(stage)?
        ));
    }
    stage.wait(ms(STILL_MS))?;
    let settled = shard_placements(stage);
    let stays = |stage: &mut Stage| {
        for _ in 0..STILL_MS / 250 {
            stage.wait(ms(250))?;
            if shard_placements(stage) != settled {
                return Err(format!(
                    "{settled:?} has become {:?}",
                    shard_placements(stage)
                ));
            }
        }
        Ok(())
    };
    stays(stage)?;
    let load = read_cluster_load(stage)?;
    if load.namespaces.first().is_none_or(|it| it.name != NAMES[0]) {
        return Err(format!("the busy namespace is not the first in {load:?}"));
    }
    is_paused.set(true);
    stays(stage)?;
    audit(stage)
}

fn read_cluster_load(stage: &mut Stage) -> Outcome<ClusterLoad> {
    stage.operator_call("read the load", async |client| {
        client.cluster().load().await
    })
}

async fn publish(client: Client, bytes: usize, is_paused: Rc<Cell<bool>>) {
    let queue = client.raw_queue(QUEUE);
    let body = Bytes::from(vec![7; bytes]);
    while !is_paused.get() {
        let publish = client.transaction().publish(&queue, body.clone()).commit();
        drop(futures::join!(publish, sleep(ms(500))));
    }
}

/// The nodes and the leader of each data shard.
fn shard_placements(stage: &Stage) -> Vec<(u32, Vec<String>, Option<String>)> {
    let leader = |id| {
        let mut nodes = 0..stage.world.nodes.len();
        let leads = |node: &usize| replica(stage, *node, id).is_some_and(|it| it.leads());
        nodes.find(leads).map(|node| stage.world.nodes[node].name())
    };
    let shards = layout(stage).shards.into_iter();
    shards.map(|it| (it.id, it.nodes, leader(it.id))).collect()
}
