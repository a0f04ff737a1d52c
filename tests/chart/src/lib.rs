//! The chart as Helm renders it, for tests: [`Release`] asks Helm, [`Object`] is the result, and [`Schemas`]
//! says whether Kubernetes would take it.
//!
//! Helm and the schemas are fetched by `helm/tools.sh`, once.

mod object;
mod pod;
mod release;
mod running;
mod schemas;
mod tools;

pub use object::{Object, find, only};
pub use pod::{Pod, Probe};
pub use release::{Release, copy_chart};
pub use running::{last_words, program, until};
pub use schemas::Schemas;
pub use tools::{Tools, root, tools};
