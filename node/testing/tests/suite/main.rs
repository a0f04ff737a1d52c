//! Tests that use [`quorate_testing::TestCluster`].

mod cluster;
mod consumers;
mod partitioned;
mod reservation;
mod schedules;
