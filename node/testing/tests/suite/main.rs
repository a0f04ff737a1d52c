//! Tests that use [`quorate_testing::TestCluster`].

mod cluster;
mod consumers;
mod faults;
mod partitioned;
mod reservation;
mod schedules;
