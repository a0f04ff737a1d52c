//! Replicas on real storage.

mod cluster;
mod disk_faults;
mod storage;
