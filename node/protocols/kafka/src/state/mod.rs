//! What the gateway keeps in memory. Nothing here handles a request or calls another node.

pub(crate) mod connection;
pub(crate) mod group;
pub(crate) mod loaded_groups;
pub(crate) mod offsets;
pub(crate) mod topics;
pub(crate) mod transactions;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_budget::node::RequestBudgets;
use quorate_service::Service;
use quorate_service::logs::brokers::Brokers;
use tokio_util::sync::CancellationToken;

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

/// The state that all connections share.
pub(crate) struct GatewayState {
    pub(crate) service: Service,
    pub(crate) config: Config,
    pub(crate) brokers: Arc<Brokers>,
    pub(crate) withheld: topics::Withheld,
    pub(crate) topics: topics::TopicCache,
    pub(crate) groups: loaded_groups::Slots,
    pub(crate) known_ends: Mutex<offsets::KnownEnds>,
    pub(crate) deadlines: transactions::Deadlines,
    pub(crate) announced: transactions::Announced,
    /// The API keys for which an unsupported version has already been logged.
    pub(crate) unsupported: Mutex<BTreeSet<i16>>,
    stop: CancellationToken,
}

impl GatewayState {
    pub(crate) fn new(
        service: Service,
        config: Config,
        brokers: Arc<Brokers>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            service,
            config,
            brokers,
            withheld: Default::default(),
            topics: Default::default(),
            groups: Default::default(),
            known_ends: Default::default(),
            deadlines: Default::default(),
            announced: Default::default(),
            unsupported: Default::default(),
            stop,
        }
    }

    pub(crate) fn budgets(&self) -> &RequestBudgets {
        self.service.request_budgets()
    }

    /// Runs a task until the gateway stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.service
            .spawn_for_gateway(self.stop.clone().run_until_cancelled_owned(Box::pin(task)));
    }
}
