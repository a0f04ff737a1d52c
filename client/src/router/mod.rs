//! Leader discovery: routes calls to the leader, with redirects, retries and failover.

mod liveness;
mod members;
mod sources;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use futures::future::{OptionFuture, TryFutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use quorate_simpoint::buggify;
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::backoff::Backoff;
use crate::connect::{Address, Channel, Connector, Headers, channel};
use crate::credentials::Credentials;
use crate::error::{EndpointAnswer, Error, Reason};
use crate::random::Random;
use crate::redirects::Redirects;
use crate::status::{Verdict, classify, in_transit_error};
use members::fetch_members;

/// Timeout of the first attempt, so that a hung node cannot use up a whole call. It doubles after
/// each timeout, since the cluster may just be slow.
pub(crate) const ATTEMPT_FIRST: Duration = Duration::from_secs(1);
/// Maximum timeout of an attempt.
pub(crate) const ATTEMPT_MAX: Duration = Duration::from_secs(8);
/// Delay after which a call that any node can serve is also sent to the next node.
const HEDGE: Duration = Duration::from_millis(250);
/// Redirects that are followed without a pause before the client assumes an election.
const HOPS_MAX: u32 = 2;

/// Routes calls to the leader of one shard.
pub(crate) struct ShardRouter {
    connector: Arc<dyn Connector>,
    headers: Headers,
    lane: Lane,
    random: Arc<dyn Random>,
    known: Mutex<KnownNodes>,
    learning: Once,
    /// The new leader that a slow call last found, and when. A call holds the lock while it looks
    /// for a new leader.
    successor: tokio::sync::Mutex<Option<(Instant, Address)>>,
}

struct KnownNodes {
    /// Endpoints given by the user first, then members as they become known.
    addresses: Vec<Address>,
    /// How many of `addresses` are endpoints that the user configured.
    given: usize,
    channels: BTreeMap<Address, TimedChannel>,
    spares: BTreeMap<sources::Spare, TimedChannel>,
    answers: BTreeMap<Address, String>,
    leader: Option<Address>,
    /// Index of the next address to try when no leader is known.
    next: usize,
    /// The leader from which the member list was last requested.
    members_from: Option<Address>,
    /// The advertised address of `members_from`. Behind a load balancer, the client uses a
    /// different one.
    advertised: Option<Address>,
    leader_watch: Weak<liveness::LeaderWatch>,
}

/// What one call has learned from its failed attempts.
#[derive(Default)]
struct Search {
    maybe_applied: bool,
    /// Redirects followed since the last backoff.
    hops: u32,
    /// The last retryable error, if it came from a busy node.
    busy: Option<String>,
    /// The last redirect: the node that sent it, and the leader that it named.
    redirect: Option<(Address, Address)>,
}

/// A channel and its creation time.
type TimedChannel = (Channel, Instant);

/// Identifies a router: its shard, and its index among that shard's routers.
pub(crate) type Lane = (u32, u32);

/// Identifies a gRPC channel: its shard, its address and its creation time.
pub(crate) type Link = (u32, Address, Instant);

/// A response from the leader.
pub(crate) struct LeaderResponse<T> {
    pub(crate) value: T,
    /// The leader that sent it.
    pub(crate) leader: Leader,
}

/// A leader that responded, and the channel that it responded on. The address alone is not enough,
/// because another host may have taken it over since.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) lane: Lane,
    /// Whether the connection stays on this machine.
    pub(crate) is_local: bool,
    address: Address,
    channel_made: Instant,
    /// The real leader, if `address` only forwards to it.
    behind: Option<Address>,
    /// The advertised address of the node at `address`, if known.
    advertised: Option<Address>,
}

/// A call that failed, and whether one of its attempts may have taken effect.
pub(crate) struct Failed {
    pub(crate) error: Box<Error>,
    pub(crate) maybe_applied: bool,
}

impl Failed {
    fn new(error: Error, maybe_applied: bool) -> Self {
        Self {
            error: Box::new(error),
            maybe_applied,
        }
    }

    /// The error to report for a write. Even if the last attempt was rejected, an earlier one may
    /// have been applied.
    pub(crate) fn into_write_error(self) -> Error {
        // `SHARDS_LAGGING` already says that the change is committed.
        let is_known = self.error.reason() == Some(&Reason::ShardsLagging);
        if self.maybe_applied && !is_known {
            self.error.unknown()
        } else {
            *self.error
        }
    }
}

