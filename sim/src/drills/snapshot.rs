//! Tests that a node with an empty disk receives a complete Raft snapshot, although its network
//! connection never stays up long enough for a whole transfer.

use bytes::Bytes;

use super::harness::{NODES, Outcome, Stage, ms};

/// The transfer rate in bytes per second. At this rate, the snapshot takes twelve seconds.
pub(super) const RATE: u64 = 1 << 20;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.work(150)?;
    stage.operator_call("store 12 MiB", async |client| {
        client
            .queues()
            .create("ballast", quorate_client::QueueSettings::default())
            .await?;
        client
            .queues()
            .set_compression("ballast", quorate_client::Compression::None)
            .await?;
        let ballast = client.raw_queue("ballast");
        for number in 0..48 {
            client
                .transaction()
                .publish(&ballast, Bytes::from(vec![number; 256 << 10]))
                .commit()
                .await?;
        }
        Ok(())
    })?;
    let leader = stage.leader()?;
    let new = (leader + 1) % 3;
    let shard = stage.world.nodes[leader]
        .shard()
        .expect("the leader has a replica");
    if shard.replica.log().purged().is_none() {
        return Err("the log was never purged, so no node needs a snapshot".into());
    }
    stage.books.is_closed.set(true);
    stage.lose_disk(new);
    for _ in 0..8 {
        let holds = ms(stage.rng.between(5000, 7000));
        stage.wait(holds)?;
        if stage.are_all_voters_up() {
            stage.books.is_closed.set(false);
            return Ok(());
        }
        let links: Vec<_> = NODES
            .filter(|node| *node != new)
            .flat_map(|node| [(node, new), (new, node)])
            .collect();
        links
            .iter()
            .for_each(|(from, to)| stage.world.net.cut(&mut stage.world.sim, *from, *to));
        stage.wait(ms(5000))?;
        links
            .iter()
            .for_each(|(from, to)| stage.world.net.heal(&mut stage.world.sim, *from, *to));
    }
    Err("the snapshot never arrives".into())
}
