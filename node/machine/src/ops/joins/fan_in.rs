//! Counts the children of a fan-in, and ends one that times out.

use quorate_terms::joins::TIMEOUT_HEADER;

use super::home::{Home, decode, with_header};
use super::{Decision, is_quota_exempt_size};
use crate::command::{Join, JoinOutcome};
use crate::error::Stop;
use crate::joins::{Children, Continuation, Record};
use crate::store::Store;
use crate::tx::Tx;

pub(super) fn complete_child<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    join: &Join,
    record: Option<Record>,
) -> Result<Decision, Stop> {
    let is_exempt = (record.is_some() || home.is_accepted) && is_quota_exempt_size(join);
    let (mut children, timeout) = match record {
        None => (Children::new(join.of), None),
        Some(Record::FanIn(children)) => (children, None),
        Some(Record::TimedFanIn { children, timeout }) => (children, Some(timeout)),
        Some(record) => {
            return Ok(Decision {
                record,
                outcome: JoinOutcome::Late,
            });
        }
    };
    children.queue.clone_from(&join.queue);
    let outcome = match children.mark(join.index) {
        false => JoinOutcome::Duplicate,
        true if children.remaining > 0 => JoinOutcome::Kept,
        true => {
            let publish = if is_exempt {
                Home::publish_ignoring_byte_quota
            } else {
                Home::publish
            };
            publish(home, tx, &join.queue, &decode(join.message.clone()))?;
            JoinOutcome::Delivered
        }
    };
    let record = match timeout {
        Some(timeout) if children.remaining > 0 => Record::TimedFanIn { children, timeout },
        _ => Record::FanIn(children),
    };
    Ok(Decision { record, outcome })
}

/// Sets a fan-in's timeout. Only the first timeout counts; later ones are ignored.
pub(super) fn set_timeout(
    now_ms: u64,
    home: &Home,
    join: &Join,
    record: Option<Record>,
) -> Decision {
    let mut children = match record {
        None => Children::new(join.of),
        Some(Record::FanIn(children)) if children.remaining > 0 => children,
        Some(record @ Record::ExpiredFanIn(_)) => {
            return Decision {
                record,
                outcome: JoinOutcome::Late,
            };
        }
        Some(record) => {
            return Decision {
                record,
                outcome: JoinOutcome::Duplicate,
            };
        }
    };
    if children.queue.is_empty() {
        children.queue.clone_from(&join.queue);
    }
    let timeout = Continuation::of(
        join,
        now_ms.saturating_add(join.timeout_ms.max(1)),
        home.name(),
    );
    Decision {
        record: Record::TimedFanIn { children, timeout },
        outcome: JoinOutcome::Kept,
    }
}

pub(super) fn time_out<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    children: Children,
    timeout: &Continuation,
) -> Result<Record, Stop> {
    let missing: Vec<String> = children
        .first_missing_indexes()
        .iter()
        .map(u32::to_string)
        .collect();
    let more = if missing.len() < children.remaining as usize {
        ", ..."
    } else {
        ""
    };
    let done = children.done_count();
    let state = format!(
        "{done} of {} done; missing: {}{more}",
        children.of,
        missing.join(", ")
    );
    let message = with_header(decode(timeout.message()), TIMEOUT_HEADER, &state);
    Home::of_timeout(namespace, timeout).publish_ignoring_byte_quota(
        tx,
        &timeout.queue,
        &message,
    )?;
    Ok(Record::ExpiredFanIn(children))
}
