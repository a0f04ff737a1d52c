//! Relays messages and queue settings between partitions.

pub(crate) mod cut;
pub(crate) mod definitions;
pub(crate) mod local_keys;
pub(crate) mod lost_definitions;
pub(crate) mod overtake;
pub(crate) mod partition_queue;
pub(crate) mod passed;
pub(crate) mod relay;
pub(crate) mod rotation;
pub(crate) mod split;
