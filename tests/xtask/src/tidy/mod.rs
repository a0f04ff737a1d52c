//! Source rules that no lint can check: `cargo xtask tidy`. They read files only, so they need no
//! build of the product.

mod client_api;
mod client_layers;
mod dependencies;
mod layout;
mod node_layers;
mod released;
mod rpcs;
mod rules;
mod sources;
