//! Decides whether a leader that has gone silent has been replaced, or is only slow or idle.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_proto::v1::MembersResponse;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::members::{fetch_members, leader_of, members_within};
use super::sources::Source;
use super::{HEDGE, Leader, ShardRouter};
use crate::connect::Address;
use crate::silence::{ELECTION_POLL_INTERVAL, SILENCE};

/// How long a leader may take to answer on a connection that may just be congested.
const CONGESTED_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the other nodes are asked while a call is slow.
const SLOW_CALL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often to ask a forwarding node who the leader is, while a stream through it is idle. The
/// forwarding node answers even if the leader is frozen.
const FORWARDER_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// One task that watches a leader on behalf of all idle streams to it, so that each check does not
/// wake every stream. The task stops when the last stream drops the watch.
pub(super) struct LeaderWatch {
    leader: Leader,
    replaced: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

/// What the other nodes report about a silent leader.
enum PeerReport {
    Moved,
    StillLeader,
    NoLeader,
}

/// A silent node: the address that the client uses for it, and the one that it advertises.
#[derive(Clone, Copy)]
struct Suspect<'a> {
    address: &'a Address,
    advertised: Option<&'a Address>,
}

impl Suspect<'_> {
    fn has_address(self, other: &Address) -> bool {
        other == self.address || Some(other) == self.advertised
    }
}

impl ShardRouter {
    /// Asks the other nodes whether one of them leads in place of `current`, which has gone silent.
    pub(crate) async fn leader_changed(&self, current: &Leader) -> bool {
        // The other nodes may be unreachable too, so a forwarding node is asked first.
        if current.behind.is_some()
            && let Ok((channel, made)) = self.channel(&current.address)
            && let Some(answer) = fetch_members(channel).await
        {
            let has_moved = current.forwards_to_another(&answer);
            if let Some(leader) = leader_of(&answer).filter(|_| has_moved)
                && !self.can_reach(&leader).await
            {
                self.request_forwarding(&leader);
            }
            return has_moved || made != current.channel_made;
        }
        let suspect = Suspect {
            address: &current.address,
            advertised: current.advertised.as_ref(),
        };
        let reconnected = async {
            match self.ask_peers_for_leader(suspect).await {
                PeerReport::Moved => true,
                PeerReport::NoLeader => false,
                PeerReport::StillLeader => self.needs_new_connection(current).await,
            }
        };
        // Probing a silent node takes a second, during which the others may elect a new leader.
        let elected = async {
            sleep(ELECTION_POLL_INTERVAL).await;
            self.await_successor(suspect, ELECTION_POLL_INTERVAL).await;
        };
        tokio::select! {
            biased;
            moved = Box::pin(reconnected) => moved,
            () = Box::pin(elected) => true,
        }
    }

    /// Runs an attempt at `address` for at most `limit`, but stops early if the other nodes name a
    /// new leader. This matters because the caller doubles `limit` after each timeout, so a frozen
    /// leader would cause ever longer waits.
    pub(super) async fn run_until_leader_replaced<T>(
        &self,
        address: &Address,
        limit: Duration,
        is_repeated: bool,
        mut attempt: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let undisturbed = limit.min(if is_repeated { HEDGE } else { SILENCE });
        if let Ok(done) = timeout(undisturbed, &mut attempt).await {
            return Some(done);
        }
        tokio::select! {
            biased;
            done = timeout(limit - undisturbed, attempt) => done.ok(),
            () = self.await_replacement(address) => None,
        }
    }

