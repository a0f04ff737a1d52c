//! Generates random retention settings and tracks which retention cases were covered.

use proptest::prelude::*;
use quorate_machine::command::{OnFull, Op, Retain};
use quorate_machine::effect::Effect;
use quorate_machine::reply::{Outcome, Reply};
use quorate_model::naive::{At, Naive, Queue, Sub, Together};

use crate::Tally;
use crate::tally::add;

/// Generated retention settings. `None` keeps those of an existing queue, and gives a new one the
/// defaults.
pub type RetainChoice = Option<Retain>;

/// Generates retention limits that are low enough to evict messages.
fn retention_limits() -> impl Strategy<Value = Retain> {
    let none = Retain::default();
    prop_oneof![
        4 => (1u64..9).prop_map(move |count| Retain { count, ..none }),
        4 => (20u64..300).prop_map(move |bytes| Retain { bytes, ..none }),
        5 => (30u64..900).prop_map(move |for_ms| Retain { for_ms, ..none }),
        1 => (2u64..9, 30u64..300).prop_map(move |(count, bytes)| Retain { count, bytes, ..none }),
        2 => (2u64..9, 50u64..900).prop_map(move |(count, for_ms)| Retain { count, for_ms, ..none }),
        1 => (20u64..300, 50u64..900).prop_map(move |(bytes, for_ms)| Retain { bytes, for_ms, ..none }),
    ]
}

/// Retention settings for a new queue.
pub fn created() -> impl Strategy<Value = RetainChoice> {
    let latest = |retain: Retain| Retain {
        latest_per_key: true,
        ..retain
    };
    let one = prop_oneof![
        5 => retention_limits(),
        4 => Just(latest(Retain::default())),
        2 => retention_limits().prop_map(latest),
    ];
    let one = (one, any::<bool>()).prop_map(|(retain, until_done)| {
        Some(Retain {
            until_done,
            ..retain
        })
    });
    prop_oneof![5 => Just(None), 4 => one]
}

/// Retention settings for an update. Some are invalid, or try to change `latest_per_key`.
pub fn updated() -> impl Strategy<Value = RetainChoice> {
    let one = (
        retention_limits(),
        any::<bool>(),
        prop::bool::weighted(0.25),
    );
    let one = one.prop_map(|(retain, until_done, latest_per_key)| Retain {
        until_done,
        latest_per_key,
        ..retain
    });
    prop_oneof![
        6 => Just(None),
        2 => Just(Some(Retain::default())),
        1 => Just(Some(Retain { until_done: true, ..Retain::default() })),
        6 => one.prop_map(Some),
        1 => Just(Some(Retain { for_ms: u64::MAX, ..Retain::default() })),
    ]
}

/// The retention settings to put in a create command.
pub fn for_create(queue: Option<&Queue>, drawn: RetainChoice) -> Retain {
    drawn
        .or_else(|| queue.map(|queue| queue.settings.retain))
        .unwrap_or_default()
}

/// The retention settings to put in an update command.
pub fn for_update(queue: Option<&Queue>, drawn: RetainChoice) -> Retain {
    let Some(queue) = queue else {
        return drawn.unwrap_or_default();
    };
    let known = queue.settings.retain;
    match drawn {
        Some(retain) => {
            // If `latest_per_key` was generated as `true`, flip the queue's current value. The
            // state machine must reject that change.
            let differs = retain.latest_per_key;
            Retain {
                latest_per_key: known.latest_per_key != differs,
                ..retain
            }
        }
        None => known,
    }
}

/// A queue as it was before a command.
pub struct QueueBefore(Queue);

impl QueueBefore {
    pub fn of(queue: &Queue) -> Self {
        Self(queue.clone())
    }

