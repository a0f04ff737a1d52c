//! Broker-independent load generator. It measures throughput and latency, and verifies that every
//! confirmed message is delivered. `quorate bench` and the broker comparison (`bench/rivals`)
//! implement [`Broker`] and print the results.
//!
//! Each body starts with its producer, sequence number and send time. A [`Run`] lasts a fixed time,
//! with or without consumers; a [`Backlog`] is published first and then drained.

mod alarm;
mod broker;
mod consume;
mod flow;
mod orders;
mod payload;
mod phase;
mod produce;
mod tally;
mod tracker;

pub use broker::{Broker, Consumer, Producer};
pub use flow::{Backlog, Outcome, Run};
pub use orders::{ORDER_BYTES_MIN, Orders};
pub use payload::{BYTES_MIN, Payload};
pub use phase::{Clock, Load};
pub use tally::{Percentiles, Tally};
pub use tracker::Findings;

#[cfg(test)]
mod memory_test;
