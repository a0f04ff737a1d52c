//! Finds the replicas and leaders of shards on the running nodes.

use std::rc::Rc;
use std::sync::Arc;

use quorate_machine::catalogue::Catalogue;
use quorate_node::shards::Shard;

use super::{NodeHost, World};

/// A replica on a running node.
pub(crate) struct Hosted {
    pub(crate) node: usize,
    pub(crate) host: Rc<NodeHost>,
    pub(crate) shard: Shard,
}

/// The replica that claims to be the leader. If several do, the one with the highest term.
pub(crate) fn find_leader(replicas: &[Hosted]) -> Option<&Hosted> {
    let claims = replicas
        .iter()
        .filter(|it| it.shard.leadership.borrow().mine);
    claims.max_by_key(|it| it.shard.leadership.borrow().term)
}

impl World {
    /// The replicas of all shards, by node.
    pub(crate) fn replicas(&self) -> Vec<Hosted> {
        let mut all = Vec::new();
        for (node, host) in self.nodes.iter().enumerate() {
            let shards = host
                .service()
                .map(|service| service.directory().replicas())
                .unwrap_or_default();
            all.extend(shards.into_iter().map(|shard| Hosted {
                node,
                host: Rc::clone(host),
                shard,
            }));
        }
        all
    }

    /// The replicas of one shard.
    pub(crate) fn replicas_of(&self, shard: u32) -> Vec<Hosted> {
        self.replicas()
            .into_iter()
            .filter(|it| it.shard.id() == shard)
            .collect()
    }

    /// The node that leads a shard.
    pub(crate) fn leader_of(&self, shard: u32) -> Option<usize> {
        find_leader(&self.replicas_of(shard)).map(|it| it.node)
    }

    /// The newest catalogue that a running node knows.
    pub(crate) fn catalogue(&self) -> Arc<Catalogue> {
        let known = self
            .nodes
            .iter()
            .filter_map(|node| Some(node.service()?.directory().catalogue()));
        known
            .max_by_key(|catalogue| catalogue.revision)
            .unwrap_or_default()
    }

    /// The ids of all shards, starting with 0.
    pub(crate) fn shard_ids(&self) -> Vec<u32> {
        [0].into_iter()
            .chain(self.catalogue().layout.shards.iter().map(|entry| entry.id))
            .collect()
    }

    /// The nodes to which a shard is assigned. For shard 0, the running nodes that have a replica.
    pub(crate) fn hosts_of(&self, shard: u32) -> Vec<usize> {
        if shard == 0 {
            return self.replicas_of(0).iter().map(|it| it.node).collect();
        }
        let catalogue = self.catalogue();
        let is_wanted = |node: &usize| {
            catalogue
                .layout
                .shard(shard)
                .is_some_and(|it| it.wants(&self.nodes[*node].name()))
        };
        (0..self.nodes.len()).filter(is_wanted).collect()
    }
}
