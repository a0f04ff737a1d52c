//! Tests a partitioned queue over HTTP, through any node, while leaders move and nodes crash. The
//! length that HTTP reports must then match what the native client finds in the partitions.

mod ledger;
mod peer;

use std::rc::Rc;

use quorate_client::Error;

use super::harness::{LOAD, NODES, OPERATOR, Outcome, Stage, ms};
use super::shards::catalogue::set_balancing_paused;
use super::shards::{audit, await_balanced, create_admin};
use crate::disk::Loss;
pub(super) use ledger::Ledger;
use ledger::QUEUE;
use peer::Request;

const PARTITIONS: u32 = 3;
const ROUNDS: u32 = 8;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for node in NODES {
        stage.world.nodes[node].has_http.set(true);
        stage.world.crash(node, Loss::Nothing);
    }
    create_admin(stage)?;
    let ledger = Ledger::open(stage, PARTITIONS)?;
    await_balanced(stage)?;
    set_balancing_paused(stage, true)?;
    let workload = Rc::clone(&ledger);
    let host = Rc::clone(&stage.world.clients[LOAD]);
    stage.add_load(move |_| Rc::clone(&workload).work(Rc::clone(&host)));
    for round in 0..ROUNDS {
        let node = stage.any_node();
        stage.operator_call_for(node, "move a leader", move |client, name| async move {
            let shard = client.cluster().shard(round % PARTITIONS);
            shard.transfer_leader(Some(&name)).await
        })?;
        stage.wait(ms(1000))?;
        if stage.rng.percent(50) {
            let node = stage.any_node();
            stage.world.crash(node, Loss::Unsynced);
            stage.heal()?;
        }
    }
    ledger.close();
    stage.wait(ms(5000))?;
    let stored = ledger.check(stage)?;
    for node in NODES {
        let length = reported_queue_length(stage, node)?;
        if length != stored as u64 {
            return Err(format!(
                "node {node} reports {length} of {stored} stored requests"
            ));
        }
    }
    set_balancing_paused(stage, false)?;
    audit(stage)
}

/// The queue's total length over all partitions, as `node` reports it.
fn reported_queue_length(stage: &mut Stage, node: usize) -> Outcome<u64> {
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    stage.operator_call("show the queue over HTTP", move |_| {
        let host = Rc::clone(&host);
        async move {
            let request = Request::new("GET", &format!("/v1/queues/{QUEUE}"), String::new());
            let queue = request.send(&host, node).await.unwrap_or_default();
            let length = queue["subscriptions"][0]["stats"]["length"].as_u64();
            length.ok_or(Error::Closed("the node did not show the queue"))
        }
    })
}
