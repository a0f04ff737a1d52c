//! Tests `quorate cluster drain`: a drained node hands over leadership, and hands it over again if
//! it wins a later election.

use super::harness::{Outcome, Stage, ms};

pub(super) fn run(stage: &mut Stage) -> Outcome {
    let drained = stage.leader()?;
    stage.fail_power_within((drained + 1) % 3, 4);
    stage.operator_call_for(drained, "drain", async |client, name| {
        client.cluster().drain(&name).await
    })?;
    for _ in 0..4 {
        stage.heal()?;
        // The drained node may have had the longest log and won the election. Give it time to hand
        // over.
        if stage.leader()? == drained {
            stage.wait(ms(6000))?;
        }
        match stage.leader()? {
            leader if leader == drained => return Err("the drained node is the leader".into()),
            leader => stage.stop(leader)?,
        }
    }
    stage.operator_call_for(drained, "undrain", async |client, name| {
        client.cluster().undrain(&name).await
    })
}
