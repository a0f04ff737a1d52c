//! Connects a handler to the OpenAPI operation of the same name.

use std::sync::Arc;

use axum::Router;
use axum::routing::{MethodFilter, MethodRouter};
use quorate_net::http::port::Port;

use crate::partitions::poll::Polls;

/// The state of every handler.
pub type Node = Arc<Api>;

pub struct Api {
    port: Arc<Port>,
    /// Serves the subrequests that handlers send to partitions. `None` inside a subrequest.
    pub inner: Option<Router>,
    pub polls: Polls,
}

impl Api {
    pub fn new(port: Arc<Port>, inner: Option<Router>) -> Node {
        Arc::new(Self {
            port,
            inner,
            polls: Polls::default(),
        })
    }
}

impl std::ops::Deref for Api {
    type Target = Port;

    fn deref(&self) -> &Port {
        &self.port
    }
}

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
