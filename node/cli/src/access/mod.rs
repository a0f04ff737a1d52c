//! Commands for users, credentials and saved connections.

pub(crate) mod audit;
pub(crate) mod context;
pub(crate) mod context_file;
pub(crate) mod grant;
pub(crate) mod secret;
pub(crate) mod tls;
pub(crate) mod token;
pub(crate) mod user;
pub(crate) mod whoami;
