//! An AMQP 0-9-1 gateway. It is an ordinary client of the cluster, so its connections survive a
//! change of leader. See `docs/from-rabbitmq.md` and `docs/adr/019-amqp-gateway.md`.
//!
//! Each connection has a reader and a writer (`connection/`), and each channel a task (`channel/`).

mod channel;
mod connection;
pub mod declare;
mod exception;
mod gateway;
pub mod limits;
mod login;
mod message;
mod shared;
pub mod wire;

pub use connection::direct;
pub use exception::Exception;
pub use gateway::{Config, Gateway};
