//! The budgets of a node's protocol gateways. Each namespace gets a fair share of every budget.

use crate::Budget;
use crate::upload::Uploads;

const MIB: usize = 1 << 20;
const PATTERN_THREADS: usize = 2;

/// Budgets for a protocol that calls the service once per request, such as Kafka's.
pub struct RequestBudgets {
    /// Memory for requests that are being handled.
    pub requests: Budget,
    /// Memory for requests that wait for messages.
    pub waiting: Budget,
    /// Memory for the data that connections send while they are throttled.
    pub read_ahead: Budget,
    /// Memory for responses. Responses that the service charges to its own send budget are not
    /// counted here.
    pub responses: Budget,
    /// Memory for the state of consumer groups.
    pub groups: Budget,
    /// Threads that compress, decompress or encode a large response.
    pub threads: Budget,
    /// Threads that compile or match a large pattern.
    pub pattern_threads: Budget,
}

impl RequestBudgets {
    /// The budgets of a node with this many worker threads.
    pub fn new(workers: usize) -> Self {
        Self {
            requests: Budget::new(256 * MIB),
            waiting: Budget::new(512 * MIB),
            read_ahead: Budget::new(128 * MIB),
            responses: Budget::new(256 * MIB),
            groups: Budget::new(256 * MIB),
            threads: Budget::new(workers.max(2)),
            pattern_threads: Budget::new(PATTERN_THREADS),
        }
    }
}

/// Budgets for gateways built on the Quorate client library, such as AMQP's. Clones share the
/// budgets.
#[derive(Clone, Debug)]
pub struct SessionBudgets {
    /// Memory and disk space for messages that are still arriving.
    pub uploads: Uploads,
    /// Memory for small publishes, held until they are stored.
    pub small: Budget,
    /// Memory for large publishes.
    pub large: Budget,
    /// Memory for open transactions.
    pub transactions: Budget,
    /// Memory for deliveries that are not yet written to their clients.
    pub deliveries: Budget,
}

impl SessionBudgets {
    /// The size of [`Self::deliveries`].
    pub const DELIVERY_BYTES: usize = 384 * MIB;
}

impl Default for SessionBudgets {
    fn default() -> Self {
        Self {
            uploads: Uploads::default(),
            small: Budget::new(96 * MIB),
            large: Budget::new(96 * MIB),
            transactions: Budget::new(256 * MIB),
            deliveries: Budget::new(Self::DELIVERY_BYTES),
        }
    }
}
