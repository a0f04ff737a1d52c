//! Tests the client against fake servers that follow the protocol and can break streams on demand.

#![allow(clippy::unwrap_used)] // a test fails by panicking

mod consumer;
mod failover;
mod fake;
mod leader;
mod otel;
mod producer;
mod tracing;
mod transactions;
mod transit;
mod worker;
