//! Sends each call to its shard. Every shard has a [`ShardRouter`] with connections of its own, so
//! a stalled shard delays no other.
//!
//! A namespace is assumed to be in shard 0 until a node answers `WRONG_SHARD`.
//!
//! A server limits the number of streams per connection, and each partition needs its own streams.
//! So the partitions of a shard are spread over several routers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_terms::partitions::split;
use tokio::time::Instant;
use tonic::Status;

use crate::backoff::Backoff;
use crate::connect::{Address, Channel};
use crate::credentials::Credentials;
use crate::error::{Error, Reason};
use crate::random::Random;
use crate::router::{ATTEMPT_FIRST, Failed, Lane, Leader, LeaderResponse, Link, ShardRouter};

/// How many partitions share one router, and therefore one connection.
const PARTITIONS_PER_LANE: u32 = 32;

/// The destination of a router's calls.
#[derive(Clone)]
pub(crate) enum Target {
    Namespace(Arc<str>),
    Shard(u32),
}

/// Routes calls for one target. All routers of a [`crate::Client`] share what they have learned.
pub(crate) struct Router {
    shared: Arc<RoutingTable>,
    target: Target,
}

struct RoutingTable {
    first: Arc<ShardRouter>,
    others: Mutex<BTreeMap<Lane, Arc<ShardRouter>>>,
    /// The namespaces that are known to be in other shards.
    homes: Mutex<BTreeMap<Arc<str>, Lane>>,
}

impl Router {
    pub(crate) fn new(first: ShardRouter, target: Target) -> Self {
        let shared = RoutingTable {
            first: Arc::new(first),
            others: Mutex::default(),
            homes: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            target,
        }
    }

    /// A router of the same client for another target.
    pub(crate) fn to(&self, target: Target) -> Self {
        Self {
            shared: self.shared.clone(),
            target,
        }
    }

    /// A router to the same cluster with other credentials.
    pub(crate) fn with_credentials(&self, credentials: Credentials) -> Self {
        Self::new(
            self.shared.first.sibling((0, 0), credentials),
            self.target.clone(),
        )
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        self.shared.first.credentials()
    }

    pub(crate) fn random(&self) -> &dyn Random {
        self.shared.first.random()
    }

