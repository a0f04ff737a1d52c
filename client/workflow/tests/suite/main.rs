//! Tests of the example workflow.

mod end_to_end;
mod handlers;
mod tour;
