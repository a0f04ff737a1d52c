//! What clients and nodes agree on beside the wire: bounds, names, what a pattern of subjects matches, and
//! how values are counted. It depends on nothing, so everything may depend on it, and each of these stands in
//! one place.

pub mod histogram;
pub mod limits;
pub mod names;
pub mod pattern;

/// The old name of [`histogram`].
#[deprecated(note = "use `histogram`")]
pub mod spread {
    pub use crate::histogram::{Histogram as Spread, *};
}
