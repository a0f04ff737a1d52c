//! Converts client settle requests (ack, retry, release, extend, park) to commands, and
//! deduplicates their failure reasons.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::command::{self, Outcome};
use quorate_machine::limits::{
    REASON_BYTES_MAX, SETTLE_MESSAGES_MAX, SETTLE_RANGES_MAX, SETTLE_REQUEST_MESSAGES_MAX,
    SETTLE_REQUEST_RANGES_MAX,
};
use quorate_machine::reply::Refusal;
use quorate_terms::failure;

/// The requested outcome for consecutive messages that a consumer holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Range {
    /// Position of the first message.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// The first message's token. The following messages have consecutive tokens.
    pub first_token: u64,
    /// The outcome. An unspecified one is rejected.
    pub outcome: Outcome,
    /// The delay with [`Outcome::Retry`], or the extension with [`Outcome::Extend`], in
    /// milliseconds; 0 means the subscription's setting.
    pub delay_ms: u64,
    /// The failure reason for [`Outcome::Retry`] and [`Outcome::Park`], [joined](failure::join)
    /// with a stack trace.
    pub reason: String,
    /// In a transaction: the result with [`Outcome::Ack`], or the progress with
    /// [`Outcome::Extend`].
    pub report: Option<Bytes>,
    /// Whether the report of an acknowledgement is an error, which fails a workflow's step.
    pub is_failure: bool,
}

/// Builds a consumer's settle command. Ranges with the same reason share one copy of it.
pub(crate) fn build_settle(
    consumer: u64,
    ranges: Vec<Range>,
    mut reasons: Reasons,
) -> command::Settle {
    let ranges = ranges
        .into_iter()
        .map(|range| to_command_range(range, &mut reasons))
        .collect();
    command::Settle {
        consumer,
        ranges,
        reasons: reasons.into_list(),
    }
}

/// Splits a request into parts that each fit in one command, in the order in which to propose them.
///
/// Giving up a message (retry, release or park) can revoke the leases of later messages. So acks
/// and extensions come first, and the other parts follow in descending position order.
///
/// # Errors
/// The request is too large.
pub(crate) fn split(mut ranges: Vec<Range>) -> Result<Vec<Vec<Range>>, Refusal> {
    check_count(ranges.len())?;
    let messages: u64 = ranges.iter().map(|range| u64::from(range.count)).sum();
    Refusal::unless_at_most("ranges", messages, SETTLE_REQUEST_MESSAGES_MAX, "messages")?;
    if ranges.len() <= SETTLE_RANGES_MAX && messages <= SETTLE_MESSAGES_MAX {
        return Ok(vec![ranges]);
    }
    ranges.sort_by_key(|range| range.first_position);
    let (kept, returned) = ranges
        .into_iter()
        .partition(|range| matches!(range.outcome, Outcome::Ack | Outcome::Extend));
    Ok(split_by_size(kept)
        .into_iter()
        .chain(split_by_size(returned).into_iter().rev())
        .collect())
}

fn split_by_size(ranges: Vec<Range>) -> Vec<Vec<Range>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut remaining = SETTLE_MESSAGES_MAX as u32;
    for mut rest in ranges {
        loop {
            let count = rest.count.min(remaining);
            part.push(Range {
                count,
                ..rest.clone()
            });
            remaining -= count;
            if remaining == 0 || part.len() == SETTLE_RANGES_MAX {
                parts.push(std::mem::take(&mut part));
                remaining = SETTLE_MESSAGES_MAX as u32;
            }
            rest.first_position = rest.first_position.saturating_add(count.into());
            rest.first_token = rest.first_token.saturating_add(count.into());
            rest.count -= count;
            if rest.count == 0 {
                break;
            }
        }
    }
    parts.extend((!part.is_empty()).then_some(part));
    parts
}

/// Checks the number of ranges in a settle. Protocol front ends call this before they decode the
/// ranges.
///
/// # Errors
/// There are too many ranges.
pub fn check_count(ranges: usize) -> Result<(), Refusal> {
    check_at_most("ranges", ranges, SETTLE_REQUEST_RANGES_MAX)
}

/// Refuses a request whose `field` has more than `limit` items. Call it before doing any work on
/// the items.
pub(crate) fn check_at_most(
    field: &'static str,
    found: usize,
    limit: usize,
) -> Result<(), Refusal> {
    Refusal::unless_at_most(field, found, limit, "at once")
}

