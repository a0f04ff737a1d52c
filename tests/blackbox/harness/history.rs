//! Records what clients observed and checks it against the guarantees.
//!
//! Publishers send numbered orders, each under its own key. Workers acknowledge an order and
//! publish it to a second queue in one transaction. A reader polls the last position.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// A publisher's id and its sequence number.
pub type Order = (u8, u64);

/// The outcome of a publish.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    At(u64),
    Refused,
    Unknown,
}

/// A delivery to a worker.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    pub order: Order,
    pub position: u64,
    pub token: u64,
    /// Whether the worker's transaction was confirmed.
    pub is_settled: bool,
}

/// Everything that the clients observed. Times are relative to the start of the load.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub publishes: Vec<(Range<Duration>, Order, Outcome)>,
    pub reads: Vec<(Range<Duration>, u64)>,
    pub leases: Vec<Lease>,
    /// The final contents of the first queue, from position 1.
    pub stored: Vec<(u64, Order)>,
    /// The final contents of the second queue.
    pub done: Vec<Order>,
}

macro_rules! ensure {
    ($holds:expr, $($otherwise:tt)+) => {
        match $holds {
            true => {}
            false => return Err(format!($($otherwise)+)),
        }
    };
}

impl History {
    /// The publishes that have a receipt, with their positions.
    pub fn receipts(&self) -> impl DoubleEndedIterator<Item = (&Range<Duration>, u64)> {
        self.publishes
            .iter()
            .filter_map(|(time, _, outcome)| match outcome {
                Outcome::At(position) => Some((time, *position)),
                Outcome::Refused | Outcome::Unknown => None,
            })
    }

    /// Checks the history and returns the first violated guarantee as an error.
    pub fn check(&self) -> Result<(), String> {
        let is_settled = self.leases.iter().any(|lease| lease.is_settled);
        ensure!(
            self.receipts().count() > 0 && !self.reads.is_empty() && is_settled,
            "nothing to judge"
        );
        self.check_stored_once()?;
        self.check_linearizable()?;
        self.check_single_holder()?;
        let mut by_key = [
            self.stored.iter().map(|(_, order)| *order).collect(),
            self.done.clone(),
        ];
        by_key
            .iter_mut()
            .for_each(|orders| orders.sort_by_key(|(key, _)| *key));
        let [stored, done] = by_key;
        let first = stored
            .iter()
            .zip(&done)
            .find(|(stored, done)| stored != done);
        ensure!(
            stored == done,
            "not done once and in the order of its key: {first:?}"
        );
        Ok(())
    }

    fn check_stored_once(&self) -> Result<(), String> {
        let mut positions = BTreeMap::new();
        for ((position, order), expected) in self.stored.iter().zip(1..) {
            ensure!(*position == expected, "a gap at {expected}");
            ensure!(
                positions.insert(order, *position).is_none(),
                "stored twice: {order:?}"
            );
        }
        for (_, order, outcome) in &self.publishes {
            let found = positions
                .remove(order)
                .map_or(Outcome::Refused, Outcome::At);
            ensure!(
                [found, Outcome::Unknown].contains(outcome),
                "answered {outcome:?}, but {found:?}: {order:?}"
            );
        }
        ensure!(positions.is_empty(), "never sent: {positions:?}");
        Ok(())
    }

    /// Checks that the history is linearizable. Calls are sorted by queue position, with each read
    /// placed after the last publish that it saw. That order must agree with real time: a later
    /// call must not have ended before an earlier call began.
    fn check_linearizable(&self) -> Result<(), String> {
        let reads = self
            .reads
            .iter()
            .map(|(time, position)| ((*position, true), time));
        let mut calls: Vec<_> = self
            .receipts()
            .map(|(time, at)| ((at, false), time))
            .chain(reads)
            .collect();
        calls.sort_by_key(|(place, time)| (*place, time.start));
        let mut begun = Duration::ZERO;
        for ((position, _), time) in calls {
            ensure!(
                time.end >= begun && position <= self.stored.len() as u64,
                "against real time: {position}"
            );
            begun = begun.max(time.start);
        }
        Ok(())
    }

    fn check_single_holder(&self) -> Result<(), String> {
        let mut latest = BTreeMap::new();
        let mut positions = BTreeMap::new();
        let mut settled = BTreeSet::new();
        for Lease {
            order,
            position,
            token,
            ..
        } in self.leases.iter().copied()
        {
            let stored = self.stored.get(position as usize - 1);
            ensure!(
                stored == Some(&(position, order)),
                "delivered, but not stored: {order:?}"
            );
            ensure!(
                *positions.entry(token).or_insert(position) == position,
                "token {token} given twice"
            );
            latest
                .entry(position)
                .and_modify(|latest| *latest = token.max(*latest))
                .or_insert(token);
        }
        for Lease {
            position, token, ..
        } in self.leases.iter().filter(|lease| lease.is_settled)
        {
            ensure!(settled.insert(position), "settled twice: {position}");
            ensure!(
                latest[position] == *token,
                "settled by a former holder: {position}"
            );
        }
        Ok(())
    }
}

#[test]
fn history_checker_detects_each_kind_of_guarantee_violation() {
    let at = |second| Duration::from_secs(second)..Duration::from_millis(second * 1000 + 1);
    let good = History {
        publishes: (1..=2)
            .map(|n| (at(2 * n), (0, n), Outcome::At(n)))
            .collect(),
        reads: vec![(at(3), 1)],
        leases: (1..=2)
            .map(|n| Lease {
                order: (0, n),
                position: n,
                token: n,
                is_settled: true,
            })
            .collect(),
        stored: vec![(1, (0, 1)), (2, (0, 2))],
        done: vec![(0, 1), (0, 2)],
    };
    assert_eq!(good.check(), Ok(()));
    let finds = |what: &str, change: fn(&mut History)| {
        let mut bad = good.clone();
        change(&mut bad);
        assert!(
            bad.check().is_err_and(|found| found.contains(what)),
            "{what}: {:?}",
            bad.check()
        );
    };
    finds("nothing", |bad| bad.leases.clear());
    finds("a gap", |bad| bad.stored[1].0 = 3);
    finds("stored twice", |bad| bad.stored.push((3, (0, 2))));
    finds("answered At", |bad| bad.stored.truncate(1));
    finds("answered Refused", |bad| {
        bad.publishes[1].2 = Outcome::Refused
    });
    finds("never sent", |bad| bad.stored.push((3, (0, 3))));
    finds("real time", |bad| bad.reads[0].1 = 0);
    finds("real time", |bad| bad.reads[0].1 = 2);
    finds("not stored", |bad| bad.leases[0].order = (1, 1));
    finds("given twice", |bad| bad.leases[1].token = 1);
    finds("settled twice", |bad| bad.leases.push(bad.leases[0]));
    finds("former holder", |bad| {
        bad.leases.push(Lease {
            token: 9,
            is_settled: false,
            ..bad.leases[0]
        })
    });
    finds("not done once", |bad| bad.done.reverse());
    finds("not done once", |bad| bad.done.truncate(1));
}
