//! Tests limits, and clients that exceed them.

pub(crate) mod bounds;
pub(crate) mod hostile;
pub(crate) mod limits;
pub(crate) mod malformed;
pub(crate) mod neighbours;
pub(crate) mod publish_streams;
pub(crate) mod refusals;
