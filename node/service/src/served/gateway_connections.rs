//! The connections that the cluster's gateways have reported to this leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A client's connection to a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayConnection {
    /// `amqp`, `mqtt` or `stomp`.
    pub protocol: &'static str,
    /// MQTT's client id, or the name that another client gave itself.
    pub name: String,
    /// The user's name; empty if the cluster has no users.
    pub user: String,
    /// When this leader learned of the connection, in Unix milliseconds.
    pub since_ms: u64,
}

/// The connections by namespace and serial number.
#[derive(Clone, Default)]
pub(crate) struct Registry(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last_serial: u64,
    open: BTreeMap<(String, u64), GatewayConnection>,
}

/// Keeps a connection in the list until it is dropped.
pub struct Listed {
    registry: Registry,
    key: (String, u64),
}

impl Registry {
    pub(crate) fn add(&self, namespace: &str, connection: GatewayConnection) -> Listed {
        let mut state = self.0.lock();
        state.last_serial += 1;
        let key = (namespace.to_owned(), state.last_serial);
        state.open.insert(key.clone(), connection);
        Listed {
            registry: self.clone(),
            key,
        }
    }

    /// Calls `visit` with each connection of a namespace and its serial number, oldest first.
    pub(crate) fn visit(&self, namespace: &str, mut visit: impl FnMut(u64, &GatewayConnection)) {
        let state = self.0.lock();
        let all = (namespace.to_owned(), 0)..=(namespace.to_owned(), u64::MAX);
        for ((_, serial), connection) in state.open.range(all) {
            visit(*serial, connection);
        }
    }

    /// The number of connections, by protocol.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for connection in self.0.lock().open.values() {
            *counts.entry(connection.protocol).or_default() += 1;
        }
        counts
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.registry.0.lock().open.remove(&self.key);
    }
}
