//! Commands that publish, receive and change messages and keys.

pub(crate) mod copy;
mod decode;
pub(crate) mod delayed;
pub(crate) mod excerpt;
pub(crate) mod kv;
pub(crate) mod message;
pub(crate) mod parked;
pub(crate) mod peek;
pub(crate) mod publish;
pub(crate) mod read;
pub(crate) mod receive;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod schedule;
pub(crate) mod signal;
pub(crate) mod transact;
