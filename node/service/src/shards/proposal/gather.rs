//! Batches commands into a log entry in arrival order, up to the entry's size limits.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_machine::command::Measured;
use quorate_machine::limits::{ENTRY_BYTES_MAX, ENTRY_HEAD_BYTES_MAX, ENTRY_WEIGHT};
use quorate_machine::reply::Outcome;
use quorate_raft::NotDone;
use quorate_simpoint::{Bug, Component, Holding, buggify, planted};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::limits::Limits;

/// The result of proposing a command.
pub type Answer = Result<Outcome, NotDone>;

/// Charges a command's bytes to the server's memory limits until it is answered.
pub type Permit = Option<Hold>;

/// The permits that a command holds until it is answered; see [`Permit`].
pub struct Hold {
    _permit: quorate_budget::Permit,
    _extra: Option<OwnedSemaphorePermit>,
    _held: Holding,
}

impl Hold {
    /// Wraps a budget permit for `bytes` bytes.
    pub fn new(permit: quorate_budget::Permit, bytes: usize) -> Self {
        Self {
            _permit: permit,
            _extra: None,
            _held: Holding::new(Component::Admitted, bytes),
        }
    }

    /// Adds the permit of a second limit, to be held and released together with the first.
    #[must_use]
    pub fn with(self, extra: Option<OwnedSemaphorePermit>) -> Self {
        Self {
            _extra: extra,
            ..self
        }
    }
}

/// How soon a command must be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Immediately, because a caller is waiting.
    AtOnce,
    /// With the next command, or on its own after 1 ms.
    WithNext,
}

/// How long a command with [`Urgency::WithNext`] waits for others to share its entry.
const BATCH_LINGER: Duration = Duration::from_millis(1);

/// A command that is queued for the next entry.
pub(super) struct QueuedCommand {
    pub(super) command: Measured,
    pub(super) urgency: Urgency,
    pub(super) caller: Caller,
    pub(super) _held: Holding,
}

/// The caller's reply channel, and the permit that is held until it is answered.
pub(super) struct Caller {
    pub(super) answer: oneshot::Sender<Answer>,
    pub(super) _permit: Permit,
}

/// Collects queued commands into batches, one per entry.
pub(super) struct Batcher {
    limits: Limits,
    waiting: mpsc::Receiver<QueuedCommand>,
    /// A command that did not fit into the previous entry.
    held: Option<QueuedCommand>,
}

impl Batcher {
    pub(super) fn new(limits: Limits, waiting: mpsc::Receiver<QueuedCommand>) -> Self {
        Self {
            limits,
            waiting,
            held: None,
        }
    }

    /// Waits for a command, then adds the other queued ones, up to a full entry.
    pub(super) async fn next_batch(&mut self) -> Option<(Vec<Measured>, VecDeque<Caller>)> {
        let first = match self.held.take().filter(QueuedCommand::is_awaited) {
            Some(held) => held,
            None => {
                let first = loop {
                    let first = self.waiting.recv().await?;
                    if first.is_awaited() {
                        break first;
                    }
                };
                // Let tasks that are about to submit commands run first.
                if first.urgency == Urgency::AtOnce {
                    tokio::task::yield_now().await;
                }
                first
            }
        };
        let mut linger_until = (first.urgency == Urgency::WithNext)
            .then(|| tokio::time::Instant::now() + BATCH_LINGER);
        let mut bytes = ENTRY_HEAD_BYTES_MAX + command_bytes(&first.command);
        let mut rows = first.command.weight();
        let mut commands = vec![first.command];
        let mut callers = VecDeque::from([first.caller]);
        let limit = self.limits.entry_bytes.min(ENTRY_BYTES_MAX);
        while bytes < limit && commands.len() < self.limits.entry_commands_max {
            if buggify("node/gather/close_entry") {
                break;
            }
            let Some(next) = self.next_command(&mut linger_until).await else {
                break;
            };
            if !next.is_awaited() {
                continue;
            }
            let is_full = bytes + command_bytes(&next.command) > limit;
            if is_full || rows + next.command.weight() > ENTRY_WEIGHT {
                self.held = Some(next);
                break;
            }
            bytes += command_bytes(&next.command);
            rows += next.command.weight();
            commands.push(next.command);
            callers.push_back(next.caller);
        }
        Some((commands, callers))
    }

    /// The next queued command. While the batch has only deferrable commands, waits for another
    /// command until `linger_until`.
    async fn next_command(
        &mut self,
        linger_until: &mut Option<tokio::time::Instant>,
    ) -> Option<QueuedCommand> {
        let next = match (self.waiting.try_recv(), *linger_until) {
            (Ok(next), _) => next,
            (Err(_), None) => return None,
            (Err(_), Some(until)) => {
                let next = tokio::time::timeout_at(until, self.waiting.recv())
                    .await
                    .ok()??;
                tokio::task::yield_now().await; // let other tasks submit commands first
                next
            }
        };
        if next.urgency == Urgency::AtOnce {
            *linger_until = None;
        }
        Some(next)
    }
}