/// Converts a range to its command form, replacing its reason with the reason's number.
pub(crate) fn to_command_range(range: Range, reasons: &mut Reasons) -> command::SettleRange {
    let Range {
        first_position,
        count,
        first_token,
        outcome,
        delay_ms,
        reason,
        report: _,
        is_failure: _,
    } = range;
    let outcome = outcome.into();
    let reason = reasons.number_of(reason);
    command::SettleRange {
        first_position,
        count,
        first_token,
        outcome,
        delay_ms,
        reason,
    }
}

/// The distinct failure reasons of a command's ranges.
pub(crate) struct Reasons {
    numbers: BTreeMap<String, u32>,
    are_kept: bool,
    /// Whether reasons keep their stack traces. Entries before format version 6 cannot store them.
    pub(crate) keeps_stacks: bool,
}

impl Reasons {
    /// Creates an empty set. Unless `are_kept`, reasons are discarded as they are added.
    pub(crate) fn new(are_kept: bool) -> Self {
        Self {
            numbers: BTreeMap::new(),
            are_kept,
            keeps_stacks: true,
        }
    }

    /// Adds a failure reason to the set, and returns its number, counted from 1. 0 means no reason.
    fn number_of(&mut self, mut reason: String) -> u32 {
        let length = failure::split(&reason).0.len();
        if length > REASON_BYTES_MAX {
            return command::SettleRange::REASON_TOO_LONG;
        }
        reason.truncate(if self.keeps_stacks {
            usize::MAX
        } else {
            length
        });
        if reason.is_empty() || !self.are_kept {
            return 0;
        }
        // The conversion cannot fail, because there are never more reasons than ranges.
        let next =
            u32::try_from(self.numbers.len() + 1).unwrap_or(command::SettleRange::REASON_TOO_LONG);
        *self.numbers.entry(reason).or_insert(next)
    }

    /// The reasons, ordered by their numbers.
    pub(crate) fn into_list(self) -> Vec<String> {
        let mut list = vec![String::new(); self.numbers.len()];
        for (reason, number) in self.numbers {
            list[number as usize - 1] = reason;
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(reason: &str) -> Range {
        Range {
            count: 1,
            reason: reason.into(),
            ..Range::default()
        }
    }

    #[test]
    fn failure_reasons_are_deduplicated_in_order() {
        let long = "x".repeat(REASON_BYTES_MAX + 1);
        let ranges = ["b", "", "a", "b", &long, "a", &long[1..]]
            .map(range)
            .to_vec();
        let numbers = |settle: &command::Settle| -> Vec<u32> {
            settle.ranges.iter().map(|range| range.reason).collect()
        };
        let kept = build_settle(7, ranges.clone(), Reasons::new(true));
        assert_eq!(
            numbers(&kept),
            [1, 0, 2, 1, command::SettleRange::REASON_TOO_LONG, 2, 3]
        );
        assert_eq!(kept.reasons, ["b", "a", &long[1..]]);
        let forgotten = build_settle(7, ranges, Reasons::new(false));
        let invalid = command::SettleRange::REASON_TOO_LONG;
        assert_eq!(
            numbers(&forgotten),
            [0, 0, 0, 0, invalid, 0, 0],
            "unlawful in any case"
        );
        assert!(forgotten.reasons.is_empty());
    }

    #[test]
    fn settle_request_with_too_many_ranges_or_messages_is_rejected() {
        assert!(split(vec![range("r"); SETTLE_REQUEST_RANGES_MAX + 1]).is_err());
        assert!(
            split(vec![Range {
                count: SETTLE_REQUEST_MESSAGES_MAX as u32 + 1,
                ..range("")
            }])
            .is_err()
        );
    }

    #[test]
    fn oversized_settle_request_is_split_with_acks_first_and_releases_in_reverse_order() {
        let of = |first, count, outcome| Range {
            first_position: first,
            first_token: first + 7,
            count,
            outcome,
            ..range("")
        };
        let ack = Outcome::Ack;
        let release = Outcome::Release;
        let parts = split(vec![
            of(1, 600, release),
            of(601, 513, ack),
            of(2000, 0, ack),
        ]);
        let expected = vec![
            vec![of(601, 512, ack)],
            vec![of(1113, 1, ack), of(2000, 0, ack)],
            vec![of(513, 88, release)],
            vec![of(1, 512, release)],
        ];
        assert_eq!(parts, Ok(expected));
    }
}
