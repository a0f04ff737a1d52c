//! Estimates an operation's weight, which is the number of rows that it touches. The estimate does
//! not read the state. The leader limits each log entry by weight as well as by bytes, so that
//! applying it takes a bounded time.
//!
//! A weight counts rows, as [`crate::limits::ENTRY_ROWS`] does. Scans, leases and due timers have
//! no weight, because an entry that has spent its work budget defers them to the next one.

use crate::command::{Cargo, Outcome, Relay, SettleRange, Transact};
use crate::limits::ENTRY_ROWS;
use crate::message::{EXPIRES, IDENTIFIED};
use crate::work::rows_per_message;

/// The base cost of every operation, in rows: looking up its names, loading its queue's state and
/// replying.
pub(crate) const SMALL: u64 = 12;
/// The estimated cost, in rows, of an operation that does as much as the work budget allows and
/// continues in later Raft entries.
pub(crate) const INCREMENTAL: u64 = ENTRY_ROWS / 4;
/// The estimated cost, in rows, of an operation that visits every subscription of a queue.
pub(crate) const WHOLE_ENTRY: u64 = ENTRY_ROWS;
/// The rows touched to store a batch of messages: its metadata, its bodies and its receipts.
const BATCH_ROWS: u64 = 12;
/// The rows touched to look up and store a message id.
const ID_ROWS: u64 = 4;
/// The rows touched to write a KV key and its expiry timer.
const PUT_ROWS: u64 = 8;
/// The rows touched for a change to a fan-in or event, which reads and writes its KV record, and
/// may cancel a timer and publish a message.
const JOIN_ROWS: u64 = 2 * PUT_ROWS + SMALL + BATCH_ROWS;
/// The rows touched to change a workflow run's journal, and to wake, suspend or end the run.
const RUN_ROWS: u64 = 96;
/// The rows touched to check a precondition.
const REQUIRE_ROWS: u64 = 4;
/// The rows touched to find a range of leases, and to split the stored ranges at both of its ends.
const RANGE_ROWS: u64 = 16;

pub(crate) fn of_batch(messages: usize, attributes: u32) -> u64 {
    let ids = if attributes & IDENTIFIED == 0 {
        0
    } else {
        ID_ROWS
    };
    let expiries = u64::from(attributes & EXPIRES != 0);
    BATCH_ROWS + messages as u64 * (ids + expiries)
}

/// Estimates the rows touched to settle a range of messages. Acknowledging the range touches one
/// row in an unordered subscription, but up to one row per message in order `key`. The order is
/// unknown here, so the estimate lies in between. Requeuing is always charged per message.
pub(crate) fn of_settle_range(range: &SettleRange) -> u64 {
    let count = u64::from(range.count);
    let each = match Outcome::try_from(range.outcome) {
        Ok(Outcome::Ack | Outcome::Extend) => rows_per_message(false) / 2,
        _ => rows_per_message(true),
    };
    RANGE_ROWS + count * each
}

pub(crate) fn of_transaction(command: &Transact) -> u64 {
    let settles: u64 = command
        .settle
        .iter()
        .map(|lease| of_settle_range(&lease.range))
        .sum();
    let publishes: u64 = command
        .publish
        .iter()
        .map(|publish| of_batch(publish.lengths.len(), publish.attributes))
        .sum();
    let taken = (command.cancel.len() + command.take_parked.len()) as u64 * SMALL;
    // Routing gets a flat cost estimate, because the number of queues that it reaches depends on
    // the state.
    let is_routed = command
        .publish
        .iter()
        .any(|publish| publish.queue == quorate_terms::routing::EXCHANGES);
    settles
        + if is_routed { INCREMENTAL / 4 } else { 0 }
        + taken
        + command.joins.len() as u64 * JOIN_ROWS
        + publishes
        + command.addresses.len() as u64 * RUN_ROWS
        + command
            .record
            .as_ref()
            .map_or(0, |it| RUN_ROWS + 3 * it.entries.len() as u64)
        + (command.put.len() + command.reports.len()) as u64 * PUT_ROWS
        + command.require.len() as u64 * REQUIRE_ROWS
}

pub(crate) fn of_append(command: &crate::command::Append) -> u64 {
    2 * BATCH_ROWS
        * command
            .lengths
            .len()
            .div_ceil(crate::limits::CHUNK_MESSAGES_WITH_ROWS_MAX) as u64
}

pub(crate) fn of_relay(command: &Relay) -> u64 {
    let messages: u64 = command
        .parcels
        .iter()
        .map(|one| {
            of_batch(one.lengths.len(), one.attributes)
                + one.address.as_ref().map_or(0, |_| RUN_ROWS)
        })
        .sum();
    // Applying a relayed queue definition touches each subscription that it lists, so its encoded
    // size approximates its cost.
    let definitions = command
        .parcels
        .iter()
        .map(|one| 4 * SMALL + one.messages.len() as u64)
        .sum();
    // A relay stops when the Raft entry's work budget is spent, which caps its cost.
    WHOLE_ENTRY.min(match command.cargo() {
        Cargo::Definitions => definitions,
        Cargo::Joins | Cargo::Outcomes => command.parcels.len() as u64 * JOIN_ROWS,
        Cargo::Placed | Cargo::Unplaced => messages,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Op, Publish, Settle, Tick};
    use crate::limits::ENTRY_WEIGHT;

    #[test]
    fn estimated_command_cost_is_higher_for_message_ids_and_retries() {
        let plain = Op::Publish(Publish {
            lengths: vec![100; 4096],
            ..Publish::default()
        });
        let with_ids = Op::Publish(Publish {
            lengths: vec![100; 4096],
            attributes: IDENTIFIED,
            ..Publish::default()
        });
        assert!(
            1024 * Op::weight(&plain) <= ENTRY_WEIGHT,
            "an entry may be full of plain publishes"
        );
        assert!(Op::weight(&with_ids) > 100 * Op::weight(&plain));
        let settle = |outcome: Outcome, count| {
            let range = SettleRange {
                count,
                outcome: outcome.into(),
                ..SettleRange::default()
            };
            Op::weight(&Op::Settle(Settle {
                ranges: vec![range],
                ..Settle::default()
            }))
        };
        assert!(settle(Outcome::Retry, 100) > settle(Outcome::Ack, 100));
        assert!(settle(Outcome::Ack, 500) < ENTRY_WEIGHT);
        assert!(4 * Op::weight(&Op::Tick(Tick {})) < ENTRY_WEIGHT);
    }
}