/// A command's size in an entry, in bytes.
fn command_bytes(command: &Measured) -> usize {
    if planted(Bug::EntryCapIgnored) {
        128
    } else {
        command.bytes()
    }
}

impl QueuedCommand {
    /// Whether the caller still waits for the result. A command whose caller gave up is dropped
    /// rather than proposed late, because the caller may already have moved on.
    fn is_awaited(&self) -> bool {
        !self.caller.answer.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::FORMAT_VERSION;
    use quorate_machine::command::{Batch, Op, Publish, Tick};

    use super::*;

    const ENTRY_BYTES: usize = 10_000;

    fn queued_command(bytes: usize) -> (QueuedCommand, oneshot::Receiver<Answer>) {
        let op = match bytes {
            0 => Op::Tick(Tick {}),
            _ => Op::Publish(Publish {
                messages: vec![7; bytes].into(),
                ..Publish::default()
            }),
        };
        let (answer, receiver) = oneshot::channel();
        let command = Measured::of(op).expect("it is short");
        let held = Holding::new(Component::Waiting, bytes);
        let urgency = Urgency::AtOnce;
        (
            QueuedCommand {
                command,
                urgency,
                caller: Caller {
                    answer,
                    _permit: None,
                },
                _held: held,
            },
            receiver,
        )
    }

    fn batcher() -> (mpsc::Sender<QueuedCommand>, Batcher) {
        let (queue, waiting) = mpsc::channel(64);
        (
            queue,
            Batcher::new(
                Limits {
                    entry_bytes: ENTRY_BYTES,
                    ..Limits::default()
                },
                waiting,
            ),
        )
    }

    #[tokio::test]
    async fn entry_never_exceeds_its_size_limit() {
        let (queue, mut batcher) = batcher();
        let mut receivers = Vec::new();
        for bytes in [4000, 4000, 4000, 0, 50_000, 0, 9_900, 3000] {
            let (waiting, answer) = queued_command(bytes);
            assert!(queue.try_send(waiting).is_ok());
            receivers.push(answer);
        }
        let mut counts = Vec::new();
        for _ in 0..5 {
            let (commands, callers) = batcher.next_batch().await.expect("more");
            let entry = Batch::pack(FORMAT_VERSION, u64::MAX, commands.clone());
            assert!(
                entry.len() <= ENTRY_BYTES || commands.len() == 1,
                "{} of {}",
                entry.len(),
                commands.len()
            );
            assert_eq!(commands.len(), callers.len());
            counts.push(commands.len());
        }
        assert_eq!(counts, [2, 2, 1, 2, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn deferrable_command_joins_the_next_entry_or_is_proposed_after_1_ms() {
        let (queue, mut batcher) = batcher();
        let mut receivers = Vec::new();
        let mut enqueue = |urgency| {
            let (mut waiting, answer) = queued_command(10);
            waiting.urgency = urgency;
            assert!(queue.try_send(waiting).is_ok());
            receivers.push(answer);
        };
        let began = tokio::time::Instant::now();
        enqueue(Urgency::WithNext);
        enqueue(Urgency::WithNext);
        assert_eq!(batcher.next_batch().await.expect("both").0.len(), 2);
        assert_eq!(began.elapsed(), BATCH_LINGER);

        enqueue(Urgency::WithNext);
        let began = tokio::time::Instant::now();
        let (batch, ()) = tokio::join!(batcher.next_batch(), async {
            enqueue(Urgency::AtOnce);
            enqueue(Urgency::WithNext);
        });
        assert_eq!(batch.expect("all").0.len(), 3);
        assert!(
            began.elapsed() < BATCH_LINGER,
            "it does not keep what cannot wait"
        );
    }

    #[tokio::test]
    async fn commands_of_cancelled_callers_are_dropped() {
        let (queue, mut batcher) = batcher();
        let mut receivers = Vec::new();
        for bytes in [1, 2, 3, 9_990, 4, 5] {
            let (waiting, answer) = queued_command(bytes);
            assert!(queue.try_send(waiting).is_ok());
            receivers.push(Some(answer));
        }
        for gone in [0, 2] {
            receivers[gone] = None;
        }
        let (commands, _) = batcher.next_batch().await.expect("the second");
        assert_eq!(
            commands.len(),
            1,
            "the first and the third are left out, and the fourth does not fit"
        );
        receivers[3] = None;
        let (commands, _) = batcher.next_batch().await.expect("the last two");
        assert_eq!(commands.len(), 2, "also of what was held back");
    }
}
