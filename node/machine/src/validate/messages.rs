//! Validates publish and settle commands.

use bytes::Bytes;

use super::field::{at_most, check_queue_path, invalid};
use crate::command::{Publish, Settle, SettleRange};
use crate::compression;
use crate::limits::{
    PUBLISH_BYTES_MAX, PUBLISH_MESSAGES_MAX, REASON_BYTES_MAX, SETTLE_MESSAGES_MAX,
    SETTLE_RANGES_MAX,
};
use crate::reply::Refusal;

pub(crate) fn check_publish(command: &Publish) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "queue", &command.queue)?;
    check_batch(&command.lengths, &command.messages)?;
    let has_session = command.producer != 0 || command.epoch != 0;
    if has_session && command.first_seq == 0 {
        return invalid("first_seq", "must be at least 1");
    }
    Ok(())
}

/// Checks the number of messages, and that their lengths add up to the size of the batch.
pub(super) fn check_batch(lengths: &[u32], messages: &Bytes) -> Result<(), Refusal> {
    if !(1..=PUBLISH_MESSAGES_MAX).contains(&lengths.len()) {
        let problem = format!(
            "got {} messages, but a batch must have 1 to {PUBLISH_MESSAGES_MAX}",
            lengths.len()
        );
        return invalid("messages", problem);
    }
    let bytes = plain_size(lengths, messages)?;
    let sum: u64 = lengths.iter().map(|length| u64::from(*length)).sum();
    if sum != bytes {
        return invalid("lengths", format!("the sum is {sum}, expected {bytes}"));
    }
    Ok(())
}

/// The size of a batch before compression, which is what its limit applies to.
pub(super) fn plain_size(lengths: &[u32], messages: &Bytes) -> Result<u64, Refusal> {
    let bytes = compression::plain_bytes(messages) as u64;
    at_most(
        "messages",
        bytes,
        PUBLISH_BYTES_MAX as u64,
        "bytes in a batch",
    )?;
    if !compression::is_well_formed(lengths, messages) {
        invalid("messages", "the compressed batch is malformed")?;
    }
    Ok(bytes)
}

/// Checks only a settle command's counts and failure reasons. Each range of messages is checked
/// when it is applied, so that an invalid range does not fail the others.
pub(crate) fn check_settle(command: &Settle) -> Result<(), Refusal> {
    check_ranges("ranges", command.ranges.iter())?;
    check_reasons(&command.reasons)
}

pub(super) fn check_ranges<'a>(
    field: &'static str,
    ranges: impl ExactSizeIterator<Item = &'a SettleRange>,
) -> Result<(), Refusal> {
    at_most(
        field,
        ranges.len() as u64,
        SETTLE_RANGES_MAX as u64,
        "ranges",
    )?;
    let messages = ranges.map(|range| u64::from(range.count)).sum();
    at_most(field, messages, SETTLE_MESSAGES_MAX, "messages")
}

/// Checks the length of each failure reason. Also limits the number of reasons to the maximum
/// number of ranges in a settle.
pub(super) fn check_reasons(reasons: &[String]) -> Result<(), Refusal> {
    at_most(
        "reasons",
        reasons.len() as u64,
        SETTLE_RANGES_MAX as u64,
        "reasons",
    )?;
    reasons
        .iter()
        .map(|one| quorate_terms::failure::split(one))
        .try_for_each(|(reason, stack)| {
            at_most(
                "reason",
                reason.len() as u64,
                REASON_BYTES_MAX as u64,
                "bytes",
            )?;
            at_most(
                "stack",
                stack.len() as u64,
                crate::limits::STACK_BYTES_MAX as u64,
                "bytes",
            )
        })
}
