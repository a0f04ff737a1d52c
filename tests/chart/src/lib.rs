//! Helpers for testing the Helm chart. [`Release`] renders it, [`Object`] wraps a rendered
//! manifest, and [`Schemas`] validates that against the Kubernetes API.
//!
//! `helm/tools.sh` downloads Helm and the schemas once.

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
