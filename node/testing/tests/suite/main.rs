//! Tests that use [`quorate_testing::TestCluster`].

mod cluster;
mod consumers;
mod reservation;
mod schedules;
