//! Raises the open file limit and derives connection limits from it.

use rustix::process::{Resource, getrlimit, setrlimit};

use super::slots::Slots;

/// Descriptors that are not for clients: connections of peers and of health, files, maps and pipes.
pub const RESERVED: u64 = (PEER_CONNECTIONS_MAX + HTTP_CONNECTIONS_MAX) as u64 + 128;
/// Most connections of peers without data shards. Each member has up to six.
pub const PEER_CONNECTIONS_MAX: usize = 192;
/// Most connections for health over HTTP. One that uses the HTTP API counts as a client's instead.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// With fewer, a node says that it has few.
const FEW: u64 = 4096;

// A common bound is 1024, and clients need some of them.
const _: () = assert!(RESERVED < 512);

/// What each replica of a data shard adds: connections that it accepts, and all its descriptors.
const PER_REPLICA: (usize, usize) = (12, 48);
/// The same for each node of a cluster with data shards.
const PER_NODE: (usize, usize) = (2, 4);

/// Divides a node's descriptors between its clients and its replicas.
pub(crate) struct Budget {
    pub(crate) clients: Slots,
    pub(crate) peers: Slots,
    pub(crate) clients_max: usize,
    /// Descriptors beyond [`RESERVED`] and those of the clients.
    pub(crate) spare: usize,
}

impl Budget {
    /// Makes room for this many replicas of data shards, and other nodes.
    pub(crate) fn fit(&self, replicas: usize, nodes: usize) {
        self.peers
            .resize(PEER_CONNECTIONS_MAX + replicas * PER_REPLICA.0 + nodes * PER_NODE.0);
        let lacking = (replicas * PER_REPLICA.1 + nodes * PER_NODE.1).saturating_sub(self.spare);
        // The figures are worst cases, so clients keep a quarter.
        self.clients.resize(
            self.clients_max
                .saturating_sub(lacking)
                .max(self.clients_max / 4),
        );
    }
}

/// Raises the bound on descriptors as far as the system lets, and returns it.
pub fn raise() -> u64 {
    let mut limits = getrlimit(Resource::Nofile);
    let before = limits.current;
    let hard = limits.maximum;
    limits.current = hard;
    if before != hard
        && let Err(e) = setrlimit(Resource::Nofile, limits)
    {
        tracing::warn!("failed to raise the open file limit: {e}");
    }
    let now = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    if now < FEW {
        tracing::warn!(
            open_files_max = now,
            "the open file limit is low and restricts connections; raise the hard limit (ulimit -Hn, \
             LimitNOFILE=)"
        );
    }
    now
}

/// How many connections of clients each of `nodes` in this process may have, if it is to have `wanted`.
pub fn for_clients(wanted: usize, descriptors: u64, nodes: u64) -> usize {
    let each = (descriptors / nodes.max(1)).saturating_sub(RESERVED);
    wanted
        .min(usize::try_from(each).unwrap_or(usize::MAX))
        .max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_connection_limit_is_capped_by_the_unreserved_file_descriptors() {
        assert_eq!(for_clients(4096, 1024, 1), 1024 - RESERVED as usize);
        assert_eq!(for_clients(4096, 1 << 20, 3), 4096);
        assert_eq!(for_clients(4096, 100, 1), 1);
    }

    #[test]
    fn soft_descriptor_limit_is_raised_to_the_hard_limit() {
        let raised = raise();
        let limits = getrlimit(Resource::Nofile);
        assert_eq!(Some(raised), limits.current);
        assert_eq!(limits.current, limits.maximum);
    }
}
