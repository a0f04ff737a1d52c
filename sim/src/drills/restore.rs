//! Takes a backup, writes more data, destroys all nodes and restores the backup, while clients keep
//! running.

use bytes::Bytes;

use super::harness::{NODES, Outcome, Stage, ms};

/// A backup, with the order counts that were acknowledged before it was requested.
pub(super) struct SavedBackup {
    pub pieces: Vec<Bytes>,
    pub published: u64,
    pub settled: u64,
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    let leader = stage.leader()?;
    stage.fail_power_within(leader, 15);
    let backup = back_up(stage)?;
    // Restore the same backup twice. The second restore replaces a cluster that was itself restored
    // from this backup, and has written more since.
    for _ in 0..2 {
        stage.work(10)?;
        restore_from(stage, &backup)?;
    }
    Ok(())
}

pub(super) fn back_up(stage: &mut Stage) -> Outcome<SavedBackup> {
    let published = stage.books.published.get();
    let settled = stage.books.settled.get();
    let pieces = stage.operator_call("back up", async |client| {
        let mut backup = client.cluster().backup(None).await?;
        let mut pieces = Vec::new();
        while let Some(piece) = backup.next().await? {
            pieces.push(piece);
        }
        Ok(pieces)
    })?;
    Ok(SavedBackup {
        pieces,
        published,
        settled,
    })
}

pub(super) fn restore_from(stage: &mut Stage, backup: &SavedBackup) -> Outcome {
    for node in NODES {
        stage.lose_disk(node);
        stage.kept_down.insert(node);
        stage.world.nodes[node]
            .backup
            .replace(Some(backup.pieces.clone()));
    }
    // Let in-flight responses arrive.
    stage.wait(ms(100))?;
    stage.books.published.set(backup.published);
    stage.books.settled.set(backup.settled);
    // Start the data nodes last, because the first nodes that join become the voters.
    stage.kept_down.retain(|node| !NODES.contains(node));
    // Interrupt the first node's restore at successively later points.
    for ops in [20, 40, 60, 80] {
        stage.world.start(0);
        stage.fail_power_within(0, ops);
        stage.until("the power fails", |stage| !stage.world.nodes[0].is_up())?;
    }
    stage.heal()?;
    stage.kept_down.clear();
    stage
        .world
        .nodes
        .iter()
        .for_each(|node| drop(node.backup.take()));
    Ok(())
}
