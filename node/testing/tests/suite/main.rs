//! Tests that use [`quorate_testing::TestCluster`].

mod cluster;
mod reservation;
mod schedules;
