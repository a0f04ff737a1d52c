//! Tests request forwarding: clients can reach only one follower, while the other two nodes take
//! turns leading and failing.

use super::harness::{LOAD, NODES, Outcome, Stage};
use crate::disk::Loss;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    let client = NODES.len() + LOAD;
    let gateway = stage.any_node();
    let others = [1, 2].map(|step| (gateway + step) % NODES.len());
    for node in others {
        let world = &mut stage.world;
        world.net.cut(&mut world.sim, client, node);
        world.net.cut(&mut world.sim, node, client);
    }
    for (round, leader) in others.into_iter().cycle().take(4).enumerate() {
        stage.operator_call_for(leader, "lead", async |client, name| {
            client.cluster().transfer_leader(Some(&name)).await
        })?;
        stage.work(10)?;
        match round {
            0 => stage.world.crash(leader, Loss::Nothing),
            1 => stage.world.crash(leader, Loss::Unsynced),
            2 => stage.stop(leader)?,
            _ => stage.stop(gateway)?,
        }
        stage.heal()?;
    }
    for node in others {
        let world = &mut stage.world;
        world.net.heal(&mut world.sim, client, node);
        world.net.heal(&mut world.sim, node, client);
    }
    Ok(())
}
