//! Runs a rolling upgrade, rolls it back, then upgrades again and finalizes the new version.

use quorate_client::Reason;
use quorate_machine::Versions;

use super::harness::{NODES, Outcome, Stage};

pub(super) fn run(stage: &mut Stage) -> Outcome {
    let own = Versions::OWN.writes;
    for version in [own + 1, own] {
        { NODES }.try_for_each(|node| install_version(stage, node, version))?;
    }
    upgrade_to(stage, own + 1)
}

/// Upgrades the nodes one by one, and tries to finalize after each, as an impatient operator would.
pub(super) fn upgrade_to(stage: &mut Stage, version: u32) -> Outcome {
    let mut is_active = false;
    for node in NODES {
        install_version(stage, node, version)?;
        let leader = stage.leader()?;
        stage.fail_power_within(leader, 4);
        let is_early = node + 1 < NODES.end;
        is_active = stage.operator_call("finalize", move |client| async move {
            match client.cluster().raise_version(Some(version)).await {
                Err(error) if is_early && error.reason() == Some(&Reason::VersionNotRead) => {
                    Ok(false)
                }
                raised => raised.map(|active| active == version),
            }
        })?;
        stage.heal()?;
    }
    if is_active {
        Ok(())
    } else {
        Err(format!("version {version} is not active"))
    }
}

fn install_version(stage: &mut Stage, node: usize, version: u32) -> Outcome {
    stage.stop(node)?;
    stage.world.nodes[node].install(Versions {
        reads_to: version,
        writes: version,
        ..Versions::OWN
    });
    stage.heal()
}
