//! JSON types that several routes share. Their keys are a stable interface.

pub mod bounded;
pub mod headers;
pub mod lease;
pub mod message;
pub mod progress;
pub mod respond;
pub mod runs;
pub mod settings;
pub mod stats;
pub mod values;