    // Resolves when the other nodes name a leader other than `address`. The future is boxed, so
    // that it is compiled once and does not enlarge every call.
    fn await_replacement<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let advertised = self.known.lock().advertised.clone();
            // Without the silent node's advertised address, the client cannot tell whether the
            // others name a new leader or that same node.
            let Some(advertised) = &advertised else {
                return pending().await;
            };
            let suspect = Suspect {
                address,
                advertised: Some(advertised),
            };
            // Thousands of calls may be slow at once, so one polls for the new leader and the rest
            // reuse its result.
            let since = Instant::now();
            let mut found = self.successor.lock().await;
            if !found
                .as_ref()
                .is_some_and(|(at, leader)| *at >= since && !suspect.has_address(leader))
            {
                let leader = self.await_successor(suspect, SLOW_CALL_POLL_INTERVAL).await;
                *found = Some((Instant::now(), leader));
            }
        })
    }

    /// Resolves when a node names a leader other than `suspect`. Each address is polled
    /// independently: one may be a second address of the silent node, and must not delay the rest.
    async fn await_successor(&self, suspect: Suspect<'_>, interval: Duration) -> Address {
        let poll = |other: Source| async move {
            loop {
                if let Some(leader) = self
                    .leader_reported_by(&other)
                    .await
                    .filter(|leader| !suspect.has_address(leader))
                {
                    return (other, leader);
                }
                sleep(interval).await;
            }
        };
        let mut polls = FuturesUnordered::new();
        for other in self.other_sources(suspect) {
            polls.push(poll(other));
        }
        let Some((source, leader)) = polls.next().await else {
            return pending().await;
        };
        self.record_new_leader(suspect, &source, leader.clone())
            .await;
        leader
    }

    fn other_sources(&self, suspect: Suspect<'_>) -> Vec<Source> {
        let known = self.known.lock();
        let nodes = known
            .addresses
            .iter()
            .filter(|other| !suspect.has_address(other));
        let mut sources = Vec::from_iter(nodes.cloned().map(Source::Node));
        let may_be_balancer = suspect.advertised != Some(suspect.address)
            && known.addresses[..known.given].contains(suspect.address);
        if may_be_balancer && !sources.is_empty() {
            sources.extend(Source::spares(suspect.address));
        }
        sources
    }

    async fn record_new_leader(&self, suspect: Suspect<'_>, source: &Source, leader: Address) {
        let next = self.route_to(leader, source).await;
        self.record_failure(suspect.address, Some(next), "stopped responding".into());
    }

    async fn ask_peers_for_leader(&self, suspect: Suspect<'_>) -> PeerReport {
        let others = self.other_sources(suspect);
        // If there is no other node to ask, assume that the leader is unchanged. Only a new
        // connection could reveal a change.
        let mut leads_on = others.is_empty();
        let mut asking = FuturesUnordered::new();
        for other in others {
            asking.push(async move { (self.leader_reported_by(&other).await, other) });
        }
        while let Some((leader, source)) = asking.next().await {
            match leader {
                Some(leader) if suspect.has_address(&leader) => leads_on = true,
                Some(leader) => {
                    self.record_new_leader(suspect, &source, leader).await;
                    return PeerReport::Moved;
                }
                None => {}
            }
        }
        if leads_on {
            PeerReport::StillLeader
        } else {
            PeerReport::NoLeader
        }
    }

    /// Whether the stream must reconnect: the leader responds, but only on a connection newer than
    /// the stream's.
    async fn needs_new_connection(&self, current: &Leader) -> bool {
        if let Ok((channel, made)) = self.channel(&current.address)
            && members_within(CONGESTED_TIMEOUT, channel).await.is_some()
        {
            return made != current.channel_made;
        }
        self.drop_old_channel(&current.address) && self.members_at(&current.address).await.is_some()
    }

    /// Watches the leader of an idle stream, and resolves when it has been replaced. A leader that
    /// still responds is kept, whatever other nodes report.
    pub(crate) async fn await_leader_change(self: Arc<Self>, current: &Leader) {
        let watch = self.get_or_start_watch(current);
        watch.replaced.cancelled().await;
    }

    fn get_or_start_watch(self: &Arc<Self>, current: &Leader) -> Arc<LeaderWatch> {
        let latest = &mut self.known.lock().leader_watch;
        let is_usable = |it: &Arc<LeaderWatch>| {
            it.leader.has_same_route(current) && !it.replaced.is_cancelled()
        };
        // If the leader's advertised address is known now, do not reuse a watch that was started
        // without it. That watch would recognise fewer reports about the leader.
        let is_informed =
            |it: &Arc<LeaderWatch>| it.leader.advertised.is_some() || current.advertised.is_none();
        if let Some(watch) = latest.upgrade().filter(is_usable).filter(is_informed) {
            return watch;
        }
        let replaced = CancellationToken::new();
        let guard = replaced.clone().drop_guard();
        let router = Arc::clone(self);
        let leader = current.clone();
        let task = tokio::spawn(async move {
            router.poll_until_replaced(&leader).await;
            drop(guard);
        });
        let watch = Arc::new(LeaderWatch {
            leader: current.clone(),
            replaced,
            _task: AbortOnDropHandle::new(task),
        });
        *latest = Arc::downgrade(&watch);
        watch
    }

    async fn poll_until_replaced(&self, current: &Leader) {
        let interval = if current.behind.is_some() {
            FORWARDER_POLL_INTERVAL
        } else {
            SILENCE
        };
        loop {
            let next_at = Instant::now() + interval;
            if self.still_answers(current).await {
                sleep_until(next_at).await;
            } else if self.leader_changed(current).await {
                return;
            } else {
                sleep(ELECTION_POLL_INTERVAL).await;
            }
        }
    }

    /// Whether the stream's connection works, and still leads to the same leader.
    async fn still_answers(&self, current: &Leader) -> bool {
        match self.channel(&current.address) {
            Ok((channel, made)) if made == current.channel_made => {
                let answer = fetch_members(channel).await;
                answer.is_some_and(|answer| !current.forwards_to_another(&answer))
            }
            _ => false,
        }
    }
}

impl Leader {
    fn has_same_route(&self, other: &Self) -> bool {
        self.address == other.address
            && self.channel_made == other.channel_made
            && self.behind == other.behind
    }

    /// Whether this node forwards calls, and its answer names a new leader.
    fn forwards_to_another(&self, answer: &MembersResponse) -> bool {
        self.behind
            .as_ref()
            .zip(leader_of(answer))
            .is_some_and(|(behind, leader)| *behind != leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::TcpConnector;
    use crate::credentials::Credentials;
    use crate::random::SystemRandom;

    #[tokio::test]
    async fn streams_to_one_leader_share_a_watch_whatever_address_it_advertises() {
        let address = |text| Address::parse(text).unwrap();
        let router = Arc::new(ShardRouter::new(
            vec![address("127.0.0.1:1")],
            Arc::new(TcpConnector),
            Credentials::default(),
            Arc::new(SystemRandom),
        ));
        let channel_made = Instant::now();
        let watch = |used, advertised: Option<&'static str>| {
            router.get_or_start_watch(&Leader {
                lane: (0, 0),
                is_local: true,
                address: address(used),
                channel_made,
                behind: None,
                advertised: advertised.map(address),
            })
        };
        // The test never yields, so the watch tasks never connect to these addresses.
        let first = watch("127.0.0.1:1", Some("localhost:1"));
        assert!(Arc::ptr_eq(&first, &watch("127.0.0.1:1", None)));
        assert!(!Arc::ptr_eq(&first, &watch("127.0.0.1:2", None)));
    }
}
