//! Exposes the Rust client through one call interface. The Python and TypeScript clients (the
//! *hosts*) share that interface.
//!
//! A call has an operation, JSON arguments and a buffer of bytes; its reply has JSON and a buffer
//! too. `ops` lists the operations and `wire` the encoding. With the suffix `@K`, an operation uses
//! the client that is bound to partition K. The interface is private to this repository.
//!
//! Each [`Engine`] has a thread of its own, so sessions and leases stay alive while the host
//! language is busy. A call runs on the caller's thread until it first has to wait. Calls therefore
//! take effect in the order in which they were made, and one that need not wait costs no thread
//! switch.

mod connect;
mod engine;
mod failure;
mod handles;
mod logs;
mod ops;
mod settings;
mod update;
mod wire;

pub use engine::{Engine, Started, Waiting};
pub use quorate_client::partition_of;
pub use tokio::task::AbortHandle;
pub use wire::Reply;
