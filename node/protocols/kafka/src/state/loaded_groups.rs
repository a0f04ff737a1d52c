//! The groups that this node has loaded as their coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_budget::Permit;
use tokio::sync::Notify;

use super::group::LiveGroup;
use crate::ledger::StateLocation;

/// Identifies a loaded group: namespace, group name and shard. The shard is included because a
/// recreated namespace may be in a different shard.
pub(crate) type SlotKey = (String, String, u32);

/// The groups in memory.
pub(crate) type Slots = parking_lot::Mutex<BTreeMap<SlotKey, Arc<Slot>>>;

#[derive(Default)]
pub(crate) struct Slot {
    /// The loaded group. `None` whenever the copy in memory may differ from the stored state.
    pub(crate) held: tokio::sync::Mutex<Option<Held>>,
    pub(crate) changed: Notify,
}

pub(crate) struct Held {
    /// The shard and the Raft term in which the group was loaded.
    pub(crate) term: (u32, u64),
    pub(crate) place: StateLocation,
    pub(crate) live: LiveGroup,
    pub(crate) permit: Permit,
}
