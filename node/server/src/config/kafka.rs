//! The addresses of the Kafka gateway.

use super::{Invalid, is_wildcard, split_addr};

/// Listeners for Kafka clients. Every node must have the same number of listeners, in the same
/// order. A client that connects to the nth listener is given the nth address of every node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaListeners {
    /// `host:port` to listen on.
    pub addrs: Vec<String>,
    /// `host:port` at which clients reach each listener, if that differs from its listen address.
    pub advertised: Vec<String>,
}

impl KafkaListeners {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        let is_unusable = |addr: &&String| {
            split_addr(addr).is_none_or(|(host, port)| is_wildcard(host) || port == 0)
        };
        let problem = match self.advertised.iter().find(is_unusable) {
            Some(addr) => format!("{addr:?} is not a host:port that clients can connect to"),
            None if [0, self.addrs.len()].contains(&self.advertised.len()) => return Ok(()),
            None => "needs one address for each of --kafka-addr".into(),
        };
        Err(Invalid {
            key: "advertise-kafka-addr",
            problem,
        })
    }

    /// The advertised address of the `nth` listener. A wildcard host is replaced by the host of
    /// `client_addr`.
    pub(crate) fn advertised(&self, nth: usize, port: u16, client_addr: &str) -> String {
        let own = split_addr(&self.addrs[nth]).filter(|(host, _)| !is_wildcard(host));
        let host = own
            .or_else(|| split_addr(client_addr))
            .map_or("localhost", |(host, _)| host);
        self.advertised
            .get(nth)
            .cloned()
            .unwrap_or_else(|| format!("{host}:{port}"))
    }
}
