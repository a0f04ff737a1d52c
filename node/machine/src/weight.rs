//! How much a command may have to do, as far as it can be known without the state: what packs commands into
//! entries closes an entry by weight as well as by bytes, so that applying one takes a bounded time.
//!
//! A weight counts rows, as [`crate::limits::ENTRY_ROWS`] does. What an entry leaves to the next when it is
//! full (looks, leases, what is due) weighs nothing here: only what a command has to go through with.

use crate::command::{Op, Outcome, SettleRange, Transact};
use crate::limits::ENTRY_ROWS;
use crate::message::{EXPIRES, IDENTIFIED};
use crate::work::rows_per_message;

/// Whatever a command does: header rows, names, an answer.
const COMMAND_ROWS: u64 = 12;
/// A batch of messages: its chunk, its body, the receipts.
const BATCH_ROWS: u64 = 12;
/// An id is looked up, and noted.
const ID_ROWS: u64 = 4;
/// A key of the KV, with its deadline.
const PUT_ROWS: u64 = 8;
/// A requirement.
const REQUIRE_ROWS: u64 = 4;
/// A range of leases is looked for, and leaves parts of runs at both of its ends.
const RANGE_ROWS: u64 = 16;

/// Rows that carrying out a command touches at most, or as near to that as it can be known.
pub fn weight(op: &Op) -> u64 {
    COMMAND_ROWS
        + match op {
            Op::Publish(command) => batch(command.lengths.len(), command.attributes),
            Op::Settle(command) => command.ranges.iter().map(range).sum(),
            Op::Transact(command) => transaction(command),
            // They do what an entry has room for, and little more.
            Op::Tick(_)
            | Op::Seek(_)
            | Op::CreateSub(_)
            | Op::UpdateQueue(_)
            | Op::Unpark(_)
            | Op::Detach(_) => ENTRY_ROWS / 4,
            // They go through the subscriptions of a queue.
            Op::Purge(_) | Op::DeleteQueue(_) | Op::DeleteSub(_) => ENTRY_ROWS,
            Op::CreateQueue(_)
            | Op::OpenProducer(_)
            | Op::CloseProducer(_)
            | Op::Attach(_)
            | Op::Credit(_)
            | Op::GiveNodeIds(_)
            | Op::RaiseVersion(_)
            | Op::UpdateSub(_)
            | Op::Pause(_)
            | Op::PutUser(_)
            | Op::PutNamespace(_)
            | Op::RecordAudit(_)
            | Op::BeginEpoch(_)
            | Op::Reschedule(_) => COMMAND_ROWS,
        }
}

fn batch(messages: usize, attributes: u32) -> u64 {
    let ids = if attributes & IDENTIFIED == 0 { 0 } else { ID_ROWS };
    let expiries = u64::from(attributes & EXPIRES != 0);
    BATCH_ROWS + messages as u64 * (ids + expiries)
}

/// An acknowledged stretch is one run for a subscription without order, and as many as it has messages for
/// one with keys: mostly it is something in between. What goes back does so message by message.
fn range(range: &SettleRange) -> u64 {
    let count = u64::from(range.count);
    let each = match Outcome::try_from(range.outcome) {
        Ok(Outcome::Ack | Outcome::Extend) => rows_per_message(false) / 2,
        _ => rows_per_message(true),
    };
    RANGE_ROWS + count * each
}

fn transaction(command: &Transact) -> u64 {
    let settles: u64 = command.settle.iter().map(|lease| range(&lease.range)).sum();
    let publishes: u64 =
        command.publish.iter().map(|publish| batch(publish.lengths.len(), publish.attributes)).sum();
    let taken = (command.cancel.len() + command.take_parked.len()) as u64 * COMMAND_ROWS;
    settles
        + taken
        + publishes
        + command.put.len() as u64 * PUT_ROWS
        + command.require.len() as u64 * REQUIRE_ROWS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Publish, Settle, Tick};
    use crate::limits::ENTRY_WEIGHT;

    #[test]
    fn what_is_plain_weighs_little_and_what_names_many_messages_weighs_much() {
        let plain = Op::Publish(Publish { lengths: vec![100; 4096], ..Publish::default() });
        let with_ids =
            Op::Publish(Publish { lengths: vec![100; 4096], attributes: IDENTIFIED, ..Publish::default() });
        assert!(1024 * weight(&plain) <= ENTRY_WEIGHT, "an entry may be full of plain publishes");
        assert!(weight(&with_ids) > 100 * weight(&plain));
        let settle = |outcome: Outcome, count| {
            let range = SettleRange { count, outcome: outcome.into(), ..SettleRange::default() };
            weight(&Op::Settle(Settle { ranges: vec![range], ..Settle::default() }))
        };
        assert!(settle(Outcome::Retry, 100) > settle(Outcome::Ack, 100));
        assert!(settle(Outcome::Ack, 500) < ENTRY_WEIGHT);
        assert!(4 * weight(&Op::Tick(Tick {})) < ENTRY_WEIGHT);
    }
}
