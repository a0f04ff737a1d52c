//! Operator actions that are scheduled like faults. Those that are API calls are passed to the
//! [operator](crate::operator).

use super::{FaultContext, Injector};
use crate::disk::Loss;
use crate::plan::Action;
use crate::seed::Rng;
use crate::world::World;

/// An action for the operator to begin or end.
pub(crate) struct Request {
    pub(crate) action: Action,
    /// The action's number in the fault plan.
    pub(crate) number: usize,
    /// The generator for the action's random choices. `None` ends the action.
    pub(crate) rng: Option<Rng>,
}

/// Passes an action to the operator.
pub(super) struct Operate(pub(super) Action);

impl Injector for Operate {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        site.requests.push(Request {
            action: self.0,
            number: site.number,
            rng: Some(site.rng.fork()),
        });
        "by the operator".into()
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.requests.push(Request {
            action: self.0,
            number: site.number,
            rng: None,
        });
    }
}

/// Keeps a majority of one shard's nodes down.
#[derive(Default)]
pub(super) struct StopShard {
    nodes: Vec<usize>,
}

impl Injector for StopShard {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let shard = site.any_shard();
        self.nodes = majority_of(site.world, shard);
        for &node in &self.nodes {
            site.ledger.keep_down(node);
            site.world.crash(node, Loss::Nothing);
        }
        let names = Vec::from_iter(self.nodes.iter().map(|node| site.world.nodes[*node].name()));
        format!("shard {shard} loses {}", names.join(", "))
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        self.nodes
            .iter()
            .for_each(|node| site.ledger.allow_restart(site.world, *node));
    }
}

/// Picks a bare majority of a shard's nodes. Prefers data nodes to members of shard 0, and then the
/// nodes with the fewest replicas.
pub(crate) fn majority_of(world: &World, shard: u32) -> Vec<usize> {
    let replicas = world.replicas();
    let mut nodes = world.hosts_of(shard);
    nodes.sort_by_key(|node| {
        (
            world.nodes[*node].shard().is_some(),
            replicas.iter().filter(|it| it.node == *node).count(),
        )
    });
    nodes.truncate(nodes.len() / 2 + 1);
    nodes
}
