//! The reference model's check that the leader has validated message bodies against their queue's
//! schema.

use quorate_machine::command::{QueueSettings, Transact};
use quorate_machine::reply::Refusal;

use crate::fields::require;
use crate::naive::Naive;
use crate::namespaces::path;

pub(crate) fn check_settings(given: &QueueSettings) -> Result<(), Refusal> {
    let kinds = u8::from(given.schema_id() != 0) + u8::from(given.schema_prefix());
    let kinds_max = u8::from(!given.workflow());
    require(
        given.schema_id() < 1 << 31 && kinds <= kinds_max,
        "schema_id",
    )
}

impl Naive {
    /// Checks that the leader validated a transaction against a queue's current schema. `routed`
    /// has the indexes of the messages that are routed to the queue.
    pub(crate) fn check_validated(
        &self,
        command: &Transact,
        queue: &str,
        routed: &[u32],
    ) -> Result<(), Refusal> {
        let found = self.queues.get(&path(&command.namespace, queue));
        let rule = found.map_or(0, |it| it.settings.rule());
        let is_listed = command.validated.iter().any(|it| {
            (it.queue.as_str(), it.rule) == (queue, rule)
                && routed.iter().all(|index| it.routed.contains(index))
                && !routed.iter().any(|index| it.invalid.contains(index))
        });
        match rule == 0 || is_listed {
            true => Ok(()),
            false => Err(Refusal::Unvalidated(queue.into())),
        }
    }
}

/// The index of the first message of the transaction's `nth` batch, among all its messages.
pub(crate) fn first_index(command: &Transact, nth: u32) -> u32 {
    let earlier = &command.publish[..nth as usize];
    earlier.iter().map(|it| it.lengths.len() as u32).sum()
}
