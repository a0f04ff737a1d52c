//! Converts messages, leases and positions between protobuf and internal types.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::Outcome;
use quorate_machine::effect::Lease;
use quorate_machine::message::Message;
use quorate_machine::reply::{LeftHow, NotSettled, PositionRun, ProducerOpened, Settled};
use quorate_proto::v1;
use quorate_service::messages::settle::Range;

use super::status::Failure;

/// Converts a stored message to its wire form.
pub fn message_out(stored: Bytes) -> Result<v1::Message, Failure> {
    let message = Message::decode(stored)
        .map_err(|e| Failure::internal(format!("failed to decode a stored message: {e}")))?;
    let headers = message.headers.into_iter().map(|h| v1::Header {
        name: h.name,
        value: h.value,
    });
    Ok(v1::Message {
        id: message.id,
        key: message.key,
        subject: message.subject,
        headers: headers.collect(),
        body: message.body,
        content_type: message.content_type,
        delay_ms: message.delay_ms,
        deliver_at_ms: message.deliver_at_ms,
        ttl_ms: message.ttl_ms,
        priority: message.priority,
        partition: message.partition,
    })
}

/// Converts a range of leases to settle.
pub fn range_in(range: v1::SettleRange) -> Range {
    let v1::SettleRange {
        first_position,
        count,
        first_token,
        outcome,
        delay_ms,
        reason,
        stack,
    } = range;
    let reason = quorate_terms::failure::join(&reason, &stack);
    Range {
        first_position,
        count,
        first_token,
        outcome: outcome_in(outcome),
        delay_ms,
        reason,
        report: None,
        is_failure: false,
    }
}

/// Converts a settle outcome. An unknown value becomes `Unspecified`, which the state machine
/// rejects for that range only.
fn outcome_in(outcome: i32) -> Outcome {
    match v1::Outcome::try_from(outcome) {
        Ok(v1::Outcome::Ack) => Outcome::Ack,
        Ok(v1::Outcome::Retry) => Outcome::Retry,
        Ok(v1::Outcome::Release) => Outcome::Release,
        Ok(v1::Outcome::Extend) => Outcome::Extend,
        Ok(v1::Outcome::Park) => Outcome::Park,
        Ok(v1::Outcome::Unspecified) | Err(_) => Outcome::Unspecified,
    }
}

/// Converts the result of a settle.
pub fn settled_out(id: u64, settled: Settled, now_ms: u64) -> v1::Settled {
    let refused = settled.refused.into_iter().map(not_settled_out).collect();
    let left = settled.left.into_iter().map(|left| v1::SettleLeft {
        first_position: left.first_position,
        count: left.count,
        how: match left.how {
            LeftHow::Parked => v1::LeftHow::Parked.into(),
            LeftHow::Blocked => v1::LeftHow::Blocked.into(),
            LeftHow::Discarded => v1::LeftHow::Discarded.into(),
            LeftHow::Expired => v1::LeftHow::Expired.into(),
        },
    });
    let revoked = settled.revoked.iter().map(revoked_out);
    v1::Settled {
        id,
        refused,
        left: left.collect(),
        revoked: revoked.collect(),
        now_ms,
    }
}

/// Converts a revoked lease.
pub fn revoked_out(lease: &Lease) -> v1::Revoked {
    let Lease {
        first_position,
        count,
        first_token,
        ..
    } = *lease;
    v1::Revoked {
        first_position,
        count,
        first_token,
        is_removed: false,
    }
}

fn not_settled_out(not_settled: NotSettled) -> v1::SettleRefused {
    v1::SettleRefused {
        first_position: not_settled.first_position,
        count: not_settled.count,
        first_token: not_settled.first_token,
        refusal: Some(Failure::from(not_settled.refusal).into_refusal()),
    }
}

/// Converts an opened producer session.
pub fn opened_out(opened: ProducerOpened, partitions: u32) -> v1::ProducerOpened {
    let ProducerOpened {
        producer,
        epoch,
        last_seq,
    } = opened;
    v1::ProducerOpened {
        epoch,
        last_seq,
        producer,
        partitions,
        accepts_compressed: false,
    }
}

/// Converts the positions of published messages.
pub fn positions_out(runs: Vec<PositionRun>) -> Vec<v1::PositionRun> {
    let out = |run: PositionRun| {
        let PositionRun {
            first_position,
            count,
            duplicate,
        } = run;
        v1::PositionRun {
            first_position,
            count,
            duplicate,
        }
    };
    if runs.iter().any(|run| run.first_position == 0) {
        // A message that is relayed to another partition has position 0. Clients count up from
        // `first_position`, so each such message needs a `PositionRun` of its own.
        let relayed = |run: &PositionRun| run.first_position == 0;
        let mut all = Vec::new();
        for run in runs {
            let (times, count) = if relayed(&run) {
                (run.count, 1)
            } else {
                (1, run.count)
            };
            all.extend((0..times).map(|_| out(PositionRun { count, ..run })));
        }
        return all;
    }
    runs.into_iter().map(out).collect()
}

/// A variant's user-facing name: `CreateQueue` becomes `create-queue`.
pub fn name_of(variant: impl std::fmt::Debug) -> String {
    let variant = format!("{variant:?}");
    let word = |at: usize, c: char| {
        if at > 0 && c.is_ascii_uppercase() {
            format!("-{c}")
        } else {
            c.to_string()
        }
    };
    variant
        .chars()
        .enumerate()
        .map(|(at, c)| word(at, c))
        .collect::<String>()
        .to_lowercase()
}
