//! A STOMP 1.0 to 1.2 gateway with RabbitMQ's destinations. Each connection drives one channel of
//! the AMQP gateway, so both protocols have the same queues, policies and budgets. See
//! `docs/mqtt-stomp.md`.

mod commands;
mod connection;
mod destination;
mod error;
pub mod frame;
pub mod limits;
mod output;
mod properties;
mod reader;
mod subscriptions;
mod transactions;

use std::sync::Arc;

pub use error::Error;
pub use quorate_amqp::Config;
use quorate_client::{BoxedIo, ClientBuilder, Random};

/// Serves STOMP connections. The caller handles listening, TLS and WebSocket.
pub struct Gateway(quorate_amqp::Gateway);

impl Gateway {
    /// Creates a gateway. `builder` says how to reach the cluster, and the gateway adds each
    /// connection's credentials.
    pub fn new(
        mut config: Config,
        random: Arc<dyn Random>,
        builder: impl Fn() -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        // Use a different node name than the AMQP gateway. Otherwise the two gateways would delete
        // each other's exclusive queues as stale.
        config.node += "+stomp";
        Self(quorate_amqp::Gateway::new(config, random, builder))
    }

    /// Serves a connection in a task of its own, or refuses it at once.
    pub fn serve(&self, io: BoxedIo) {
        let refusal = |why| {
            let mut out = Vec::new();
            Error::from(why).put(&mut out, frame::Version::V10);
            out
        };
        self.0.serve_with(io, refusal, connection::serve);
    }

    /// Stores the messages already received, requeues unacknowledged messages, and closes all
    /// connections. The caller must apply a timeout.
    pub async fn stop(&self) {
        self.0.stop().await;
    }
}
