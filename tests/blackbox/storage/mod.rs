//! Tests disks, backups and format versions.

pub(crate) mod backups;
pub(crate) mod churn;
pub(crate) mod compression;
pub(crate) mod convert;
pub(crate) mod directories;
pub(crate) mod disks;
pub(crate) mod maintenance;
pub(crate) mod recovery;
pub(crate) mod upgrades;
pub(crate) mod versions;
