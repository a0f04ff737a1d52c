//! The proposer batches commands into Raft log entries.
//!
//! An idle proposer sends a command immediately; commands that arrive while earlier entries are in
//! flight share the next entry. This gives low latency when idle and larger batches under load.
//! Only commands that no caller is waiting for are delayed briefly ([`Urgency`]), because an entry
//! with one command costs about as much as an entry with a thousand.

mod gather;
mod limited_reads;
mod limits;
mod time;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::command::{Batch, Measured, Op, RaiseVersion};
use quorate_machine::compression::Policy;
use quorate_machine::limits::ENTRY_ROWS;
use quorate_machine::read;
use quorate_machine::reply::Outcome;
use quorate_machine::versions::{JOINS, OUTBOXES};
use quorate_raft::{NotDone, Replica};
use quorate_simpoint::{Bug, Component, Holding, buggify, planted, spend, touched};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::intercept::Rewrite;
use gather::{Batcher, Caller, QueuedCommand};
use limited_reads::LimitedReads;

pub use gather::{Answer, Hold, Permit, Urgency};
pub use limits::Limits;
pub use time::{LeaderTime, STAMP_AGE_MS_MAX, UNSTAMPED_MS_MAX};

/// Maps the number of nodes that form a new cluster to the number of voters that it keeps.
pub type FirstVoters = Box<dyn Fn(usize) -> Option<usize> + Send + Sync>;

/// How long a simulation may delay a proposal.
const SIMULATED_DELAY: Duration = Duration::from_millis(20);

/// The size below which a Raft entry counts as small. Replicating a small entry costs more than
/// applying its commands.
const SMALL_BYTES: usize = 128 * 1024;
/// While this many small entries are in flight, the proposer waits, so that new commands accumulate
/// for the next entry.
const SMALL_IN_FLIGHT_MAX: usize = 2;

/// The handle for submitting commands. Clones share the same proposer.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<QueuedCommand>,
    answer_timeout: Duration,
    gate: Arc<RwLock<()>>,
}

