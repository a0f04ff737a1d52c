//! The catalogue (cluster metadata: nodes, shards, users and namespace placement) at one revision,
//! and the commands that bring a shard's copy of it up to that revision.

use prost::Message as _;

use crate::command::{HeirCopy, Layout, Placement, SyncCatalogue, UserCopy};
use crate::limits::SYNC_RECORDS_MAX;

/// A `SyncCatalogue` command takes no more records once it exceeds this size.
const STEP_BYTES: usize = 256 << 10;

/// The metadata that every node and shard needs. Nodes exchange it in this encoding.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Catalogue {
    /// Grows with every change. 0 means that the cluster has never had a data shard or a data node.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// Nodes and shards.
    #[prost(message, required, tag = "2")]
    pub layout: Layout,
    /// All users, sorted by name.
    #[prost(message, repeated, tag = "3")]
    pub users: Vec<UserCopy>,
    /// For each deleted user, the user who inherited their exchanges and bindings. Sorted by the
    /// deleted user's id.
    #[prost(message, repeated, tag = "4")]
    pub heirs: Vec<HeirCopy>,
    /// The shards that store each namespace, sorted by namespace name. Namespaces that are not
    /// listed are in shard 0.
    #[prost(message, repeated, tag = "5")]
    pub placements: Vec<Placement>,
}

/// How up to date a shard's copy of the catalogue is. Stored as a row of the state.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Progress {
    /// The newest catalogue revision that this shard has applied at least in part.
    #[prost(uint64, tag = "1")]
    pub begun: u64,
    /// The newest catalogue revision that this shard has applied completely.
    #[prost(uint64, tag = "2")]
    pub complete: u64,
    /// The number of [`SyncCatalogue`] commands that were applied.
    #[prost(uint64, tag = "3")]
    pub steps: u64,
    /// The shard that this state belongs to.
    #[prost(uint32, tag = "4")]
    pub shard: u32,
    /// Set while shard 0, the catalogue's owner, recovers from a data loss. Other shards' copies
    /// may then be newer, so shard 0 refuses catalogue changes until the next `PutLayout`.
    #[prost(bool, tag = "5")]
    pub is_recovering: bool,
}

impl Progress {
    /// Whether the catalogue's records all come from one revision, so no sync is half applied.
    pub fn is_whole(&self) -> bool {
        self.begun == self.complete
    }
}

enum Record {
    User(UserCopy),
    Heir(HeirCopy),
    Placement(Placement),
}

impl Catalogue {
    /// The user of that name.
    pub fn user(&self, name: &str) -> Option<&UserCopy> {
        self.users
            .binary_search_by(|user| user.name.as_str().cmp(name))
            .ok()
            .map(|at| &self.users[at])
    }

    /// Looks up which data shards store a namespace. `None` for a namespace in shard 0.
    pub fn placement(&self, name: &str) -> Option<&Placement> {
        let at = self
            .placements
            .binary_search_by(|one| one.name.as_str().cmp(name))
            .ok()?;
        Some(&self.placements[at])
    }

    /// The shard that holds a namespace or partition, or would if it existed.
    pub fn shard_of(&self, namespace: &str) -> u32 {
        let placement = self.placement(quorate_terms::partitions::stored(namespace));
        placement
            .and_then(|placement| placement.shards.first().copied())
            .unwrap_or(0)
    }

    /// The commands that update a shard's outdated `copy` to this catalogue. `steps` is the number
    /// of sync commands that the copy has applied so far ([`Progress::steps`]).
    pub fn sync(&self, copy: &Self, shard: u32, steps: u64) -> Vec<SyncCatalogue> {
        let step = |step| SyncCatalogue {
            shard,
            revision: self.revision,
            step,
            numbers_from: self.layout.numbers_from,
            ..SyncCatalogue::default()
        };
        let mut all = Vec::new();
        let mut last = step(steps);
        let mut bytes = 0;
        for record in self.differences(copy) {
            if last.records() == SYNC_RECORDS_MAX || bytes > STEP_BYTES {
                let next = step(last.step + 1);
                all.push(std::mem::replace(&mut last, next));
                bytes = 0;
            }
            match record {
                Record::User(user) => {
                    bytes += user.encoded_len();
                    last.users.push(user);
                }
                Record::Heir(heir) => {
                    bytes += heir.encoded_len();
                    last.heirs.push(heir);
                }
                Record::Placement(placement) => last.placements.push(placement),
            }
        }
        last.layout = Some(self.layout.clone());
        all.push(last);
        all
    }

    /// The records in which a shard's `copy` differs from this catalogue. The records that pass a
    /// deleted user's exchanges and bindings to another user come first. That way, every exchange
    /// and binding has an owner even while a sync is only partly applied.
    fn differences(&self, copy: &Self) -> impl Iterator<Item = Record> {
        let has_heir = |heir: &HeirCopy| {
            copy.heirs
                .binary_search_by_key(&heir.id, |one| one.id)
                .is_ok_and(|at| copy.heirs[at] == *heir)
        };
        let heirs = self
            .heirs
            .iter()
            .filter(move |heir| !has_heir(heir))
            .cloned();
        let deleted = copy
            .users
            .iter()
            .filter(|user| self.user(&user.name).is_none());
        let deleted = deleted.map(|user| UserCopy {
            user: None,
            ..user.clone()
        });
        let users = self
            .users
            .iter()
            .filter(|user| copy.user(&user.name) != Some(user))
            .cloned();
        let removed = copy
            .placements
            .iter()
            .filter(|one| self.placement(&one.name).is_none());
        let removed = removed.map(|one| Placement {
            shards: Vec::new(),
            ..one.clone()
        });
        let placed = self
            .placements
            .iter()
            .filter(|one| copy.placement(&one.name) != Some(one))
            .cloned();
        (heirs.map(Record::Heir))
            .chain(deleted.chain(users).map(Record::User))
            .chain(removed.chain(placed).map(Record::Placement))
    }
}
