//! Manages queues, namespaces, members and backups.

pub(crate) mod acts;
pub(crate) mod backup;
pub(crate) mod backup_cut;
pub mod cluster;
pub mod diagnose;
pub mod layout;
pub(crate) mod lead;
pub mod load;
pub mod namespaces;
pub(crate) mod placed;
pub mod process;
pub mod queues;
pub mod recover;
pub(crate) mod subscriptions;
pub(crate) mod summaries;
pub(crate) mod topology;
pub(crate) mod upkeep;