impl ShardRouter {
    pub(crate) fn new(
        addresses: Vec<Address>,
        connector: Arc<dyn Connector>,
        credentials: Credentials,
        random: Arc<dyn Random>,
    ) -> Self {
        let known = KnownNodes {
            given: addresses.len(),
            addresses,
            channels: BTreeMap::new(),
            spares: BTreeMap::new(),
            answers: BTreeMap::new(),
            leader: None,
            next: 0,
            members_from: None,
            advertised: None,
            leader_watch: Weak::new(),
        };
        let headers = Headers {
            credentials,
            redirects: Redirects::default(),
            shard: 0,
        };
        Self {
            connector,
            headers,
            lane: (0, 0),
            random,
            known: Mutex::new(known),
            learning: Once::new(),
            successor: Default::default(),
        }
    }

    /// A router to a shard of the same cluster.
    pub(crate) fn sibling(&self, lane: Lane, credentials: Credentials) -> Self {
        let known = self.known.lock();
        let mut sibling = Self::new(
            known.addresses.clone(),
            self.connector.clone(),
            credentials,
            self.random.clone(),
        );
        sibling.known.get_mut().given = known.given;
        sibling.headers.shard = lane.0;
        sibling.lane = lane;
        sibling
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.headers.credentials
    }

    pub(crate) fn random(&self) -> &dyn Random {
        &*self.random
    }

