//! Runs batches against a table in memory, with random failures.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::outbox::row::RowId;

#[derive(Clone, Copy)]
struct Stored {
    key: u8,
    list: List,
}

#[derive(Default)]
struct Table {
    rows: BTreeMap<i64, Stored>,
    published: Vec<(u8, i64)>,
}

impl Table {
    fn held_lists(&self) -> Vec<List> {
        let all = self.rows.values().map(|row| row.list);
        Vec::from_iter(std::collections::BTreeSet::from_iter(
            all.filter(|it| *it != FRESH),
        ))
    }

    /// Relays the rows of `lists` as one batch. `draw` picks each outcome; 0 means success.
    fn relay(&mut self, lists: &[List], mut draw: impl FnMut() -> u8) {
        let wanted = self
            .rows
            .iter()
            .filter(|(_, row)| lists.contains(&row.list));
        let rows = wanted.take(12).map(|(serial, stored)| {
            let mut row = Row {
                id: RowId {
                    serial: *serial,
                    created_at: 0.0,
                },
                list: stored.list,
                queue: "q".into(),
                key: stored.key.to_string(),
                priority: if draw() == 1 { -1 } else { 0 },
                attempts: (stored.list != FRESH && draw() == 1).into(),
                ..Row::default()
            };
            let part = row.take_part();
            (row, part)
        });
        let existing = self.held_lists().into_iter().collect();
        let mut batch = Batch::new(rows.collect(), existing, 8);
        let is_limited = draw() == 1;
        if is_limited {
            batch.conserve_rate_quota(2);
        }
        while !is_limited || draw() != 1 {
            let rows = batch.take_next_rows();
            match (&rows[..], draw()) {
                ([], _) => break,
                ([(row, _)], 2) => batch.hold_failed_row(row, Scope::Queue, String::new()),
                ([(row, _)], 3) => batch.hold_failed_row(row, Scope::Row, String::new()),
                ([(row, _)], 4) => batch.hold_failed_and_alike(row, Scope::Key, "", |other| {
                    (other.key == "0") == (row.key == "0")
                }),
                ([_, _, ..], 2..) => batch.requeue_and_halve(rows),
                _ => {
                    for (row, _) in rows {
                        let stored = self.rows.remove(&row.id.serial).unwrap();
                        self.published.push((stored.key, row.id.serial));
                    }
                    batch.double_size();
                }
            }
        }
        for hold in batch.holds {
            self.rows.get_mut(&hold.serial).unwrap().list = hold.list;
        }
    }
}

#[test]
fn saving_quota_retries_a_failed_row_alone() {
    let rows = [0, 0, 3, 0, 0]
        .into_iter()
        .enumerate()
        .map(|(nth, attempts)| {
            let mut row = Row {
                queue: nth.to_string(),
                attempts,
                ..Row::default()
            };
            let part = row.take_part();
            (row, part)
        });
    let mut batch = Batch::new(rows.collect(), HashSet::new(), 8);
    batch.conserve_rate_quota(8);
    assert_eq!([(); 4].map(|()| batch.take_next_rows().len()), [2, 1, 2, 0]);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_row_is_published_once_in_the_order_of_its_key(
        rounds in prop::collection::vec((prop::collection::vec(0..3u8, 0..6), any::<u8>()), 1..30),
        draws in prop::collection::vec(0..5u8, 600),
    ) {
        let mut table = Table::default();
        let mut inserted = Vec::new();
        let mut draws = draws.into_iter();
        for (keys, due) in rounds {
            for key in keys {
                let serial = inserted.len() as i64;
                table.rows.insert(serial, Stored { key, list: FRESH });
                inserted.push((key, serial));
            }
            table.relay(&[FRESH], || draws.next().unwrap_or(0));
            let lists = table.held_lists().into_iter().enumerate();
            let due = lists.filter(|(nth, _)| due >> nth & 1 == 1).map(|(_, list)| list);
            table.relay(&Vec::from_iter(due), || draws.next().unwrap_or(0));
        }
        for _ in 0..inserted.len() {
            table.relay(&[FRESH], || 0);
            table.relay(&table.held_lists(), || 0);
        }
        table.published.sort_by_key(|(key, _)| *key);
        inserted.sort_unstable();
        prop_assert_eq!(table.published, inserted);
    }
}
