//! Starts a node's gateway.

use std::sync::Arc;

use quorate_net::kafka::KafkaHost;
use quorate_service::logs::Gateway as Callable;
use tokio_util::sync::DropGuard;

use crate::state::{Config, GatewayState};
use crate::{cluster, connection, groups, transactions};

/// A running gateway. It stops with its node, or when it is dropped.
pub struct Gateway {
    addr: String,
    _stop: DropGuard,
}

impl Gateway {
    /// Serves the node's Kafka ports, if it has any.
    pub fn start(node: &impl KafkaHost, config: Config) -> Option<Self> {
        let ports = node.take_kafka_ports();
        let service = node.service().clone();
        let addr = ports.first()?.advertised.clone();
        let stop = service.until_stopping();
        let listeners = ports.iter().map(|port| port.advertised.clone()).collect();
        let brokers = cluster::brokers(service.clone(), listeners);
        let shared = Arc::new(GatewayState::new(service, config, brokers, stop.clone()));
        shared
            .service
            .set_gateway(Arc::downgrade(&(Arc::clone(&shared) as Arc<dyn Callable>)));
        for (listener, mut port) in ports.into_iter().enumerate() {
            let own = Arc::clone(&shared);
            shared.spawn(async move {
                loop {
                    let accepted = port.accept().await;
                    own.spawn(connection::serve(Arc::clone(&own), accepted, listener));
                }
            });
        }
        shared.spawn(Arc::clone(&shared.brokers).poll_forever());
        shared.spawn(transactions::deadline_loop(Arc::clone(&shared)));
        shared.spawn(transactions::orphans::resolve_loop(Arc::clone(&shared)));
        shared.spawn(groups::expiry_loop(Arc::clone(&shared)));
        Some(Self {
            addr,
            _stop: stop.drop_guard(),
        })
    }

    /// The advertised address of its first listener.
    pub fn addr(&self) -> &str {
        &self.addr
    }
}