    /// Calls the leader until the call succeeds, fails permanently, or `deadline` passes.
    pub(crate) async fn call<T, F, Fut>(
        &self,
        deadline: Instant,
        attempt: F,
    ) -> Result<LeaderResponse<T>, Failed>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        self.call_with_link(deadline, ATTEMPT_FIRST, |channel, _| attempt(channel))
            .await
    }

    /// Like [`Router::call`], with a custom timeout for the first attempt. Each attempt also gets
    /// the [`Link`] that identifies its channel, for attempts that keep a stream open on it.
    pub(crate) async fn call_with_link<T, F, Fut>(
        &self,
        deadline: Instant,
        attempt_timeout: Duration,
        attempt: F,
    ) -> Result<LeaderResponse<T>, Failed>
    where
        F: Fn(Channel, Link) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let mut backoff = None;
        let mut maybe_applied = false;
        loop {
            let failed = match self
                .current_router()
                .call(deadline, attempt_timeout, &attempt)
                .await
            {
                Ok(led) => {
                    self.refresh_members_periodically();
                    return Ok(led);
                }
                Err(failed) => failed,
            };
            maybe_applied |= failed.maybe_applied;
            if !self.learn_shard(&failed.error) {
                return Err(Failed {
                    maybe_applied,
                    ..failed
                });
            }
            // Back off from the second `WRONG_SHARD` on, because nodes disagree while a namespace's
            // move propagates.
            match &mut backoff {
                None => backoff = Some(Backoff::new()),
                Some(backoff) => {
                    tokio::time::sleep_until(
                        deadline.min(Instant::now() + backoff.wait(self.random())),
                    )
                    .await
                }
            }
        }
    }

    /// Sends a read-only call to any node that responds, or just to `only` if that is set.
    pub(crate) async fn call_any<T, F, Fut>(
        &self,
        only: Option<Address>,
        deadline: Instant,
        attempt: F,
    ) -> Result<T, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        self.current_router()
            .call_any(only, deadline, attempt)
            .await
            .inspect(|_| self.refresh_members_periodically())
    }

    /// Calls every known node once, and returns the successful answers.
    pub(crate) async fn call_each<T, F, Fut>(
        &self,
        attempt_timeout: Duration,
        attempt: F,
    ) -> Vec<(Address, T)>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        self.current_router()
            .call_each(attempt_timeout, attempt)
            .await
    }

    /// Records that a stream to `leader` ended. `now_at` is the new leader's address, if the node
    /// named one.
    pub(crate) fn record_stream_end(
        &self,
        leader: &Leader,
        now_at: Option<Address>,
        answer: String,
    ) {
        self.router_for(leader.lane)
            .record_stream_end(leader, now_at, answer);
    }

    /// Asks the other nodes whether one of them has replaced `current`, which has gone silent.
    pub(crate) async fn leader_changed(&self, current: &Leader) -> bool {
        self.router_for(current.lane).leader_changed(current).await
    }

    /// Watches the leader of an idle stream, and resolves when it has been replaced.
    pub(crate) async fn await_leader_change(&self, current: &Leader) {
        self.router_for(current.lane)
            .await_leader_change(current)
            .await;
    }

    /// The error for a leader search that began at `started` and failed.
    pub(crate) fn no_leader_error(&self, started: Instant) -> Error {
        self.current_router().no_leader_error(started)
    }

    /// Starts refreshing the member list. Call it only after a request has succeeded; otherwise the
    /// refresh would retry a wrong password forever. This also refreshes the client's initial
    /// `ShardRouter`, because new routers copy their addresses from it.
    fn refresh_members_periodically(&self) {
        self.shared.first.refresh_members_periodically();
        self.current_router().refresh_members_periodically();
    }

    fn current_router(&self) -> Arc<ShardRouter> {
        self.router_for(match &self.target {
            Target::Shard(id) => (*id, 0),
            Target::Namespace(name) => {
                let home = self.shared.homes.lock().get(name).copied();
                home.unwrap_or_else(|| (0, split(name).1.unwrap_or(0) / PARTITIONS_PER_LANE))
            }
        })
    }

    fn router_for(&self, lane: Lane) -> Arc<ShardRouter> {
        let RoutingTable { first, others, .. } = &*self.shared;
        if lane == (0, 0) {
            return first.clone();
        }
        let new = || Arc::new(first.sibling(lane, first.credentials().clone()));
        others.lock().entry(lane).or_insert_with(new).clone()
    }

    /// If `error` is `WRONG_SHARD` and names the namespace's shard, records that shard and returns
    /// true.
    fn learn_shard(&self, error: &Error) -> bool {
        let (Target::Namespace(name), Error::Refused(refusal)) = (&self.target, error) else {
            return false;
        };
        let shard = refusal
            .details
            .get("shard")
            .filter(|_| refusal.reason == Reason::WrongShard);
        let Some(shard) = shard.and_then(|id| id.parse().ok()) else {
            return false;
        };
        let mut homes = self.shared.homes.lock();
        if homes.get(name).is_none_or(|(known, _)| *known != shard) {
            // Assign partitions to routers in the order they are found. Dividing by partition
            // number would not fill the routers, since a shard may hold only every 64th partition.
            let neighbours = homes
                .iter()
                .filter(|(other, home)| home.0 == shard && other.contains('@'));
            let lane = if name.contains('@') {
                neighbours.count() as u32 / PARTITIONS_PER_LANE
            } else {
                0
            };
            homes.insert(name.clone(), (shard, lane));
        }
        true
    }
}
