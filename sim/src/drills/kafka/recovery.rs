//! Tests Kafka transactions when a shard loses its majority and is recovered from one lagging
//! replica. First, a partition is recovered from a replica that missed a commit. Then the
//! transaction coordinator is recovered from a replica that missed a whole transaction and a
//! commit. No transaction may stay open, and no reader may skip a new record.

use std::ops::Range;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::TransactionalId;

use super::group::{self, Member};
use super::peer::{Peer, Place, Producer};
use super::{EVENTS, describe_error, operator_call, set_up};
use crate::disk::Loss;
use crate::drills::harness::{NODES, Outcome, Stage, ms};
use crate::drills::shards::catalogue::{move_to_data_nodes, set_balancing_paused};
use crate::drills::shards::loss::recover_from;

const PLACE: Place = (EVENTS, 1);
/// The partition for which the consumer group commits offsets.
const READ_BY_GROUP: Place = (EVENTS, 0);
const DATA_NODES: Range<usize> = 3..6;

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    set_up(stage, 2)?;
    set_balancing_paused(stage, true)?;
    move_to_data_nodes(stage, stage.world.catalogue().shard_of("default@1"))?;

    let producer = operator_call(stage, "begin", async |mut peer| {
        begin_transaction(&mut peer, 1)
            .await
            .map_err(describe_error)
    })?;
    let others = stop_one_of(stage, DATA_NODES)?;
    operator_call(stage, "commit", move |mut peer| async move {
        peer.end(transactional_id(), producer, true)
            .await
            .map_err(describe_error)
    })?;
    write_record(stage, PLACE, 2)?;
    recover_from(stage, &others)?;
    expect_records(stage, 0, &[1])?;
    write_record(stage, PLACE, 3)?;
    // A reader that saw the lost record resumes at offset 2. It must still receive the newly
    // written record.
    expect_records(stage, 2, &[3])?;

    write_record(stage, READ_BY_GROUP, 6)?;
    commit_offset(stage, 0)?;
    let others = stop_one_of(stage, NODES)?;
    commit_offset(stage, 1)?;
    operator_call(stage, "begin again", async |mut peer| {
        begin_transaction(&mut peer, 4)
            .await
            .map_err(describe_error)
    })?;
    recover_from(stage, &others)?;
    write_record(stage, PLACE, 5)?;
    expect_records(stage, 0, &[1, 3, 5])?;
    check_restored_commit(stage)
}

fn commit_offset(stage: &mut Stage, offset: i64) -> Outcome {
    operator_call(stage, "commit an offset", move |mut peer| async move {
        Member::non_member()
            .commit(&mut peer, offset)
            .await
            .map_err(describe_error)
    })
}

/// Checks the consumer group's committed offset, which the recovery has rolled back. It must not be
/// below the partition's start offset, or a client would skip to the end and miss records.
fn check_restored_commit(stage: &mut Stage) -> Outcome {
    write_record(stage, READ_BY_GROUP, 7)?;
    let unread = operator_call(stage, "resume the group", async |mut peer| {
        let start = peer.trim(READ_BY_GROUP, 1).await.map_err(describe_error)?;
        match group::fetch_committed_offset(&mut peer, group::GROUP)
            .await
            .map_err(describe_error)?
        {
            offset if offset < start => {
                Err(format!("the commit {offset} is below the start {start}"))
            }
            offset => peer
                .read_all(READ_BY_GROUP, offset)
                .await
                .map_err(describe_error),
        }
    })?;
    if unread == [7] {
        Ok(())
    } else {
        Err(format!("the group continues with {unread:?}"))
    }
}

/// Crashes one of `nodes`, keeps it down, and returns the others.
fn stop_one_of(stage: &mut Stage, nodes: Range<usize>) -> Outcome<Vec<usize>> {
    // Stop the order workload first, so that the stopped replica misses only Kafka writes.
    stage.books.is_closed.set(true);
    stage.wait(ms(3000))?;
    let survivor = nodes.start + stage.any_node();
    stage.kept_down.insert(survivor);
    stage.world.crash(survivor, Loss::Nothing);
    Ok(nodes.filter(|node| *node != survivor).collect())
}

fn transactional_id() -> TransactionalId {
    TransactionalId("writer".into())
}

async fn begin_transaction(peer: &mut Peer, number: u64) -> Result<Producer, Code> {
    let producer = peer.init(Some(transactional_id())).await?;
    peer.add_partitions(transactional_id(), producer, &[PLACE])
        .await?;
    peer.produce(PLACE, producer, 0, number).await?;
    Ok(producer)
}

fn write_record(stage: &mut Stage, place: Place, number: u64) -> Outcome {
    operator_call(stage, "write a record", move |mut peer| async move {
        let producer = peer.init(None).await.map_err(describe_error)?;
        peer.produce(place, producer, 0, number)
            .await
            .map_err(describe_error)
    })
}

fn expect_records(stage: &mut Stage, offset: i64, expected: &[u64]) -> Outcome {
    let read = move |mut peer: Peer| async move {
        peer.read_all(PLACE, offset).await.map_err(describe_error)
    };
    match operator_call(stage, "no transaction is open", read)? {
        found if found == expected => Ok(()),
        found => Err(format!(
            "from offset {offset}, the partition has {found:?} instead of {expected:?}"
        )),
    }
}
