//! Tests disaster recovery in a sharded cluster. First a data shard loses its majority, then the
//! metadata shard (shard 0) does, and finally all disks are lost and a backup is restored.

use quorate_client::{Error, Reason};
use quorate_machine::Versions;

use super::{
    Invariants, SLOW, Tenant, add_tenant, audit, await_balanced, await_orders, create_admin, hosts,
    layout,
};
use crate::drills::harness::{Outcome, Shape, Stage, ms};
use crate::drills::orders::OrderLedger;
use crate::drills::restore;

pub(in crate::drills) const SHAPE: Shape = Shape {
    data_nodes: 3,
    format: Versions::OWN.writes,
    is_sharded: true,
    keeps_voters: false,
};

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    create_admin(stage)?;
    add_tenant(stage)?;
    add_tenant(stage)?;
    await_balanced(stage)?;
    // Lose two of a data shard's three nodes. Other shards on those nodes may lose their majority
    // too.
    let mut lost = hosts(stage, stage.tenants[0].shard);
    lost.remove(stage.rng.below(3) as usize);
    recover_from(stage, &lost)?;
    let survivor = stage.rng.below(3) as usize;
    recover_from(
        stage,
        &Vec::from_iter((0..3).filter(|node| *node != survivor)),
    )?;
    add_tenant(stage)?;
    await_balanced(stage)?;
    let backup = back_up(stage)?;
    await_orders(stage)?;
    restore_all(stage, &backup)?;
    audit(stage)
}

/// Wipes the disks of the `lost` nodes, and recovers each shard that has no majority left.
pub(in crate::drills) fn recover_from(stage: &mut Stage, lost: &[usize]) -> Outcome {
    // Pause the order workloads first, so that each surviving replica has every order.
    let all: Vec<_> = stage
        .tenants
        .iter()
        .map(|it| it.books.clone())
        .chain([stage.books.clone()])
        .collect();
    all.iter().for_each(|books| books.is_closed.set(true));
    stage.wait(ms(3000))?;
    let shards: Vec<u32> = [0]
        .into_iter()
        .chain(layout(stage).shards.iter().map(|entry| entry.id))
        .collect();
    stage.invariants = None;
    for node in lost {
        stage.kept_down.insert(*node);
        stage.lose_disk(*node);
    }
    stage.kept_down.retain(|node| lost.contains(node));
    for shard in shards {
        stage.operator_call("recover a shard", move |client| async move {
            let cluster = client.with_timeout(SLOW).cluster().shard(shard);
            let all = cluster.survivors().await?;
            let voters: Vec<_> = all.iter().filter(|one| one.voter).collect();
            if 2 * voters.iter().filter(|one| one.last.is_some()).count() > voters.len() {
                return Ok(());
            }
            match cluster
                .recover(
                    &all.iter()
                        .max_by_key(|one| one.last)
                        .expect("a member")
                        .name,
                )
                .await
            {
                Err(error) if error.reason() != Some(&Reason::MemberUnfit) => Err(error),
                _ => Err(Error::Closed("the recovery is under way")),
            }
        })?;
    }
    all.iter().for_each(|books| books.is_closed.set(false));
    await_orders(stage)?;
    stage.kept_down.clear();
    stage.wait(ms(1000))?;
    await_balanced(stage)?;
    stage.invariants = Some(Invariants::default());
    Ok(())
}

/// A backup of all shards. For each tenant, it also records how many orders were published and
/// settled before the backup.
pub(in crate::drills) struct Backup(restore::SavedBackup, Vec<(u64, u64)>);

pub(in crate::drills) fn back_up(stage: &mut Stage) -> Outcome<Backup> {
    let counts = |books: &OrderLedger| (books.published.get(), books.settled.get());
    let before: Vec<_> = stage
        .tenants
        .iter()
        .map(|tenant| counts(&tenant.books))
        .collect();
    Ok(Backup(restore::back_up(stage)?, before))
}

pub(in crate::drills) fn restore_all(
    stage: &mut Stage,
    Backup(backup, before): &Backup,
) -> Outcome {
    stage.invariants = None;
    for node in 0..stage.world.nodes.len() {
        stage.kept_down.insert(node);
        stage.lose_disk(node);
    }
    // Let in-flight responses arrive.
    stage.wait(ms(100))?;
    for (Tenant { books, .. }, (published, settled)) in stage.tenants.iter().zip(before) {
        books.published.set(*published);
        books.settled.set(*settled);
        books.is_closed.set(false);
    }
    restore::restore_from(stage, backup)?;
    stage.invariants = Some(Invariants::default());
    Ok(())
}
