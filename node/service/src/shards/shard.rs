//! A handle to one shard: leader checks, command proposals and linearizable reads.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_machine::command::{Batch, Measured, Op};
use quorate_machine::reply::Refusal;
use quorate_machine::{read, split};
use quorate_raft::{Leadership, Member, NotDone, Replica};
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::state::{State, StateReader};
use tokio::sync::{oneshot, watch};

use super::delivery::Hub;
use super::error::{ShardError, Unavailable};
use super::intercept::{Intercepted, Interceptor};
use super::proposal::{Answer, LeaderTime, Pending, Permit, Proposer, Urgency};
use super::{ShardId, Traffic};

/// How long a request waits while no leader is known. An election usually takes less time, so
/// waiting here is faster than a retry by the client.
const ELECTION_WAIT: Duration = Duration::from_millis(250);
/// The timeout for a read barrier.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Transactions below this size are not checked against the state before they are proposed.
/// Applying such a transaction costs less than checking it twice.
const PRECHECK_BYTES_MIN: usize = 4096;

/// Whether a command is worth checking against the state before it is proposed.
fn is_worth_precheck(op: &Op, bytes: usize) -> bool {
    !matches!(op, Op::Transact(_)) || bytes >= PRECHECK_BYTES_MIN
}

/// A shard with a replica on this node.
#[derive(Clone)]
pub struct Shard {
    /// Its replica.
    pub replica: Replica,
    /// Batches commands into entries.
    pub proposer: Proposer,
    /// Its replicated time.
    pub time: Arc<LeaderTime>,
    /// Routes deliveries to consumer streams.
    pub hub: Arc<Hub>,
    /// Measures the work that its namespaces cause, while this node leads.
    pub traffic: Arc<Traffic>,
    /// Slows writes to the namespaces that a split is copying.
    pub throttle: Arc<super::Throttle>,
    /// Its current leader and term.
    pub leadership: watch::Receiver<Leadership>,
    /// Injects faults into commands, in a test cluster.
    pub interceptor: Option<Arc<dyn Interceptor>>,
}

