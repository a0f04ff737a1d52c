//! Replicas on real storage.

mod cluster;
mod storage;
mod voters;
