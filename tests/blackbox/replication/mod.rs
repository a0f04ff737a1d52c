//! Tests leaders, members and their failures.

pub(crate) mod address_changes;
pub(crate) mod chaos;
pub(crate) mod failover;
pub(crate) mod forwarding;
pub(crate) mod handover;
pub(crate) mod leadership;
pub(crate) mod lost_majority;
pub(crate) mod members;
pub(crate) mod quorum;
pub(crate) mod repeated_failover;
pub(crate) mod wiped;