impl Shard {
    /// The disk space that a new replica needs.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.replica.log().bytes() + self.state().quota().used_bytes
    }

    /// The traffic of all the shard's namespaces. Returns `None` unless this node has led the shard
    /// for long enough to measure it.
    pub(crate) fn total_traffic(&self) -> Option<u64> {
        self.leads().then(|| self.traffic.total(self.term()))?
    }

    /// The traffic of a namespace or partition, as far as this node has seen it as the leader.
    pub(crate) fn traffic_of(&self, name: &str) -> u64 {
        self.traffic.of(self.term(), name)
    }

    fn term(&self) -> u64 {
        self.leadership.borrow().term
    }

    /// The shard's id.
    pub fn id(&self) -> ShardId {
        self.replica.me().shard
    }

    /// Whether this node leads it.
    pub fn leads(&self) -> bool {
        self.leadership.borrow().mine
    }

    /// The leader, if it is another member.
    pub fn other_leader(&self) -> Option<Member> {
        let leader = self.leadership.borrow().leader;
        let leader = leader.filter(|id| *id != self.replica.node_id())?;
        self.replica
            .membership()
            .members
            .into_iter()
            .find(|member| member.id == leader)
    }

    /// The term in which this replica leads, and the replicated time in milliseconds.
    pub(crate) fn leader_clock(&self) -> Result<(u64, u64), Unavailable> {
        self.check_leader()?;
        let term = self.leadership.borrow().term;
        Ok((term, self.time.now_ms()))
    }

    /// Fails with an error that names the leader, unless this node leads.
    pub fn check_leader(&self) -> Result<(), Unavailable> {
        let now = self.leadership.borrow().clone();
        if now.mine {
            Ok(())
        } else {
            Err(self.not_leader(now.leader))
        }
    }

    /// Like [`Self::check_leader`], but waits briefly for an election if no leader is known.
    pub(crate) async fn await_leader(&self) -> Result<(), Unavailable> {
        if self.leadership.borrow().leader.is_none() {
            let mut leadership = self.leadership.clone();
            let known = leadership.wait_for(|now| now.leader.is_some());
            // Ignore a timeout, because `check_leader` reports the outcome.
            let _ = Box::pin(tokio::time::timeout(ELECTION_WAIT, known)).await;
        }
        self.check_leader()
    }

    /// The error that redirects a client to `leader`.
    pub fn not_leader(&self, leader: Option<u64>) -> Unavailable {
        let Some(id) = leader else {
            return Unavailable::NoQuorum;
        };
        match self.replica.members().into_iter().find(|m| m.id == id) {
            Some(member) => Unavailable::NotLeader {
                name: member.name,
                client_addr: member.client_addr,
            },
            None => Unavailable::NoQuorum,
        }
    }

    /// Returns when this node no longer leads the shard.
    pub async fn lost_leadership(&self) -> Unavailable {
        let mut leadership = self.leadership.clone();
        let leader = leadership
            .wait_for(|l| !l.mine)
            .await
            .map_or(None, |l| l.leader);
        self.not_leader(leader)
    }

    /// Returns when this node no longer serves a namespace, because it has lost the leadership or
    /// its majority, or because a split has moved the namespace.
    pub async fn lost_namespace(&self, name: &str) -> Unavailable {
        tokio::select! {
            biased;
            why = self.lost_leadership() => why,
            () = self.replica.await_cut_off() => Unavailable::NoQuorum,
            () = self.await_departure(name) => Unavailable::Moving,
        }
    }

    /// Returns when a split has taken a namespace from this shard.
    pub(crate) async fn await_departure(&self, name: &str) {
        let mut moves = self.hub.moves();
        while *moves.borrow_and_update() == 0 || !self.has_left(name) {
            // Cannot fail: the hub keeps the channel's sender alive.
            let _ = moves.changed().await;
        }
    }

    /// Waits until a queue is partitioned, and returns its partition count. Never returns if
    /// `namespace` names a partition.
    pub(crate) async fn await_partitions(&self, namespace: &str, queue: &str) -> u32 {
        let mut moves = self.hub.moves();
        loop {
            if *moves.borrow_and_update() > 0
                && !namespace.contains('@')
                && let Ok(count @ 1..) = read::partitions(&self.state().read(), namespace, queue)
            {
                return count;
            }
            // Cannot fail: the hub keeps the channel's sender alive.
            let _ = moves.changed().await;
        }
    }

    /// Whether a split has moved a namespace out of this shard, and its old rows are not deleted
    /// yet.
    pub fn has_left(&self, name: &str) -> bool {
        let name = quorate_terms::partitions::stored(name);
        let state = self.state().read();
        split::has_left(&state, name).unwrap_or(false) && read::namespace(&state, name).is_err()
    }

    /// Whether the shard is the target of a split, and must not serve yet.
    pub fn is_importing(&self) -> bool {
        self.time.is_importing(&self.state().read())
    }

    /// Proposes a command in an entry of its own, even while other proposals are
    /// [paused](Proposer::hold).
    pub(crate) async fn propose_alone(&self, op: Op) -> Answer {
        let entry = Batch {
            format_version: self.replica.written_version(),
            time_ms: self.time.now_ms(),
            commands: vec![op.into()],
        };
        let (sender, result) = oneshot::channel();
        let answer = move |result| drop(sender.send(result));
        self.replica.propose(entry.encode(), 1, answer).await;
        let outcomes = result.await.unwrap_or(Err(NotDone::Unknown))?;
        outcomes.into_iter().next().ok_or(NotDone::Unknown)
    }

    /// Converts a proposal error to the error for the caller.
    pub fn not_done(&self, e: NotDone) -> ShardError {
        match e {
            NotDone::NotLeader { leader } => self.not_leader(leader).into(),
            NotDone::NoQuorum => Unavailable::NoQuorum.into(),
            // Admitted commands are never this large.
            NotDone::TooLarge { .. } => ShardError::Internal(e.to_string()),
            NotDone::Unknown => ShardError::Unknown,
        }
    }

    /// Submits a command on the leader. Once this returns, the command's order relative to other
    /// commands is fixed. `permit` accounts for its memory, and the command counts as traffic of
    /// `namespace`.
    pub async fn take(
        &self,
        namespace: &str,
        command: Measured,
        urgency: Urgency,
        permit: Permit,
    ) -> Result<Pending, Unavailable> {
        self.await_leader().await?;
        let cost = self.traffic.add(self.term(), namespace, &command);
        self.throttle.charge(namespace, cost);
        let intercepted = self.interceptor.as_ref().zip(command.op());
        let rewrite =
            match intercepted.map(|(interceptor, op)| interceptor.command(self.state(), op)) {
                None | Some(Intercepted::Pass) => None,
                Some(Intercepted::Watch(rewrite)) => Some(rewrite),
                Some(Intercepted::Answer(answer)) => return Ok(Pending::ready(*answer)),
            };
        Ok(self
            .proposer
            .submit(command, urgency, permit)
            .await
            .with_rewrite(rewrite))
    }

    /// Returns the refusal that a command would get, if that can be determined without a log entry.
    /// The refusal takes into account all writes acknowledged before the call. Runs a read barrier
    /// only if the local state would refuse the command.
    pub async fn precheck(&self, command: &Measured) -> Result<Option<Refusal>, ShardError> {
        let Some(op) = command
            .op()
            .filter(|op| is_worth_precheck(op, command.bytes()))
        else {
            return Ok(None);
        };
        let at_once = op.precheck(&self.state().read())?;
        if at_once.is_none() || planted(Bug::ForeseenWithoutBarrier) {
            return Ok(at_once);
        }
        let (found, _) = self.read(|state| op.precheck(state)).await?;
        Ok(found?)
    }

    /// Reads the state linearizably: every write acknowledged before the call is visible. Also
    /// returns the applied index of that state.
    pub async fn read<T>(
        &self,
        query: impl FnOnce(&StateReader<'_>) -> T,
    ) -> Result<(T, u64), ShardError> {
        self.await_read_barrier().await?;
        let state = self.state().read(); // held, so that the index matches the state
        let applied_index = self.state().applied().last.map_or(0, |id| id.index);
        Ok((query(&state), applied_index))
    }

    /// Waits until the local state is current enough for a linearizable read. The future is boxed,
    /// so that it is compiled once for all reads.
    fn await_read_barrier(&self) -> BoxFuture<'_, Result<(), ShardError>> {
        Box::pin(async move {
            self.await_leader().await?;
            let barriers = if planted(Bug::BarrierSkipped) { 0 } else { 1 };
            for _ in 0..barriers + u32::from(buggify("node/shard/another_barrier")) {
                self.replica
                    .read_barrier(READ_TIMEOUT)
                    .await
                    .map_err(|e| self.not_done(e))?;
            }
            // After an outage, wait until an entry with the leader's current time is applied. Until
            // then, the state still contains items that have expired.
            self.time.stamped().await;
            Ok(())
        })
    }

    /// The shard's state.
    pub fn state(&self) -> &State {
        self.replica.state()
    }
}
