//! Facts that the model takes from the machine's responses, because it counts neither rows nor
//! stored bytes.

use quorate_machine::Applied;
use quorate_machine::command::{Batch, Op};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::work::Step;

use crate::naive::Naive;

/// Why the machine applied only part of a command, or none of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The namespace's byte quota rejected the command.
    OverQuota,
    /// The byte quota rejected the relayed message with this number.
    OverQuotaAt(u64),
    /// The entry ran out of work budget for relayed messages from this relay number on, if there
    /// were any.
    RelayedUpTo(u64),
    /// A relay command tried to bypass blocked parcels, and only these parcels fitted in the quota
    /// and the entry's budget.
    Overtaken(Vec<u64>),
}

/// What the machine reports about an entry, for [`Naive::follow_with`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hints {
    steps: Vec<Step>,
    /// For each command, why the machine applied it only in part, and the background work that it
    /// rolled back. Empty if no command has either.
    commands: Vec<(Option<Hint>, Vec<Step>)>,
}

impl Hints {
    /// Extracts the hints from an entry that the machine has applied.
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
    /// Like [`Naive::follow`], for an entry that may have relays or reach a byte quota.
    pub fn follow_with(&mut self, entry: &Batch, hints: &Hints) -> Vec<Outcome> {
        self.hints = hints.commands.iter().cloned().collect();
        self.follow(entry, &hints.steps)
    }

    /// Accepts the machine's report of a reached byte quota, provided that the command stores data
    /// and the namespace has such a quota.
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
