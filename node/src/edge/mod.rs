//! Protocol front ends (gRPC and HTTP). Each decodes requests, calls the [service
//! layer](crate::service) and encodes responses.

mod credentials;
pub mod forward;
pub mod grpc;
pub mod http;
pub mod issuer;
pub mod kafka;
pub mod listen;
pub mod local;
mod openmetrics;
