//! Definitions: the settings of a cluster as a file for version control. No messages, no secrets.

mod document;
pub(super) mod export;
pub(super) mod import;
mod plan;
mod queue;
mod subscription;
mod values;
