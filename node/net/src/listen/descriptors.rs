//! Raises the open file limit and derives connection limits from it.

use rustix::process::{Resource, getrlimit, setrlimit};

use super::slots::Slots;

/// Descriptors that clients cannot use: for peer and health connections, files, maps and pipes.
pub const RESERVED: u64 = (PEER_CONNECTIONS_MAX + HTTP_CONNECTIONS_MAX) as u64 + 128;
/// The limit on peer connections without data shards. Each member opens up to six.
pub const PEER_CONNECTIONS_MAX: usize = 192;
/// The limit on HTTP connections for health checks. A connection that uses the HTTP API counts as a
/// client connection instead.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// Below this open file limit, the node logs a warning.
const LOW_OPEN_FILES: u64 = 4096;

// The reserve must leave enough descriptors for clients under the common open file limit of 1024.
const _: () = assert!(RESERVED < 512);

/// What each data shard replica needs: (inbound peer connections, total file descriptors).
const PER_REPLICA: (usize, usize) = (12, 48);
/// What each other node needs in a cluster with data shards: (inbound peer connections, total file
/// descriptors).
const PER_NODE: (usize, usize) = (2, 4);

/// Divides a node's descriptors between its clients and its replicas.
pub struct Budget {
    /// The slots that limit the number of client connections.
    pub clients: Slots,
    /// The slots that limit the number of connections from other nodes.
    pub peers: Slots,
    /// The configured limit of client connections.
    pub clients_max: usize,
    /// The descriptors left over after [`RESERVED`] and the client connections.
    pub spare: usize,
}

impl Budget {
    /// Resizes the connection limits for this many data shard replicas and other nodes.
    pub fn resize_for(&self, replicas: usize, nodes: usize) {
        self.peers
            .resize(PEER_CONNECTIONS_MAX + replicas * PER_REPLICA.0 + nodes * PER_NODE.0);
        let lacking = (replicas * PER_REPLICA.1 + nodes * PER_NODE.1).saturating_sub(self.spare);
        // Clients always keep at least a quarter of their connection limit. The descriptor
        // estimates are worst cases, so replicas and nodes usually need less.
        self.clients.resize(
            self.clients_max
                .saturating_sub(lacking)
                .max(self.clients_max / 4),
        );
    }
}

/// Raises the open file limit as far as the system allows, and returns it.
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
    if now < LOW_OPEN_FILES {
        tracing::warn!(
            open_files_max = now,
            "the open file limit is low and restricts connections; raise the hard limit (ulimit -Hn, \
             LimitNOFILE=)"
        );
    }
    now
}

/// The client connection limit for each of the `nodes` in this process: `wanted`, capped by the
/// available descriptors.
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
