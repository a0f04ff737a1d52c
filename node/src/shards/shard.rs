//! A handle to one shard: leader checks, command proposals and linearizable reads.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_machine::command::{Measured, Op};
use quorate_machine::reply::Refusal;
use quorate_raft::{Leadership, Member, NotDone, Replica};
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::state::{State, StateReader};
use tokio::sync::watch;

use super::ShardId;
use super::delivery::Hub;
use super::error::{ShardError, Unavailable};
use super::intercept::{Intercepted, Interceptor};
use super::proposal::{LeaderTime, Pending, Permit, Proposer, Urgency};

/// How long a request waits where no leader is known: an election takes less, and whoever asks again and
/// again is late when it is over.
const ELECTION_WAIT: Duration = Duration::from_millis(250);
/// Deadline of a read barrier.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A transaction that is shorter is carried out to see whether it is refused: that costs less than looking
/// twice.
const FORESEEN_BYTES_MIN: usize = 4096;

/// Whether it is worth a look at the state before a command is proposed.
fn is_foreseen(op: &Op, bytes: usize) -> bool {
    !matches!(op, Op::Transact(_)) || bytes >= FORESEEN_BYTES_MIN
}

/// A shard that is served here.
#[derive(Clone)]
pub struct Shard {
    /// Its replica.
    pub replica: Replica,
    /// Where commands go in.
    pub proposer: Proposer,
    /// What time it is there.
    pub time: Arc<LeaderTime>,
    /// Where deliveries come out.
    pub hub: Arc<Hub>,
    /// Who leads it.
    pub leadership: watch::Receiver<Leadership>,
    pub(crate) interceptor: Option<Arc<dyn Interceptor>>,
}

impl Shard {
    /// Which shard it is.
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

    /// An error that names the leader, unless this node leads.
    pub fn check_leader(&self) -> Result<(), Unavailable> {
        let now = self.leadership.borrow().clone();
        if now.mine {
            Ok(())
        } else {
            Err(self.not_leader(now.leader))
        }
    }

    /// The same, once there is a leader or there has been none for a while.
    pub(crate) async fn await_leader(&self) -> Result<(), Unavailable> {
        if self.leadership.borrow().leader.is_none() {
            let mut leadership = self.leadership.clone();
            let known = leadership.wait_for(|now| now.leader.is_some());
            // The check below says what came of it.
            let _ = Box::pin(tokio::time::timeout(ELECTION_WAIT, known)).await;
        }
        self.check_leader()
    }

    /// Where the leader is, as an error.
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

    /// What a proposal that was not carried out means for whoever asked.
    pub fn not_done(&self, e: NotDone) -> ShardError {
        match e {
            NotDone::NotLeader { leader } => self.not_leader(leader).into(),
            NotDone::NoQuorum => Unavailable::NoQuorum.into(),
            // What was admitted is never so long.
            NotDone::TooLarge { .. } => ShardError::Internal(e.to_string()),
            NotDone::Unknown => ShardError::Unknown,
        }
    }

    /// Takes a command into the order of commands, at the leader. `permit` is what its bytes are counted
    /// against.
    pub async fn take(
        &self,
        command: Measured,
        urgency: Urgency,
        permit: Permit,
    ) -> Result<Pending, Unavailable> {
        self.await_leader().await?;
        let intercepted = self.interceptor.as_ref().zip(command.op());
        let rewrite =
            match intercepted.map(|(interceptor, op)| interceptor.command(self.state(), op)) {
                None | Some(Intercepted::Pass) => None,
                Some(Intercepted::Watch(rewrite)) => Some(rewrite),
                Some(Intercepted::Answer(answer)) => return Ok(Pending::ready(answer)),
            };
        Ok(self
            .proposer
            .submit(command, urgency, permit)
            .await
            .rewritten(rewrite))
    }

    /// Why a command would be refused after all that was acknowledged before the call, if that can be told
    /// without an entry. Asks a majority only if the state that is here would refuse it.
    pub async fn precheck(&self, command: &Measured) -> Result<Option<Refusal>, ShardError> {
        let Some(op) = command.op().filter(|op| is_foreseen(op, command.bytes())) else {
            return Ok(None);
        };
        let at_once = op.precheck(&self.state().read())?;
        if at_once.is_none() || planted(Bug::ForeseenWithoutBarrier) {
            return Ok(at_once);
        }
        let (found, _) = self.read(|state| op.precheck(state)).await?;
        Ok(found?)
    }

    /// Reads the state, linearizably: what was acknowledged before the call is seen. Comes with the index of
    /// the entry whose state it was.
    pub async fn read<T>(
        &self,
        look: impl FnOnce(&StateReader<'_>) -> T,
    ) -> Result<(T, u64), ShardError> {
        self.barrier().await?;
        let state = self.state().read(); // holds the next entry back until both are read
        let applied_index = self.state().applied().last.map_or(0, |id| id.index);
        Ok((look(&state), applied_index))
    }

    /// Boxed, so that it is compiled once for all reads.
    fn barrier(&self) -> BoxFuture<'_, Result<(), ShardError>> {
        Box::pin(async move {
            self.await_leader().await?;
            let barriers = if planted(Bug::BarrierSkipped) { 0 } else { 1 };
            for _ in 0..barriers + u32::from(buggify("node/shard/another_barrier")) {
                self.replica
                    .read_barrier(READ_TIMEOUT)
                    .await
                    .map_err(|e| self.not_done(e))?;
            }
            // After an outage the state still has what has expired meanwhile.
            self.time.stamped().await;
            Ok(())
        })
    }

    /// The shard's state.
    pub fn state(&self) -> &State {
        self.replica.state()
    }
}
