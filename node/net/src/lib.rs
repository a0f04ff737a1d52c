//! What all protocols share between the network and the [service](quorate_service): listeners with
//! connection limits, forwarding to the leader, and the HTTP server with health checks and metrics.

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
