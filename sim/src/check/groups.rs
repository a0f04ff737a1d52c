//! Determines which Raft group a replica belongs to. A data shard can have several groups over
//! time: if the node that creates a group loses its disk right afterwards, a new group is created.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_node::shards::Shard;
use quorate_simpoint::Applied;
use twox_hash::XxHash3_64;

use super::log::Node;

/// A Raft group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    pub(super) shard: u32,
    /// The Raft group's cluster id. All zeros for shard 0, because that shard must never have a
    /// second group.
    cluster_id: [u8; 16],
}

impl Group {
    pub(super) fn of(replica: &Shard) -> Self {
        match replica.id() {
            0 => Self::default(),
            shard => Self {
                shard,
                cluster_id: replica.replica.me().cluster_id,
            },
        }
    }
}

/// What is known of a replica of a data shard.
#[derive(Clone, Copy)]
struct Replica {
    life: u32,
    applied: u64,
    /// The replica's cluster id, member id and incarnation.
    identity: [u8; 40],
}

/// The replicas that have applied entries, by node and shard.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<(usize, u32), Replica>);

impl Groups {
    /// Returns the Raft group of the replica that applied an entry, and whether that replica
    /// replaces an earlier one on its node. Reads the replica's identity file, because a replica
    /// can apply entries before it appears in its node's list of replicas.
    pub(super) fn find(&mut self, node: Node, applied: &Applied<'_>) -> Option<(Group, bool)> {
        if applied.shard == 0 {
            return Some((Group::default(), false));
        }
        let known = self.0.get(&(node.id, applied.shard)).copied();
        let identity = match known {
            Some(known) if known.life == node.life && known.applied + 1 == applied.index => {
                known.identity
            }
            // A fault may have damaged or deleted the identity file, so fall back to the known
            // identity.
            _ => read_identity(applied.data_dir).or_else(|| known.map(|known| known.identity))?,
        };
        self.0.insert(
            (node.id, applied.shard),
            Replica {
                life: node.life,
                applied: applied.index,
                identity,
            },
        );
        let group = Group {
            shard: applied.shard,
            cluster_id: *identity.first_chunk()?,
        };
        Some((group, known.is_some_and(|known| known.identity != identity)))
    }
}

fn read_identity(dir: &Path) -> Option<[u8; 40]> {
    ["identity.a", "identity.b"].into_iter().find_map(|copy| {
        let bytes = crate::interpose::bypass_hook(|| std::fs::read(dir.join(copy))).ok()?;
        let (body, sum) = bytes.split_last_chunk()?;
        let is_intact = XxHash3_64::oneshot(body).to_le_bytes() == *sum;
        body.get(16..).filter(|_| is_intact)?.first_chunk().copied()
    })
}
