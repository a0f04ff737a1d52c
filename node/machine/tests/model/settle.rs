//! Generates random acknowledgements, retries and other lease outcomes.

use proptest::prelude::*;
use quorate_machine::command::{Op, Settle, SettleRange};
use quorate_model::naive::{At, Naive, Row, Sub};

use crate::ops::pick_by_share;

/// The failure reasons sent with every settle. One is empty, and the last is sometimes made too
/// long.
const REASONS: [&str; 4] = ["no luck", "out of order", "", "x"];

/// Which further leases a generated settle covers, besides its first.
#[derive(Clone, Copy, Debug)]
enum Extent {
    /// The following leases with consecutive positions and tokens, sent as one range.
    Range,
    /// The following leases with consecutive positions and tokens, each sent as its own range.
    Singly,
    /// The consumer's following leases, each sent as its own range.
    Held,
}

#[derive(Clone, Debug)]
pub struct Pick {
    /// Picks the first lease to settle: the one `start / 256` of the way through the consumer's
    /// leases.
    start: u8,
    count: u64,
    outcome: i32,
    delay_ms: u64,
    reason: u32,
    position_off: u64,
    token_off: u64,
    extent: Extent,
}

pub fn pick() -> impl Strategy<Value = Pick> {
    let outcome = prop_oneof![
        8 => Just(1),
        6 => Just(2),
        3 => Just(3),
        2 => Just(4),
        2 => Just(5),
        1 => prop_oneof![Just(0), Just(9)],
    ];
    let delay_ms = prop_oneof![9 => Just(0u64), 3 => 100u64..600, 1 => 1u64..100, 1 => Just(1)];
    let reason = prop_oneof![5 => Just(0u32), 7 => 1u32..4, 1 => 4u32..6];
    let extent =
        prop_oneof![2 => Just(Extent::Range), 1 => Just(Extent::Singly), 3 => Just(Extent::Held)];
    let off = || prop_oneof![30 => Just(0u64), 1 => 1u64..9];
    let count = prop_oneof![1 => Just(0u64), 20 => 1u64..7, 20 => Just(1)];
    (
        any::<u8>(),
        count,
        outcome,
        delay_ms,
        reason,
        (off(), off()),
        extent,
    )
        .prop_map(
            |(start, count, outcome, delay_ms, reason, (position_off, token_off), extent)| Pick {
                start,
                count,
                outcome,
                // An ack or a park with a delay is rejected, so generate that only occasionally.
                delay_ms: if matches!(outcome, 1 | 5) && delay_ms % 8 != 0 {
                    0
                } else {
                    delay_ms
                },
                reason,
                position_off,
                token_off,
                extent,
            },
        )
}

pub fn sub_of(naive: &Naive, consumer: u64) -> Option<&Sub> {
    let row = naive.consumers.get(&consumer)?;
    let queue = naive.queues.values().find(|queue| queue.id == row.queue)?;
    queue.subs.values().find(|sub| sub.id == row.sub)
}

/// Builds a settle command, usually for a consumer that holds leases and otherwise for the consumer
/// id `anyone`.
pub fn resolve(naive: &Naive, share: usize, anyone: u64, picks: &[Pick]) -> Op {
    let holds = |id: &u64| sub_of(naive, *id).is_some_and(|sub| !sub.held(*id).is_empty());
    let holders: Vec<u64> = naive.consumers.keys().copied().filter(holds).collect();
    let holder = pick_by_share(&holders, share * 7).filter(|_| !share.is_multiple_of(8));
    let consumer = holder.copied().unwrap_or(anyone);
    let ranges = picks
        .iter()
        .flat_map(|pick| pick.ranges(naive, consumer))
        .collect();
    let mut reasons: Vec<String> = REASONS.map(str::to_owned).into();
    if let [Pick { reason: 4, .. }] = picks {
        reasons[3] = reasons[3].repeat(257);
    }
    Op::Settle(Settle {
        consumer,
        ranges,
        reasons,
    })
}

impl Pick {
    /// Retries all of a consumer's leases after a minimal delay.
    pub fn failing() -> Self {
        Pick {
            start: 0,
            count: 14,
            outcome: 2,
            delay_ms: 1,
            reason: 1,
            position_off: 0,
            token_off: 0,
            extent: Extent::Held,
        }
    }

    fn ranges(&self, naive: &Naive, consumer: u64) -> Vec<SettleRange> {
        let range = |position: u64, token: u64, count: u64| SettleRange {
            first_position: position + self.position_off,
            count: count as u32,
            first_token: (token + self.token_off / 2).saturating_sub(self.token_off % 2 * 3),
            outcome: self.outcome,
            delay_ms: self.delay_ms,
            reason: self.reason,
        };
        let lease = |row: &Row| match row.at {
            At::Leased {
                consumer: holder,
                token,
                ..
            } if holder == consumer => Some((row.position, token)),
            _ => None,
        };
        let sub = sub_of(naive, consumer);
        let held: Vec<(u64, u64)> = sub
            .iter()
            .flat_map(|sub| sub.open().filter_map(lease))
            .collect();
        let start = usize::from(self.start) * held.len() / 256;
        let (position, token) = held.get(start).copied().unwrap_or((1, 1));
        match self.extent {
            Extent::Range => vec![range(position, token, self.count)],
            Extent::Singly => (0..self.count)
                .map(|at| range(position + at, token + at, 1))
                .collect(),
            Extent::Held => {
                let some = held.into_iter().skip(start).take(self.count as usize);
                some.map(|(position, token)| range(position, token, 1))
                    .collect()
            }
        }
    }
}
