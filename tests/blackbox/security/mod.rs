//! Tests authentication, permissions and isolation.

pub(crate) mod first_user;
pub(crate) mod jwt;
pub(crate) mod namespaces;
pub(crate) mod privilege_escalation;
pub(crate) mod routes;
pub(crate) mod rpc_permissions;
pub(crate) mod tls;
pub(crate) mod users;
