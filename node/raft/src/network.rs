//! Outbound replication: implements openraft's network interface over the peer API.
//!
//! Each follower has one long-lived append stream. Heartbeats and votes use a separate connection
//! so that bulk data cannot delay them, and snapshots use a third.

mod abort_on_drop;
mod append_call;
mod greeting;
mod notices;
mod problem;
mod send_snapshot;
mod streams;
mod wire_form;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf, WatchReceiverOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::metrics::RaftServerMetrics;
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::async_runtime::watch::WatchReceiver as _;
use openraft::{AnyError, OptionalSend};
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::peer_client::PeerClient;
use quorate_simpoint::buggify;
use quorate_storage::log::Log;
use quorate_storage::state::State;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

use abort_on_drop::abortable;
use greeting::Greeting;
use notices::coalesce_commit_notices;
use problem::Problem;
use streams::{StreamItem, message_bytes, needs_purged_entries, until_deposed, until_reset};
use wire_form::{answer_from_wire, append_to_wire, network_error, rpc_error};

use crate::addresses::Addresses;
use crate::clocks::Clocks;
use crate::digest_check::{self, Comparison};
use crate::disk_policy::Report;
use crate::fatal::Fatal;
use crate::gate::Gate;
use crate::inflight_snapshots::InflightSnapshots;
use crate::meters::Meters;
use crate::peers::{self, Confirmed, Me};
use crate::reports::{Reports, clock_offset_ms, report_from_wire};
use crate::resets::Resets;
use crate::state_machine::SnapshotData;
use crate::transport::Transport;
use crate::types::{
    Node, Peer, Types, log_id_from_wire, log_id_to_wire, members_from_bytes, vote_from_wire,
    vote_to_wire,
};

/// How often to retry a follower that is restarting.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The first delay before resending a failed snapshot. It doubles each time, up to the maximum
/// below.
const SNAPSHOT_RETRY_INTERVAL: Duration = RETRY_INTERVAL;
const SNAPSHOT_RETRY_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How often to recheck a follower whose disk accepts no more data.
const STUCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for a follower whose disk accepts no more data. After this time the follower is
/// reported to openraft as unreachable, so that the log entries retained for it can be purged.
const STUCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens this replica's connections to the shard's other replicas.
pub struct Network {
    /// This node's identity.
    pub me: Me,
    /// The shard.
    pub shard: u32,
    /// Opens connections.
    pub transport: Arc<dyn Transport>,
    /// The source of the current membership; set once the replica has started.
    pub(crate) members: OnceLock<WatchReceiverOf<Types, RaftServerMetrics<Types>>>,
    /// The addresses of peers that have moved.
    pub(crate) addresses: Arc<Addresses>,
    /// What each follower has acknowledged.
    pub confirmed: Arc<Confirmed>,
    /// The local state, from which snapshots are read.
    pub state: State,
    /// The local log, to check what has been purged.
    pub log: Log,
    /// A snapshot transfer is aborted after this long without progress.
    pub snapshot_stall: Duration,
    /// The snapshot rate limit in bytes per second; 0 means unlimited.
    pub(crate) snapshot_rate: u64,
    /// The largest message that a peer accepts, in bytes.
    pub peer_message_bytes_max: usize,
    /// The snapshots that are being sent.
    pub under_way: Arc<InflightSnapshots>,
    /// The followers' disk reports.
    pub reports: Arc<Reports>,
    /// Ends a follower's replication streams when they keep the log from being purged.
    pub resets: Arc<Resets>,
    /// How long a disk report stays valid, and how long a log may make no progress before it counts
    /// as stalled.
    pub stuck: (Duration, Duration),
    /// The active version and the replica's stop signal.
    pub(crate) gate: Gate,
    pub(crate) meters: Arc<Meters>,
    /// The wall clock.
    pub(crate) wall_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The peers' wall clocks.
    pub(crate) clocks: Clocks,
    /// Compares the followers' state digests with this replica's.
    pub(crate) comparison: Comparison,
}

impl Network {
    /// Makes the heartbeat `request` ask for the follower's state digest. If the follower is known
    /// to have diverged, also adds the correct digest, which makes the follower stop.
    fn add_digest_request(&self, target: u64, request: &mut wire::AppendRequest) {
        request.checkpoint = self
            .comparison
            .checkpoint_to_request(digest_check::current_checkpoint(&self.state))
            .map(Into::into);
        request.differs = self.comparison.verdict_on(target).map(Into::into);
    }