impl Proposer {
    /// Starts a shard's proposer, which runs until `stop` is cancelled. Commands that are still
    /// queued then fail with [`NotDone::NotLeader`], since they were never proposed.
    pub fn start(
        replica: Replica,
        time: Arc<LeaderTime>,
        limits: Limits,
        first_voters: FirstVoters,
        stop: CancellationToken,
    ) -> (Self, JoinHandle<()>) {
        let (queue, waiting) = mpsc::channel(limits.waiting_commands_max);
        let gate = Arc::new(RwLock::new(()));
        let packer = Packer {
            gate: gate.clone(),
            replica,
            time,
            entry_bytes: limits.entry_bytes,
            first_voters,
            batcher: Batcher::new(limits, waiting),
            in_flight: Arc::new(Semaphore::new(limits.entries_in_flight_max)),
        };
        let task = quorate_chain::spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = packer.run() => {}
            }
        });
        (
            Self {
                queue,
                answer_timeout: limits.answer_timeout,
                gate,
            },
            task,
        )
    }

    /// Queues a command, waiting for capacity if necessary. Once this returns, the command's order
    /// relative to other commands is fixed. The result comes later, through the returned
    /// [`Pending`].
    pub async fn submit(&self, command: Measured, urgency: Urgency, permit: Permit) -> Pending {
        let (answer, receiver) = oneshot::channel();
        // If the proposer has stopped, the send below drops the reply channel. `Pending` then
        // reports that the command was not proposed.
        let held = Holding::new(Component::Waiting, command.bytes());
        let caller = Caller {
            answer,
            _permit: permit,
        };
        let _ = self
            .queue
            .send(QueuedCommand {
                command,
                urgency,
                caller,
                _held: held,
            })
            .await;
        Pending {
            receiver,
            deadline: tokio::time::Instant::now() + self.answer_timeout,
            rewrite: None,
        }
    }

    /// Waits until the entries in flight are applied, and proposes no others until the guard is
    /// dropped. Commands queue up meanwhile.
    pub async fn hold(&self) -> OwnedRwLockWriteGuard<()> {
        self.gate.clone().write_owned().await
    }

    /// Submits an internal command and waits for its result.
    pub async fn propose(&self, op: Op) -> Answer {
        match Measured::of(op) {
            Ok(command) => {
                self.submit(command, Urgency::AtOnce, None)
                    .await
                    .answer()
                    .await
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

/// A submitted command whose result is pending.
pub struct Pending {
    receiver: oneshot::Receiver<Answer>,
    deadline: tokio::time::Instant,
    rewrite: Option<Rewrite>,
}

impl Pending {
    pub(super) fn ready(answer: Answer) -> Self {
        let (sender, receiver) = oneshot::channel();
        drop(sender.send(answer));
        Self {
            receiver,
            deadline: tokio::time::Instant::now(),
            rewrite: None,
        }
    }

    pub(super) fn with_rewrite(self, rewrite: Option<Rewrite>) -> Self {
        Self { rewrite, ..self }
    }

    /// Waits for the result. A timeout gives [`NotDone::Unknown`], since the entry may still be
    /// committed.
    pub async fn answer(self) -> Answer {
        match tokio::time::timeout_at(self.deadline, self.receiver).await {
            Ok(Ok(_)) if buggify("node/proposal/lose_answer") => Err(NotDone::Unknown),
            Ok(Ok(answer)) => match self.rewrite {
                Some(rewrite) => rewrite(answer),
                None => answer,
            },
            // The command was dropped before it was proposed.
            Ok(Err(_)) => Err(NotDone::NotLeader { leader: None }),
            Err(_) => Err(NotDone::Unknown),
        }
    }
}

/// Packs waiting commands into entries.
struct Packer {
    /// Each entry in flight holds a read lock, so that the write lock pauses proposals; see
    /// [`Proposer::hold`].
    gate: Arc<RwLock<()>>,
    replica: Replica,
    time: Arc<LeaderTime>,
    entry_bytes: usize,
    first_voters: FirstVoters,
    batcher: Batcher,
    in_flight: Arc<Semaphore>,
}

/// The format version for a new cluster to begin with: the highest that all members support.
/// Returns `None` once any command was applied, because from then on only an operator raises the
/// version.
pub(crate) fn first_version(replica: &Replica) -> Option<u32> {
    read::now_ms(&replica.state().read())
        .ok()
        .filter(|now_ms| *now_ms == 0)?;
    if replica.me().shard != super::FIRST {
        // A data shard starts at the first version that supports data shards, and later raises it
        // to the catalogue's version.
        return Some(OUTBOXES);
    }
    replica
        .membership()
        .members
        .iter()
        .map(|member| member.peer.versions.highest())
        .min()
}

impl Packer {
    /// Builds the command that sets a new shard's format version, and a new cluster's number of
    /// voters.
    fn initial_version_raise(&self, to: u32) -> RaiseVersion {
        let founders = self.replica.membership().members.len();
        let voters = (self.first_voters)(founders).filter(|_| to >= JOINS);
        RaiseVersion {
            to,
            voters: voters.map_or(0, |count| count.try_into().unwrap_or(u32::MAX)),
        }
    }

    /// Compresses the message batches of an entry. `bytes` is the entry's uncompressed size, to
    /// which the size limits were applied.
    fn compress(&self, commands: &mut [Measured], bytes: usize) {
        // Simulations force compression only for entries far below the size limit. Forced
        // compression uses tiny blocks, and so can make an entry larger.
        let is_forced =
            8 * bytes <= self.entry_bytes && buggify("node/proposal/compress_everything");
        let policy = if is_forced {
            Policy::EVERYTHING
        } else {
            Policy::DEFAULT
        };
        // Routing one batch can read thousands of rows. Once this read limit is used up, the
        // remaining batches stay uncompressed.
        let left = &Cell::new(ENTRY_ROWS);
        for command in commands {
            command.compress(policy, |to, lengths, messages| {
                let store = &self.replica.state().read();
                read::compression(&LimitedReads { store, left }, to, lengths, messages)
            });
        }
    }

    async fn run(mut self) {
        let mut is_new = true;
        let small = Arc::new(Semaphore::new(SMALL_IN_FLIGHT_MAX));
        while let Ok(permit) = self.in_flight.clone().acquire_owned().await
            && let Ok(small) = small.clone().acquire_owned().await
        {
            let Some((mut commands, callers)) = self.batcher.next_batch().await else {
                return;
            };
            if buggify("node/proposal/wait") {
                tokio::time::sleep(SIMULATED_DELAY).await;
            }
            let open = self.gate.clone().read_owned().await;
            let first = if is_new {
                first_version(&self.replica)
            } else {
                None
            };
            is_new = first.is_some();
            // Append a new cluster's version raise last, because no caller waits for its reply. The
            // extra command fits in the space reserved for the entry's header.
            commands.extend(first.and_then(|to| {
                Measured::of(Op::RaiseVersion(self.initial_version_raise(to))).ok()
            }));
            let version = first.unwrap_or_else(|| self.replica.written_version());
            let bytes: usize = commands.iter().map(Measured::bytes).sum();
            if version >= OUTBOXES {
                self.compress(&mut commands, bytes);
            }
            let count = commands.len();
            let entry = Batch::pack(version, self.time.now_ms(), commands);
            touched(0, entry.len());
            let spent = spend();
            if !spent.is_zero() {
                tokio::time::sleep(spent).await;
            }
            let held = Holding::new(Component::Proposed, entry.len());
            let small = (bytes < SMALL_BYTES).then_some(small);
            self.replica
                .propose(entry, count, move |result| {
                    answer_all(callers, result);
                    drop((permit, small, held, open));
                })
                .await;
            if buggify("node/proposal/hand_over") {
                self.replica.hand_over(Duration::ZERO).await;
            }
        }
    }
}

/// Sends each caller its result. This runs inside openraft's tasks, so it must do no other work.
fn answer_all(callers: VecDeque<Caller>, result: Result<Vec<Outcome>, NotDone>) {
    match result {
        Ok(mut outcomes) => {
            if planted(Bug::AnswersMixedUp) {
                outcomes.reverse();
            }
            for (caller, outcome) in callers.into_iter().zip(outcomes) {
                let _ = caller.answer.send(Ok(outcome)); // the caller may have given up
            }
        }
        Err(e) => {
            for caller in callers {
                let _ = caller.answer.send(Err(e.clone()));
            }
        }
    }
}
