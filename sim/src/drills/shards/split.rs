//! Tests shard splits under load. The splits run while nodes lose power, and while messages are
//! relayed between partitions. One split is cancelled. Ordinary simulation runs also split shards,
//! and check the moved rows against the reference model.

use std::cell::Cell;
use std::rc::Rc;

use quorate_client::{Client, Error, Message, QueueSpec, Quotas, SplitInfo};
use quorate_machine::Versions;
use quorate_machine::command::SplitState;
use quorate_machine::{read, split};

use super::{
    SLOW, Tenant, add_tenant, audit, await_balanced, await_orders, hosts, layout, replica,
};
use crate::drills::harness::{Outcome, Shape, Stage, ms};

pub(in crate::drills) const SHAPE: Shape = Shape {
    data_nodes: 1,
    format: Versions::OWN.writes,
    is_sharded: true,
    keeps_voters: true,
};
const QUEUE: &str = "events";

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    let Tenant { name, shard, .. } = add_tenant(stage)?;
    let relayed = start_relaying(stage)?;
    await_balanced(stage)?;

    start_and_cancel_split(stage, name)?;
    let shard = cancel_split_late(stage, name)?.unwrap_or(shard);
    let first = split_until_done(stage, name, shard, false)?;
    split_until_done(stage, name, first, true)?;
    split_until_done(stage, "default@1", 0, true)?;
    add_partition_during_split(stage)?;
    let goal = relayed.get() + 5;
    stage.until("messages are relayed", |_| relayed.get() >= goal)?;
    check_relayed(stage, relayed.get())?;
    audit(stage)
}

fn begin_split(stage: &mut Stage, name: &'static str) -> Outcome<u32> {
    stage.operator_call("begin a split", async move |client| {
        let cluster = client.with_timeout(SLOW).cluster();
        cluster.split_shard(&[name.into()], &[], true).await
    })
}

/// Waits for the end of a split, and returns whether the namespaces have moved.
fn await_split_end(stage: &mut Stage, target: u32) -> Outcome<bool> {
    let state = |stage: &Stage| {
        let split = layout(stage).split;
        let ended = split.filter(|it| it.target == target && !it.is_open());
        ended.map(|it| it.state())
    };
    stage
        .until("the split ends", |stage| state(stage).is_some())
        .map_err(|why| format!("{why}; {:?}", layout(stage)))?;
    Ok(state(stage) == Some(SplitState::Done))
}

fn start_and_cancel_split(stage: &mut Stage, name: &'static str) -> Outcome {
    let target = stage.operator_call("cancel a split", async move |client| {
        let cluster = client.with_timeout(SLOW).cluster();
        let names = [name.into()];
        let cancel = async {
            while cluster.layout().await?.split.is_none() {
                tokio::time::sleep(ms(1)).await;
            }
            cluster.cancel_split().await
        };
        let begin = cluster.split_shard(&names, &[], true);
        Ok(futures::try_join!(begin, cancel)?.0)
    })?;
    if await_split_end(stage, target)? {
        return Err("a split was cancelled before its copy, but has completed".into());
    }
    stage.until("the target's replicas are deleted", |stage| {
        (0..stage.world.nodes.len()).all(|node| replica(stage, node, target).is_none())
    })?;
    await_orders(stage)
}

/// Cancels a shard split at about the time when the source hands over the namespace. Returns the
/// new shard's id if the split completed anyway.
fn cancel_split_late(stage: &mut Stage, name: &'static str) -> Outcome<Option<u32>> {
    let delay = ms(stage.rng.below(60));
    let target = stage.operator_call("cancel a split late", move |client| async move {
        let cluster = client.with_timeout(SLOW).cluster();
        let target = cluster.split_shard(&[name.into()], &[], true).await?;
        let is_forming = |split: SplitInfo| split.state == quorate_client::SplitState::Forming;
        while cluster.layout().await?.split.is_none_or(is_forming) {
            tokio::time::sleep(ms(1)).await;
        }
        tokio::time::sleep(delay).await;
        cluster.cancel_split().await?;
        Ok(target)
    })?;
    let has_moved = await_split_end(stage, target)?;
    if layout(stage).shard(target).is_some() != has_moved {
        return Err(format!("the outcome is not that of {:?}", layout(stage)));
    }
    await_balanced(stage)?;
    await_orders(stage)?;
    Ok(has_moved.then_some(target))
}