    /// A peer's record in the effective membership. If the peer is not in it, returns `before`, the
    /// record known earlier. The effective membership is used even if it is not committed, because
    /// openraft uses that membership to count votes.
    fn recorded_peer(&self, id: u64, before: &Peer) -> Peer {
        let Some(members) = self.members.get() else {
            return before.clone();
        };
        members
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&id)
            .map_or(before, |peer| peer)
            .clone()
    }

    /// A peer's current address. `before` is its record as known earlier, and is used if the peer
    /// is not in the membership.
    fn addr_of(&self, id: u64, before: &Peer) -> String {
        let mut peer = self.recorded_peer(id, before);
        self.addresses.update_addresses(id, &mut peer);
        peer.peer_addr
    }

    /// Checks the state digest in a follower's response.
    fn compare_digest(&self, target: u64, answer: &wire::AppendResponse) {
        let Some(checkpoint) = digest_check::from_wire(answer.checkpoint.as_ref()) else {
            return;
        };
        let voters = || {
            let members = members_from_bytes(&self.state.applied().membership).unwrap_or_default();
            members.membership().voter_ids().collect()
        };
        if let Some(why) =
            self.comparison
                .record_follower_digest(target, checkpoint, Instant::now(), voters)
        {
            self.gate.end().because(why);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Replication,
    Heartbeat,
    Snapshot,
}

/// One connection to one peer.
pub struct Connection {
    shared: Arc<Network>,
    target: u64,
    peer: Peer,
    purpose: Purpose,
    channel: Channel,
    client: PeerClient<Channel>,
    greeting: Greeting,
    problem: Problem,
}

/// openraft's connection factory.
pub struct Connections(pub Arc<Network>);

impl Connections {
    fn connect(&self, target: u64, peer: &Peer, purpose: Purpose) -> Connection {
        // A connection briefly outlives the replica, and must not keep the replica's stores open.
        let shared = Arc::downgrade(&self.0);
        let created_with = peer.clone();
        let greeting = Greeting::default();
        let problem = Problem::default();
        let connects = greeting.on_connect();
        let addr = Arc::new(move || {
            connects();
            match shared.upgrade() {
                Some(shared) => shared.addr_of(target, &created_with),
                None => created_with.peer_addr.clone(),
            }
        });
        let channel = peers::channel(&self.0.transport, addr);
        let shared = self.0.clone();
        let client = peers::client_for_channel(channel.clone());
        Connection {
            shared,
            target,
            peer: peer.clone(),
            purpose,
            channel,
            client,
            greeting,
            problem,
        }
    }
}

impl RaftNetworkFactory<Types> for Connections {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, peer: &Node) -> Connection {
        self.connect(target, peer, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: u64, peer: &Node) -> Connection {
        self.connect(target, peer, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, peer: &Node) -> Connection {
        self.connect(target, peer, Purpose::Snapshot)
    }
}

impl Network {
    /// Whether a request fits the peer's message size limit. If it does not, this replica stops, so
    /// that the others elect a leader that lacks the oversized entry. Otherwise the request would
    /// be retried forever and block all later commits, while heartbeats prevented an election.
    fn check_size_or_stop(&self, request: &AppendEntriesRequest<Types>, peer: &str) -> bool {
        let limit = self.peer_message_bytes_max;
        let bytes = message_bytes(request);
        if bytes <= limit {
            return true;
        }
        let index = request
            .entries
            .first()
            .map_or(0, |entry| entry.log_id.index);
        self.gate.end().because(Fatal::TooLarge {
            index,
            bytes,
            limit,
            peer: peer.to_owned(),
        });
        false
    }
}

impl Connection {
    fn route(&self) -> Option<wire::Route> {
        Some(self.shared.me.route(self.target))
    }

    /// Runs a call with a timeout.
    async fn call_with_timeout<T>(
        &self,
        deadline: Duration,
        action: RPCTypes,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RPCError<Types>> {
        match tokio::time::timeout(deadline, call).await {
            Ok(answer) => answer
                .map(tonic::Response::into_inner)
                .map_err(|s| rpc_error(&s)),
            Err(_) => {
                let id = self.shared.me.node_id;
                let target = self.target;
                Err(RPCError::Timeout(Timeout {
                    action,
                    id,
                    target,
                    timeout: deadline,
                }))
            }
        }
    }

    async fn request_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
        pre: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = wire::VoteRequest {
            route: self.route(),
            vote: Some(vote_to_wire(&request.vote)),
            last: request.last_log_id.as_ref().map(log_id_to_wire),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_wire),
        };
        let mut client = self.client.clone();
        let call = async move {
            if pre {
                client.pre_vote(request).await
            } else {
                client.vote(request).await
            }
        };
        let answer = self
            .call_with_timeout(option.hard_ttl(), RPCTypes::Vote, call)
            .await?;
        if buggify("raft/network/lose_vote") {
            return Err(network_error("the vote response was lost"));
        }
        self.shared
            .clocks
            .record_peer_time(self.target, answer.clock_ms);
        let vote = answer
            .vote
            .map(vote_from_wire)
            .ok_or_else(|| network_error("the vote response has no vote"))?;
        Ok(VoteResponse::new(
            vote,
            answer.last.map(log_id_from_wire),
            answer.granted,
        ))
    }

    /// Waits until the follower no longer reports a full or stalled disk, or its report expires.
    async fn wait_for_follower_disk(&self) {
        while self.is_follower_disk_stuck() {
            tokio::time::sleep(STUCK_POLL_INTERVAL).await;
        }
    }

    /// Waits until replication to the follower may proceed.
    async fn until_replication_allowed(&self) {
        while self.is_follower_disk_stuck()
            || self
                .shared
                .reports
                .paused_followers()
                .contains(&self.target)
        {
            tokio::time::sleep(STUCK_POLL_INTERVAL).await;
        }
    }

    fn is_follower_disk_stuck(&self) -> bool {
        let Network {
            reports,
            stuck: (age, stall_after),
            ..
        } = &*self.shared;
        reports.is_stuck(self.target, *age, *stall_after)
    }

    fn disk_unavailable_error(&self) -> Unreachable<Types> {
        Unreachable::new(&AnyError::error(format!(
            "the disk of {} cannot accept more data",
            self.peer.name
        )))
    }

    /// Verifies the peer's identity with a hello handshake.
    async fn greet(&mut self, term: u64) -> Result<(), Unreachable<Types>> {
        let shared = &self.shared;
        let peer = (self.target, &self.peer);
        let me = (&shared.me, shared.gate.active());
        match peers::hello(
            &mut self.client,
            me,
            peer,
            (shared.shard, term),
            &shared.confirmed,
        )
        .await
        {
            Ok(place) => {
                self.greeting.record_handshake();
                self.problem.clear();
                shared.addresses.record_claimed_address(
                    self.target,
                    &shared.recorded_peer(self.target, &self.peer),
                    place,
                );
                Ok(())
            }
            Err(e) => {
                if !matches!(e, peers::HelloError::Silent { .. })
                    && self.problem.record_if_changed(&e.to_string())
                {
                    let shard = Some(self.shared.shard).filter(|id| *id != 0);
                    tracing::error!(
                        shard,
                        "cannot replicate to {}, retrying: {e}",
                        self.peer.name
                    );
                }
                Err(Unreachable::new(&e))
            }
        }
    }

    /// Opens the replication stream after verifying the peer's identity.
    async fn open_stream<S>(
        &mut self,
        input: S,
    ) -> Result<BoxStream<'static, StreamItem>, RPCError<Types>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let mut input = input.peekable();
        let first = std::pin::Pin::new(&mut input).peek().await;
        let Some(term) = first.map(|request| request.vote.leader_id.term) else {
            return Ok(futures::stream::empty().boxed());
        };
        let target = self.target;
        let shard = self.shared.shard;
        let shared = self.shared.clone();
        if tokio::time::timeout(STUCK_TIMEOUT, self.until_replication_allowed())
            .await
            .is_err()
        {
            return Err(RPCError::Unreachable(self.disk_unavailable_error()));
        }
        if !self.greeting.is_fresh() {
            self.greet(term).await?;
        }
        let mut route = self.route();
        let log = shared.log.clone();
        let vote = shared.log.clone();
        let input = until_deposed(coalesce_commit_notices(input), term, move || {
            vote.vote().map_or(0, |vote| vote.term)
        });
        let input = input.take_while(move |request| {
            futures::future::ready(!needs_purged_entries(request, &log))
        });
        let ends = shared.clone();
        let name = self.peer.name.clone();
        let input = input.take_while(move |request| {
            futures::future::ready(ends.check_size_or_stop(request, &name))
        });
        let (requests, guard) =
            abortable(input.map(move |request| append_to_wire(request, route.take())));
        let answers = append_call::append(self.channel.clone(), requests)
            .await
            .map_err(|s| rpc_error(&s))?;
        if !self.greeting.is_for_current_connection() {
            return Err(network_error("the connection changed after the handshake"));
        }
        let confirmed = shared.confirmed.clone();
        let answers = answers.map(move |answer| {
            if buggify("raft/network/break_stream") {
                return Err(network_error("the append response was lost"));
            }
            let result = answer_from_wire(answer.map_err(|s| rpc_error(&s))?)?;
            if let Ok(Some(last)) = &result {
                confirmed.note(target, shard, term, *last);
            }
            Ok(result)
        });
        Ok(until_reset(guard.attach_to(answers), shared.resets.next_reset(target)).boxed())
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let mut request = append_to_wire(request, self.route());
        self.shared.add_digest_request(self.target, &mut request);
        let mut client = self.client.clone();
        let call = async move { client.heartbeat(request).await };
        let answer = self
            .call_with_timeout(option.hard_ttl(), RPCTypes::AppendEntries, call)
            .await?;
        self.shared.compare_digest(self.target, &answer);
        if let Some(report) = &answer.report {
            self.shared
                .clocks
                .record_peer_time(self.target, report.clock_ms);
            let ahead_ms = clock_offset_ms(report.clock_ms, (self.shared.wall_ms)());
            self.shared.reports.record(
                self.target,
                Report {
                    ahead_ms,
                    ..report_from_wire(report)
                },
            );
        }
        match answer_from_wire(answer)? {
            // A heartbeat refers only to an entry that the follower has acknowledged, so a conflict
            // means that the follower lost data. Hide the conflict from openraft. The next hello
            // handshake reports the loss.
            Err(AppendError::Conflict { .. }) => {
                Err(network_error("the follower has lost entries"))
            }
            result => Ok(result),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, StreamItem>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == Purpose::Heartbeat {
            return openraft::network::stream_append_sequential(self, input, option);
        }
        // Use no timeout, because a replication stream stays open indefinitely. HTTP/2 keep-alive
        // ends it if the follower stops responding.
        Box::pin(async move { Ok(self.open_stream(input).await? as BoxStream<'s, StreamItem>) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        debug_assert!(self.purpose == Purpose::Snapshot);
        // Do not send the whole state to a follower whose disk is full or stalled. Wait for the
        // disk to recover, and then fail. The snapshot is outdated by then, and failing makes
        // openraft send a current one.
        if self.is_follower_disk_stuck() {
            return tokio::select! {
                biased;
                closed = cancel => Err(StreamingError::Closed(closed)),
                () = self.wait_for_follower_disk() => Err(StreamingError::Unreachable(self.disk_unavailable_error())),
            };
        }
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(&vote, snapshot.meta.last_log_id) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = wire::TransferLeaderRequest {
            route: self.route(),
            vote: Some(vote_to_wire(request.from_leader())),
            to: *request.to_node_id(),
            last: request.last_log_id().map(log_id_to_wire),
        };
        let mut client = self.client.clone();
        let call = async move { client.transfer_leader(request).await };
        self.call_with_timeout(option.hard_ttl(), RPCTypes::TransferLeader, call)
            .await?;
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        if self.purpose != Purpose::Snapshot {
            return Some(Backoff::new(std::iter::repeat(RETRY_INTERVAL)));
        }
        let longer = |last: &Duration| Some((2 * *last).min(SNAPSHOT_RETRY_INTERVAL_MAX));
        Some(Backoff::new(std::iter::successors(
            Some(SNAPSHOT_RETRY_INTERVAL),
            longer,
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test]
    async fn leader_stops_replicating_once_it_votes_in_a_later_term() {
        let voted_in = AtomicU64::new(3);
        let input = futures::stream::iter(0..9).inspect(|n| {
            voted_in.store(if *n < 4 { 3 } else { 4 }, Ordering::Relaxed);
        });
        let sent = until_deposed(input, 3, || voted_in.load(Ordering::Relaxed)).collect::<Vec<_>>();
        assert_eq!(sent.await, [0, 1, 2, 3, 4]);
    }
}
