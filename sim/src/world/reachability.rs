//! Decides whether a simulated connection attempt succeeds, is refused or gets no response.
//!
//! The underlying network simulator, Turmoil, reports a lost SYN as a refusal, whereas real TCP
//! retransmits it. The difference matters: a follower starts an election immediately if the leader
//! refuses connections, but waits for a timeout if the leader is silent.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

/// The delay before retrying an unanswered connection attempt, like TCP's first SYN retransmission.
pub(super) const RESEND: std::time::Duration = std::time::Duration::from_secs(1);

/// Which hosts can reach which, and which ports are listening.
#[derive(Debug, Default)]
pub(crate) struct Reach(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The links that are cut, as (source, destination).
    cut: BTreeSet<(usize, usize)>,
    /// How many faults make a firewall refuse connections, by source and destination.
    rejected: BTreeMap<(usize, usize), u32>,
    /// The ports that are listening, as (host, port).
    listening: BTreeSet<(usize, u16)>,
    /// Nodes that use their alternate ports.
    moved: BTreeSet<usize>,
}

/// A node's client and peer ports: the initial pair, and the alternate pair.
pub(super) const PORTS: [(u16, u16); 2] = [(7400, 7401), (7410, 7411)];

impl Reach {
    /// Switches the node to its other pair of ports from its next start on.
    pub(super) fn relocate(&self, node: usize) {
        let mut state = self.0.lock();
        if !state.moved.remove(&node) {
            state.moved.insert(node);
        }
    }

    /// The node's currently configured client and peer ports.
    pub(super) fn ports(&self, node: usize) -> (u16, u16) {
        PORTS[usize::from(self.0.lock().moved.contains(&node))]
    }

    pub(super) fn set_cut(&self, from: usize, to: usize, cut: bool) {
        let mut state = self.0.lock();
        if cut {
            state.cut.insert((from, to));
        } else {
            state.cut.remove(&(from, to));
        }
    }

    pub(super) fn set_rejected(&self, from: usize, to: usize, rejected: bool) {
        let mut state = self.0.lock();
        let count = state.rejected.entry((from, to)).or_default();
        *count = if rejected {
            *count + 1
        } else {
            count.saturating_sub(1)
        };
    }

    pub(super) fn set_listening(&self, host: usize, port: u16, listening: bool) {
        let mut state = self.0.lock();
        if listening {
            state.listening.insert((host, port));
        } else {
            state.listening.remove(&(host, port));
        }
    }

    /// Whether a failed connection attempt was refused, as opposed to lost.
    pub(super) fn refuses(&self, from: usize, to: usize, port: u16) -> bool {
        let state = self.0.lock();
        if state
            .rejected
            .get(&(from, to))
            .is_some_and(|count| *count > 0)
        {
            return true;
        }
        let silent = state.cut.contains(&(from, to)) || state.cut.contains(&(to, from));
        !silent && !state.listening.contains(&(to, port))
    }
}

#[cfg(test)]
mod tests {
    use super::Reach;

    #[test]
    fn only_a_reachable_host_without_a_listener_refuses_connections() {
        let reach = Reach::default();
        assert!(reach.refuses(0, 1, 7400));
        reach.set_listening(1, 7400, true);
        assert!(!reach.refuses(0, 1, 7400), "its first segment was lost");
        assert!(reach.refuses(0, 1, 7401));
        reach.set_listening(1, 7400, false);
        for (from, to) in [(0, 1), (1, 0)] {
            reach.set_cut(from, to, true);
            assert!(!reach.refuses(0, 1, 7400));
            reach.set_cut(from, to, false);
        }
        assert!(reach.refuses(0, 1, 7400));
        reach.set_listening(1, 7400, true);
        reach.set_cut(0, 1, true);
        reach.set_rejected(0, 1, true);
        assert!(reach.refuses(0, 1, 7400) && !reach.refuses(1, 0, 7400));
    }
}
