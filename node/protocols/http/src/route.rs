//! Connects a handler to the OpenAPI operation of the same name.

use std::sync::Arc;

use axum::routing::{MethodFilter, MethodRouter};
use quorate_net::http::port::Port;

/// The state of every handler.
pub type Node = Arc<Port>;

pub struct Route {
    pub operation_id: &'static str,
    pub serve: fn(MethodFilter) -> MethodRouter<Node>,
    #[cfg(test)]
    pub describe: fn() -> utoipa_axum::router::UtoipaMethodRouter<Node>,
}

macro_rules! routes {
    ($($handler:ident),+ $(,)?) => {
        &[$(Route {
            operation_id: stringify!($handler),
            serve: |method| axum::routing::on(method, $handler),
            #[cfg(test)]
            describe: || utoipa_axum::routes!($handler),
        }),+]
    };
}
pub(crate) use routes;