    /// Calls the leader until the call succeeds, fails permanently, or `deadline` passes. The first
    /// attempt times out after `attempt_timeout`.
    pub(crate) async fn call<T, F, Fut>(
        &self,
        deadline: Instant,
        attempt_timeout: Duration,
        attempt: F,
    ) -> Result<LeaderResponse<T>, Failed>
    where
        F: Fn(Channel, Link) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let transit = Mutex::new(None);
        let note = |status: &Status| {
            if let Some(error) = in_transit_error(status) {
                *transit.lock() = Some(Box::new(error));
            }
        };
        let attempt = |channel, link| attempt(channel, link).inspect_err(note);
        let result = self
            .call_with_retries(deadline, attempt_timeout, attempt)
            .await;
        let transit = transit.into_inner();
        // An `IN_TRANSIT` error proves that the request is committed. Report it instead of any
        // error from a later retry.
        result.map_err(|failed| Failed {
            error: transit.unwrap_or(failed.error),
            ..failed
        })
    }

    async fn call_with_retries<T, F, Fut>(
        &self,
        deadline: Instant,
        mut attempt_timeout: Duration,
        attempt: F,
    ) -> Result<LeaderResponse<T>, Failed>
    where
        F: Fn(Channel, Link) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let started = Instant::now();
        let mut backoff = Backoff::new();
        let mut search = Search::default();
        let mut asked = 0;
        let lane = self.lane;
        loop {
            let maybe_applied = search.maybe_applied;
            let (address, (channel, channel_made)) = self
                .pick_node()
                .map_err(|error| Failed::new(error, maybe_applied))?;
            let now = Instant::now();
            if now >= deadline {
                let error = self.timeout_error(started, search.busy);
                return Err(Failed::new(error, maybe_applied));
            }
            let link = (lane.0, address.clone(), channel_made);
            let limit = attempt_timeout.min(deadline - now);
            let result = self
                .run_until_leader_replaced(
                    &address,
                    limit,
                    maybe_applied,
                    pin!(attempt(channel, link)),
                )
                .await;
            if result.is_none() {
                attempt_timeout = (attempt_timeout * 2).min(ATTEMPT_MAX);
                self.drop_old_channel(&address);
                // An attempt that the deadline cut short must not hide why the earlier ones failed.
                if search.busy.is_some() && Instant::now() >= deadline {
                    let error = self.timeout_error(started, search.busy);
                    return Err(Failed::new(error, true));
                }
            }
            // Errors from a Quorate node carry details. An error without details came from the
            // transport.
            let is_silent = !matches!(&result, Some(Err(status)) if !status.details().is_empty());
            let referrer = search
                .redirect
                .take()
                .filter(|(_, to)| *to == address && is_silent)
                .map(|(from, _)| from);
            let verdict = match classify_attempt(result) {
                Ok(value) => {
                    return Ok(LeaderResponse {
                        value,
                        leader: self.leader_at(address, channel_made).await,
                    });
                }
                Err(verdict) => verdict,
            };
            asked += 1;
            let pause = self
                .prepare_retry(&mut search, &address, referrer, verdict)
                .map_err(|error| Failed::new(error, maybe_applied))?;
            // Try every node before backing off, so that a live one is found at once.
            if pause && (search.busy.is_some() || asked >= self.known.lock().addresses.len()) {
                asked = 0;
                search.hops = 0;
                tokio::time::sleep_until(
                    deadline.min(Instant::now() + backoff.wait(self.random())),
                )
                .await;
            }
        }
    }

    /// Records a failed attempt at `address` and chooses the next node. Returns whether a backoff
    /// may precede the retry, or the error if it is final. `referrer` is the node that redirected
    /// to `address`, if `address` was then unreachable.
    fn prepare_retry(
        &self,
        search: &mut Search,
        address: &Address,
        referrer: Option<Address>,
        verdict: Verdict,
    ) -> Result<bool, Error> {
        match verdict {
            Verdict::Final(error) => Err(error),
            Verdict::Redirect { leader, answer } => {
                search.hops += 1;
                search.redirect = leader.clone().map(|leader| (address.clone(), leader));
                // The node redirects to the address that was just used, so that address is probably
                // a load balancer. Ask the nodes to forward calls instead.
                if leader.as_ref() == Some(address) {
                    self.request_forwarding(address);
                }
                self.record_failure(address, leader.clone(), answer);
                Ok(leader.is_none_or(|leader| leader == *address || search.hops > HOPS_MAX))
            }
            Verdict::Retry {
                answer,
                applied,
                busy: overloaded,
            } => {
                search.maybe_applied |= applied;
                search.busy = overloaded.then(|| answer.clone());
                let forwarder = referrer.filter(|_| self.request_forwarding(address));
                let pause = forwarder.is_none();
                self.record_failure(
                    address,
                    overloaded.then(|| address.clone()).or(forwarder),
                    answer,
                );
                Ok(pause)
            }
        }
    }

    /// Sends a read-only call to any node that responds. A slow node's attempt keeps running while
    /// the next nodes are tried. If `only` is set, just that address is tried.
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
        let started = Instant::now();
        let mut backoff = Backoff::new();
        let mut attempt_timeout = ATTEMPT_FIRST;
        loop {
            let mut left: VecDeque<Address> = match &only {
                Some(only) => [only.clone()].into(),
                None => self.known.lock().addresses.iter().cloned().collect(),
            };
            let mut asking = FuturesUnordered::new();
            let mut next_at = Instant::now();
            while !left.is_empty() || !asking.is_empty() {
                tokio::select! {
                    biased;
                    Some((address, result)) = asking.next() => match classify_attempt(result) {
                        Ok(value) => return Ok(value),
                        Err(Verdict::Final(error)) => return Err(error),
                        Err(Verdict::Redirect { answer, .. } | Verdict::Retry { answer, .. }) => {
                            self.known.lock().answers.insert(address, answer);
                            next_at = Instant::now();
                        }
                    },
                    () = tokio::time::sleep_until(deadline) => {
                        return Err(self.timeout_error(started, None));
                    }
                    () = tokio::time::sleep_until(next_at), if !left.is_empty() => {
                        let Some(address) = left.pop_front() else { continue };
                        let call = timeout(attempt_timeout, attempt(self.channel(&address)?.0));
                        asking.push(async move { (address, call.await.ok()) });
                        next_at = Instant::now() + HEDGE;
                    }
                }
            }
            attempt_timeout = (attempt_timeout * 2).min(ATTEMPT_MAX);
            tokio::time::sleep(backoff.wait(self.random())).await;
        }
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
        let addresses = self.known.lock().addresses.clone();
        let mut calls = Vec::new();
        for address in addresses {
            let Ok((channel, _)) = self.channel(&address) else {
                continue;
            };
            let call = timeout(attempt_timeout, attempt(channel));
            calls.push(async move { Some((address, call.await.ok()?.ok()?)) });
        }
        futures::future::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Records that a stream to `leader` ended, and any new leader that the stream's node named.
    pub(crate) fn record_stream_end(
        &self,
        leader: &Leader,
        now_at: Option<Address>,
        answer: String,
    ) {
        self.record_failure(&leader.address, now_at, answer);
    }

    /// Drops the channel to a node, unless it is recent, so that the next call reconnects. Returns
    /// whether the channel was dropped.
    fn drop_old_channel(&self, address: &Address) -> bool {
        let mut known = self.known.lock();
        let is_old = known
            .channels
            .get(address)
            .is_some_and(|(_, made)| made.elapsed() >= ATTEMPT_FIRST);
        is_old && known.channels.remove(address).is_some()
    }

    /// The error for a leader search that began at `started` and failed.
    pub(crate) fn no_leader_error(&self, started: Instant) -> Error {
        let known = self.known.lock();
        let answers = known.addresses.iter().filter_map(|address| {
            let answer = match (known.answers.get(address)?, self.headers.shard) {
                (answer, 0) => answer.clone(),
                (answer, shard) => format!("{answer} (shard {shard})"),
            };
            Some(EndpointAnswer {
                endpoint: address.to_string(),
                answer,
            })
        });
        Error::NoLeader {
            waited: started.elapsed(),
            answers: answers.collect(),
        }
    }

    fn timeout_error(&self, started: Instant, busy: Option<String>) -> Error {
        match busy {
            Some(last) => Error::OutOfTime {
                waited: started.elapsed(),
                last,
            },
            None => self.no_leader_error(started),
        }
    }

    fn pick_node(&self) -> Result<(Address, TimedChannel), Error> {
        let address = {
            let mut known = self.known.lock();
            match known
                .leader
                .clone()
                .filter(|_| !buggify("client/router/forget"))
            {
                Some(leader) => leader,
                None => {
                    let address = known.addresses[known.next % known.addresses.len()].clone();
                    known.next = (known.next + 1) % known.addresses.len();
                    address
                }
            }
        };
        let made = self.channel(&address)?;
        Ok((address, made))
    }

    fn channel(&self, address: &Address) -> Result<TimedChannel, Error> {
        let mut known = self.known.lock();
        if let Some(made) = known.channels.get(address) {
            return Ok(made.clone());
        }
        let made = (
            channel(address, &self.connector, &self.headers)?,
            Instant::now(),
        );
        known.channels.insert(address.clone(), made.clone());
        Ok(made)
    }

    fn record_failure(&self, address: &Address, leader: Option<Address>, answer: String) {
        let mut known = self.known.lock();
        if let Some(leader) = &leader
            && !known.addresses.contains(leader)
        {
            known.addresses.push(leader.clone());
        }
        known.answers.insert(address.clone(), answer);
        // Another task may have found the new leader meanwhile, so forget only the node that
        // failed.
        if leader.is_some() || known.leader.as_ref() == Some(address) {
            known.leader = leader;
        }
    }

    /// Asks followers to forward calls to the leader at `address`. Returns whether that is a
    /// change.
    fn request_forwarding(&self, address: &Address) -> bool {
        let is_new = self.headers.redirects.set_unreachable(address.as_str());
        if is_new {
            // The endpoints that the user gave are the most likely to be reachable.
            let mut known = self.known.lock();
            known.next = 0;
            known.members_from = None;
        }
        is_new
    }

    /// Records that the node at `address` served a call, and returns that node as the leader.
    async fn leader_at(&self, address: Address, channel_made: Instant) -> Leader {
        let behind = self.record_success(&address).await;
        let advertised = self
            .known
            .lock()
            .advertised
            .clone()
            .filter(|_| behind.is_none());
        Leader {
            lane: self.lane,
            is_local: address.is_loopback() || self.connector.is_in_process(),
            address,
            channel_made,
            behind,
            advertised,
        }
    }

    /// Records that the node at `answered` served a call. If that node only forwards calls, returns
    /// the real leader's address.
    async fn record_success(&self, answered: &Address) -> Option<Address> {
        let channel = {
            let mut known = self.known.lock();
            known.leader = Some(answered.clone());
            known.answers.clear();
            let is_new = known.members_from.as_ref() != Some(answered);
            if is_new {
                known.members_from = Some(answered.clone());
                known.advertised = None;
            }
            known
                .channels
                .get(answered)
                .filter(|_| is_new)
                .map(|(channel, _)| channel.clone())
        };
        // Fetch the members while there is a leader, so that other nodes are known if it fails.
        if let Some(Some(answer)) =
            OptionFuture::from(channel.map(|channel| Box::pin(fetch_members(channel)))).await
        {
            self.adopt_members(&answer);
        }
        let behind = Address::parse(&self.headers.redirects.unreachable()?).ok()?;
        if behind != *answered && self.headers.redirects.take_probe() {
            let (channel, _) = self.channel(&behind).ok()?;
            let redirects = self.headers.redirects.clone();
            let address = behind.clone();
            // Probe the leader's own address in the background, because the probe may block until
            // its timeout.
            tokio::spawn(async move {
                fetch_members(channel)
                    .await
                    .map(|_| redirects.forget(address.as_str()))
            });
        }
        Some(behind)
    }
}

fn classify_attempt<T>(result: Option<Result<T, Status>>) -> Result<T, Verdict> {
    match result {
        Some(Ok(value)) => Ok(value),
        Some(Err(status)) => Err(classify(&status)),
        None => Err(Verdict::Retry {
            answer: "timed out".into(),
            applied: true,
            busy: false,
        }),
    }
}
