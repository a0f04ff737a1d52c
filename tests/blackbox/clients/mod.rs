//! Tests producers, consumers and workers.

pub(crate) mod batches;
pub(crate) mod commit_stream;
pub(crate) mod compression;
pub(crate) mod exchanges;
pub(crate) mod order;
pub(crate) mod partitioned_consumer;
pub(crate) mod recreated_queues;
pub(crate) mod requests;
pub(crate) mod sessions;
pub(crate) mod traces;
pub(crate) mod worker_crashes;
pub(crate) mod workers;
pub(crate) mod workflow_steps;
