//! Tests of the example workflow.

mod handlers;
mod tour;
mod whole;