/// Repeats a shard split until it succeeds, and waits until the source shard has deleted the moved
/// rows.
fn split_until_done(
    stage: &mut Stage,
    name: &'static str,
    source: u32,
    has_faults: bool,
) -> Outcome<u32> {
    let mut attempts = 0;
    let target = loop {
        let target = begin_split(stage, name)?;
        attempts += 1;
        for node in 0..stage.world.nodes.len() {
            if has_faults && attempts <= 2 && stage.rng.percent(50) {
                stage.fail_power_within(node, 300);
            }
        }
        if await_split_end(stage, target)? {
            break target;
        }
        if !has_faults || attempts > 3 {
            return Err(format!("the split has failed: {:?}", layout(stage).split));
        }
        await_balanced(stage)?;
    };
    await_balanced(stage)?;
    let is_only_in_target = |stage: &Stage| {
        let has_rows = |node, id| {
            let shard = replica(stage, node, id)?;
            let state = shard.state().read();
            Some(read::namespace(&state, name).is_ok() || split::is_sweeping(&state).ok()?)
        };
        let mut nodes = 0..stage.world.nodes.len();
        nodes.all(|node| has_rows(node, source) != Some(true))
            && hosts(stage, target)
                .into_iter()
                .all(|node| has_rows(node, target) == Some(true))
    };
    stage.until("the source is swept", is_only_in_target)?;
    await_orders(stage)?;
    Ok(target)
}

/// Adds a partition while a split moves partition 0 out of shard 0. Checks that the new partition
/// is not left behind in shard 0.
fn add_partition_during_split(stage: &mut Stage) -> Outcome {
    let name = "annex";
    let (target, shards) = stage.operator_call("add a partition", move |client| async move {
        let client = client.with_timeout(SLOW);
        let namespaces = client.namespaces();
        namespaces.create(name, Quotas::default()).await?;
        let target = client
            .cluster()
            .split_shard(&[name.into()], &[], true)
            .await?;
        namespaces.add_partitions(name, 2, 1).await?;
        Ok((target, namespaces.details(name).await?.partition_shards))
    })?;
    match shards == [target; 2] {
        true => Ok(()),
        false => Err(format!("{name} moved to {target}, but is in {shards:?}")),
    }
}

/// Starts relaying numbers from partition 1 to partition 2, which are both in shard 0. Returns a
/// counter of the confirmed numbers.
fn start_relaying(stage: &mut Stage) -> Outcome<Rc<Cell<u32>>> {
    stage.operator_call("create the queue", async |client| {
        let spec = QueueSpec::new().partitions(3).shards(1);
        client
            .with_timeout(SLOW)
            .queues()
            .create_from(QUEUE, &spec)
            .await
    })?;
    let confirmed = Rc::<Cell<u32>>::default();
    let count = Rc::clone(&confirmed);
    stage.add_load(move |client| {
        let count = Rc::clone(&count);
        async move {
            loop {
                if let Ok(sent) = send_next(&client).await {
                    count.set(sent);
                }
                tokio::time::sleep(ms(100)).await;
            }
        }
    });
    Ok(confirmed)
}

/// Relays the next number from partition 1 to partition 2, and increments partition 1's counter in
/// the same transaction.
async fn send_next(client: &Client) -> Result<u32, Error> {
    let source = client.partition(1);
    let seen = source.kv().get("sent").await?;
    let sent: u32 = seen.as_ref().map_or(Ok(0), |entry| entry.json())?;
    let counted = source
        .transaction()
        .require_unchanged("sent", seen.as_ref())
        .put_json("sent", &(sent + 1));
    let message = Message::new(sent).partition(2);
    counted
        .publish(&client.queue::<u32>(QUEUE), message)
        .commit()
        .await?;
    Ok(sent + 1)
}

fn check_relayed(stage: &mut Stage, count: u32) -> Outcome {
    let bodies = stage.operator_call("read the relayed messages", async |client| {
        crate::drills::orders::read_bodies(&client.partition(2), QUEUE).await
    })?;
    let expected = (0..bodies.len().max(count as usize)).map(|number| number.to_string());
    match expected.eq(bodies.iter().map(|body| String::from_utf8_lossy(body))) {
        true => Ok(()),
        false => Err(format!(
            "{count} messages were confirmed, but {bodies:?} arrived"
        )),
    }
}
