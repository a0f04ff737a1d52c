//! Starts a node's gateway, and holds the state that its connections share.

use std::sync::Arc;

use quorate_budget::Budget;
use quorate_net::kafka::KafkaHost;
use quorate_service::Service;
use quorate_service::logs::Gateway as Callable;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::brokers::{self, Brokers};
use crate::limits::{
    READ_AHEAD_BUDGET_BYTES, REQUEST_BUDGET_BYTES, RESPONSE_BUDGET_BYTES, UPLOAD_BUDGET_BYTES,
    WAITING_BUDGET_BYTES,
};
use crate::{connection, groups, topics, transactions};

const PATTERN_THREADS: usize = 2;

/// The gateway's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The namespace for clients whose SASL user name has none.
    pub namespace: String,
    /// The default partition count of a new topic.
    pub partitions: u32,
    /// Whether asking for a missing topic creates it.
    pub auto_creates: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            namespace: "default".into(),
            partitions: 1,
            auto_creates: true,
        }
    }
}

/// A running gateway. It stops with its node, or when it is dropped.
pub struct Gateway {
    addr: String,
    _stop: DropGuard,
}

pub(crate) struct GatewayState {
    pub(crate) service: Service,
    pub(crate) config: Config,
    /// The advertised address of each listener.
    pub(crate) listeners: Vec<String>,
    pub(crate) requests: Budget,
    pub(crate) uploads: Budget,
    pub(crate) waiting: Budget,
    pub(crate) read_ahead: Budget,
    pub(crate) responses: Budget,
    /// Limits the threads that compress, decompress or encode a large response concurrently.
    pub(crate) threads: Budget,
    /// Limits the threads that compile or match a large pattern concurrently.
    pub(crate) pattern_threads: Budget,
    pub(crate) withheld: topics::withheld::Withheld,
    pub(crate) brokers: Brokers,
    pub(crate) topics: topics::TopicCache,
    pub(crate) groups: groups::Loaded,
    pub(crate) deadlines: transactions::Deadlines,
    pub(crate) announced: transactions::stalls::Announced,
    /// The API keys for which an unsupported version has already been logged.
    pub(crate) unsupported: parking_lot::Mutex<std::collections::BTreeSet<i16>>,
    stop: CancellationToken,
}

impl Gateway {
    /// Serves the node's Kafka ports, if it has any.
    pub fn start(node: &impl KafkaHost, config: Config) -> Option<Self> {
        let ports = node.take_kafka_ports();
        let service = node.service().clone();
        let addr = ports.first()?.advertised.clone();
        let stop = service.until_stopping();
        let shared = Arc::new(GatewayState {
            service,
            config,
            listeners: ports.iter().map(|port| port.advertised.clone()).collect(),
            requests: Budget::new(REQUEST_BUDGET_BYTES),
            uploads: Budget::new(UPLOAD_BUDGET_BYTES),
            waiting: Budget::new(WAITING_BUDGET_BYTES),
            read_ahead: Budget::new(READ_AHEAD_BUDGET_BYTES),
            responses: Budget::new(RESPONSE_BUDGET_BYTES),
            threads: Budget::new(
                tokio::runtime::Handle::current()
                    .metrics()
                    .num_workers()
                    .max(2),
            ),
            pattern_threads: Budget::new(PATTERN_THREADS),
            withheld: Default::default(),
            brokers: brokers::Brokers::default(),
            topics: topics::TopicCache::default(),
            groups: groups::Loaded::default(),
            deadlines: transactions::Deadlines::default(),
            announced: transactions::stalls::Announced::default(),
            unsupported: Default::default(),
            stop: stop.clone(),
        });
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
        shared.spawn(brokers::poll_loop(Arc::clone(&shared)));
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

impl GatewayState {
    /// Runs a task until the gateway stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.service
            .spawn_for_gateway(self.stop.clone().run_until_cancelled_owned(Box::pin(task)));
    }
}
