//! Export and import of definitions: a cluster's configuration as a file for version control,
//! without messages or secrets.

mod document;
pub(super) mod export;
pub(super) mod import;
mod plan;
mod queue;
mod schemas;
mod subscription;
mod topology;
mod values;
