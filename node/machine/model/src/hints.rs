//! Facts that the reference model takes from the real state machine's responses, because the model
//! counts neither rows nor stored bytes.

use quorate_machine::Applied;
use quorate_machine::command::{Batch, Op};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::work::Step;

use crate::naive::Naive;

/// Why the real state machine applied only part of a command, or none of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The namespace's byte quota rejected the command.
    OverQuota,
    /// The namespace's byte quota rejected the relayed message with this sequence number.
    OverQuotaAt(u64),
    /// The relay sequence number at which the real state machine stopped. If the command has
    /// messages from this number on, they did not fit in the Raft entry's work budget.
    RelayedUpTo(u64),
    /// A relay command tried to deliver batches ahead of blocked ones. Only the batches with these
    /// relay sequence numbers fitted in the quota and the Raft entry's work budget.
    Overtaken(Vec<u64>),
}

/// Facts about a Raft entry that the model cannot compute, and so takes from the real state
/// machine. Passed to [`Naive::follow_with`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hints {
    steps: Vec<Step>,
    /// For each command: why the real state machine applied only part of it, and which background
    /// work was rolled back. Empty if every command was applied in full without a rollback.
    commands: Vec<(Option<Hint>, Vec<Step>)>,
}

impl Hints {
    /// Extracts what the model cannot compute from the real state machine's result for a Raft
    /// entry.
    pub fn of(applied: &Applied) -> Self {
        let is_quota =
            |refusal: &Refusal| matches!(refusal, Refusal::QuotaReached { what: "bytes", .. });
        let hint = |reply: &Outcome| match reply {
            Err(refusal) if is_quota(refusal) => Some(Hint::OverQuota),
            Ok(Reply::Relayed {
                next,
                blocked: Some(why),
                ..
            }) if is_quota(why) => Some(Hint::OverQuotaAt(*next)),
            Ok(Reply::Relayed {
                next,
                blocked: None,
                ..
            }) => Some(Hint::RelayedUpTo(*next)),
            Ok(Reply::Overtaken { numbers, .. }) => Some(Hint::Overtaken(numbers.clone())),
            _ => None,
        };
        let undone = (0..).map(|index| applied.undone_by(index));
        let mut commands = Vec::from_iter(applied.replies.iter().map(hint).zip(undone));
        if applied.undone.is_empty() && commands.iter().all(|(hint, _)| hint.is_none()) {
            commands = Vec::new();
        }
        Self {
            steps: applied.steps.clone(),
            commands,
        }
    }
}

impl Naive {
    /// Applies a Raft entry like [`Naive::follow`]. In addition, `hints` says where the real state
    /// machine cut a relay short or reached a byte quota.
    pub fn follow_with(&mut self, entry: &Batch, hints: &Hints) -> Vec<Outcome> {
        self.hints = hints.commands.iter().cloned().collect();
        self.follow(entry, &hints.steps)
    }

    /// Rejects the command if the real state machine reported a full byte quota. The report is
    /// trusted only if the command stores data and the namespace has a byte quota.
    pub(crate) fn check_byte_quota(&self, op: &Op) -> Result<(), Refusal> {
        match op {
            _ if self.hint != Some(Hint::OverQuota) => Ok(()),
            Op::Publish(command) => self.reject_if_byte_quota_set(&command.namespace),
            Op::Transact(command)
                if !command.publish.is_empty()
                    || !command.joins.is_empty()
                    || command.put.iter().any(|it| !it.delete) =>
            {
                self.reject_if_byte_quota_set(&command.namespace)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn reject_if_byte_quota_set(&self, namespace: &str) -> Result<(), Refusal> {
        match self.space(namespace)?.quotas.bytes {
            0 => Ok(()),
            limit => Err(Refusal::QuotaReached {
                what: "bytes",
                limit,
            }),
        }
    }
}
