//! Definitions shared by clients and nodes outside the wire protocol: limits, naming rules, subject
//! patterns and histograms. The crate has no dependencies, so any crate may depend on it.

pub mod failure;
pub mod histogram;
pub mod joins;
pub mod limits;
pub mod merge;
pub mod mqtt;
pub mod names;
pub mod partitions;
pub mod pattern;
pub mod routing;
pub mod schemas;
pub mod text;
pub mod topics;
pub mod workflows;

/// The old name of [`histogram`].
#[deprecated(note = "use `histogram`")]
pub mod spread {
    pub use crate::histogram::{Histogram as Spread, *};
}
