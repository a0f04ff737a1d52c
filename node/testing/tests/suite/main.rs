//! Tests that use [`quorate_testing::TestCluster`].

mod cluster;
mod consumers;
mod faults;
mod jobs;
mod partitioned;
mod reservation;
mod schedules;
mod schemas;
mod workflow_edges;
mod workflow_order;
mod workflow_patches;
mod workflows;
