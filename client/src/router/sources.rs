//! The connections on which a client asks who has replaced a silent leader.
//!
//! Sometimes a load balancer is the client's only way into the cluster. That happens if the client
//! is outside the cluster's network, or while DNS still caches a new pod's name as missing. The
//! client then opens spare connections to the load balancer, to reach other nodes through it.

use std::collections::btree_map::Entry;
use std::time::Duration;

use tokio::time::Instant;

use super::ShardRouter;
use super::members::{fetch_members, leader_of, members_within};
use crate::connect::{Address, channel};

/// The number of spare connections through a load balancer. One is not enough, because it may lead
/// to the same silent node.
const SPARES: usize = 3;
/// How long a new leader has to answer on its own address. After that, calls are forwarded to it
/// through another node.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(150);

/// Identifies a spare connection: its address and its index.
pub(super) type Spare = (Address, usize);

pub(super) enum Source {
    Node(Address),
    Spare(Spare),
}

impl Source {
    pub(super) fn spares(address: &Address) -> impl Iterator<Item = Self> {
        (0..SPARES).map(|number| Self::Spare((address.clone(), number)))
    }
}

impl ShardRouter {
    /// Asks a node or a spare connection who the leader is. A spare that does not answer is
    /// replaced.
    pub(super) async fn leader_reported_by(&self, source: &Source) -> Option<Address> {
        let spare = match source {
            Source::Node(address) => return leader_of(&self.members_at(address).await?),
            Source::Spare(spare) => spare,
        };
        let (channel, made) = match self.known.lock().spares.entry(spare.clone()) {
            Entry::Occupied(open) => open.get().clone(),
            Entry::Vacant(free) => {
                let channel = channel(&spare.0, &self.connector, &self.headers).ok()?;
                free.insert((channel, Instant::now())).clone()
            }
        };
        let answer = fetch_members(channel).await;
        if answer.is_none() {
            self.known
                .lock()
                .spares
                .retain(|key, open| key != spare || open.1 != made);
        }
        leader_of(&answer?)
    }

    pub(super) async fn can_reach(&self, node: &Address) -> bool {
        let Ok((direct, _)) = self.channel(node) else {
            return false;
        };
        members_within(DIRECT_TIMEOUT, direct).await.is_some()
    }

    /// The address for the next calls: the new leader or, if that is unreachable, the spare
    /// connection that named it.
    pub(super) async fn route_to(&self, leader: Address, source: &Source) -> Address {
        let Source::Spare(spare) = source else {
            return leader;
        };
        if self.can_reach(&leader).await {
            return leader;
        }
        self.request_forwarding(&leader);
        let mut known = self.known.lock();
        if let Some((channel, _)) = std::mem::take(&mut known.spares).remove(spare) {
            known
                .channels
                .insert(spare.0.clone(), (channel, Instant::now()));
        }
        spare.0.clone()
    }
}
