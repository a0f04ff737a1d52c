//! The network layer that all protocols share, in front of the [service](quorate_service). It
//! limits the connections on each port, forwards requests to the leader, and serves health checks
//! and metrics over HTTP.

pub mod credentials;
pub mod forward;
pub mod http;
pub mod issuer;
pub mod kafka;
pub mod listen;
pub mod local;
pub mod openmetrics;
pub mod origin;
pub mod websocket;
