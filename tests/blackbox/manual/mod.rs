//! Tests the commands and examples in the documentation.

pub(crate) mod docs;
pub(crate) mod examples;
pub(crate) mod features;
pub(crate) mod foreign;
pub(crate) mod guide;
pub(crate) mod help;
pub(crate) mod operations;
pub(crate) mod readme;
