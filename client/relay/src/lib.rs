//! Relays messages from PostgreSQL to a cluster, and from a cluster to an HTTP endpoint. Both are
//! ordinary clients.

mod error;
mod monitor;
pub mod outbox;
pub mod postgres;
pub mod push;
mod tls;

pub use error::Error;
pub use monitor::Monitor;