    /// Counts the test coverage cases for retention that a command reached.
    pub fn count(
        &self,
        naive: &Naive,
        queue: &Queue,
        op: &Op,
        effects: &[Effect],
        tally: &mut Tally,
    ) {
        let before = &self.0;
        let retain = queue.settings.retain;
        let is_gone =
            |batch: &&Together| !queue.batches.iter().any(|other| other.first == batch.first);
        for batch in before
            .batches
            .iter()
            .filter(is_gone)
            .filter(|batch| !batch.is_past)
        {
            let after = queue.messages_from(batch.end);
            let bytes: usize = after.iter().map(|message| message.bytes.len()).sum();
            let is_tick = matches!(op, Op::Tick(_));
            let too_old = queue
                .too_old_ms(batch)
                .is_some_and(|time_ms| time_ms <= naive.now_ms);
            let is_publish = matches!(op, Op::Publish(_));
            add(tally, "left by age", (is_tick && too_old).into());
            let too_many = retain.count > 0 && after.len() as u64 >= retain.count;
            add(tally, "left by number", (is_publish && too_many).into());
            let too_much = retain.bytes > 0 && bytes as u64 >= retain.bytes;
            add(tally, "left by size", (is_publish && too_much).into());
            add(
                tally,
                "left by an update",
                matches!(op, Op::UpdateQueue(_)).into(),
            );
        }
        let are_new = before.messages.len()..queue.messages.len();
        let superseded = |queue: &Queue| {
            queue
                .positions()
                .filter(|position| queue.is_superseded(*position))
                .count() as u64
        };
        if retain.latest_per_key && !are_new.is_empty() {
            let case = if retain.until_done {
                "superseded, and to be done"
            } else {
                "superseded"
            };
            add(tally, case, superseded(queue) - superseded(before));
        }
        let drops_for_room = queue.settings.on_full() == OnFull::DropOldest
            || queue
                .subs
                .values()
                .any(|sub| sub.settings.on_lag() == OnFull::DropOldest);
        if !retain.until_done && !drops_for_room && dropped_count(queue) > dropped_count(before) {
            let is_of = |effect: &&Effect| matches!(effect, Effect::Revoked { lease, .. } if lease.queue == queue.id);
            let revoked = effects.iter().filter(is_of).count() as u64;
            add(
                tally,
                "dropped while leased",
                if matches!(op, Op::Publish(_)) {
                    revoked
                } else {
                    0
                },
            );
        }
    }

    /// Counts a seek back to a retained message that was already done.
    pub fn count_seek(&self, queue: &Queue, name: &str, answer: &Outcome, tally: &mut Tally) {
        let name = if name.is_empty() { "default" } else { name };
        let at = |queue: &Queue, position: u64| {
            let sub: Option<&Sub> = queue.subs.get(name);
            let row = sub.and_then(|sub| sub.find(position).cloned());
            row.map(|row| row.at)
        };
        if let Ok(Reply::Sought { position }) = answer {
            let replayed = at(&self.0, *position) == Some(At::Done)
                && at(queue, *position).is_some_and(|at| at != At::Done);
            add(tally, "replayed", replayed.into());
        }
    }
}

fn dropped_count(queue: &Queue) -> u64 {
    queue.subs.values().map(|sub| sub.counts.dropped).sum()
}

/// Counts the test coverage cases for retention that a queue's state shows after a Raft entry.
pub fn count_state(queue: &Queue, tally: &mut Tally) {
    let is_done = |position: u64| {
        queue
            .subs
            .values()
            .all(|sub| sub.row(position).at == At::Done)
    };
    for batch in &queue.batches {
        add(
            tally,
            "kept although done",
            (batch.first..batch.end).all(is_done).into(),
        );
        let is_open = (batch.first..batch.end).any(|position| !is_done(position));
        let retain = queue.settings.retain;
        let is_bounded = retain.count + retain.bytes + retain.for_ms > 0 || retain.latest_per_key;
        let is_beyond = is_bounded && !queue.is_within_bounds(batch);
        add(
            tally,
            "beyond the bounds and not done",
            (is_open && is_beyond).into(),
        );
        let superseded = (batch.first..batch.end)
            .filter(|position| queue.is_superseded(*position))
            .count();
        add(tally, "stored and not read", superseded as u64);
    }
}
