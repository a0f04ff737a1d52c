//! A load of producers and consumers for any broker: it measures, and checks that what was confirmed arrives.
//! `quorate bench` and the comparison with other brokers (`bench/rivals`) give it their connections as a
//! [`Broker`], and print what comes out.
//!
//! Every message says in its first bytes who sent it, its number and when. A [`Run`] lasts for its time,
//! alone or with consumers; a [`Backlog`] is made first and then drained.

mod alarm;
mod broker;
mod consume;
mod flow;
mod payload;
mod phase;
mod produce;
mod tally;
mod tracker;

pub use broker::{Broker, Consumer, Producer};
pub use flow::{Backlog, Outcome, Run};
pub use payload::{BYTES_MIN, Payload};
pub use phase::{Clock, Load};
pub use tally::{Percentiles, Tally};
pub use tracker::Findings;

#[cfg(test)]
mod memory_test;
