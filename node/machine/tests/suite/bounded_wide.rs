//! Tests the work limit per entry at maximum fan-out of subscriptions, consumers, queues per
//! transaction and superseded messages (guarantee P12). Later ticks must finish the deferred work.
//!
//! For timings, run
//! `cargo test --release -p quorate-machine --test machine bounded_wide -- --ignored --nocapture`.

use std::assert_matches;
use std::time::Duration;

use crate::bounded_wide_cases::{
    Traced, Worlds, attach, catch_up, keyed, messages, new_world, publish, queue, settle,
};
use crate::common::{Clock, World, untimed};
use quorate_machine::command::{
    CreateSub, DeleteQueue, Op, Outcome, Purge, QueueSettings, Settings, Start, StartKind, Tick,
};
use quorate_machine::limits::PURGE_HELD_MAX;
use quorate_machine::read;
use quorate_machine::reply::{Refusal, Reply};

/// The number of ticks to check after each case.
const TICKS: usize = 30;
/// The number of ticks after each case that are always timed. Later ones are timed only if they
/// touch at least `MANY_ROWS` rows.
const TICKS_TIMED: usize = 4;
const MANY_ROWS: u64 = 10_500;

/// The most rows that message tracing adds to an entry.
const TRACE_ROWS: u64 = 500;

/// Applies each worst case to a copy of its state, followed by the ticks that it causes. Calls
/// `each` for every Raft entry, with the case's name, whether the entry is a tick, and the entry's
/// row count, row limit and duration.
fn apply_all(
    worlds: &Worlds,
    clock: Clock,
    mut each: impl FnMut(&str, bool, u64, u64, Option<Duration>),
) {
    for (name, from, op, rows_max) in worlds.cases() {
        let mut world = from.fork();
        let (outcome, time) = world.run_timed(op, clock, 0);
        each(name, false, world.rows(), rows_max, time);
        if let Err(refusal) = outcome {
            println!("    {refusal}");
        }
        for tick in 0..TICKS {
            let rows_min = if tick < TICKS_TIMED { 0 } else { MANY_ROWS };
            if !world.is_due() {
                break;
            }
            let (outcome, time) = world.run_timed(Op::Tick(Tick {}), clock, rows_min);
            assert_eq!(outcome, Ok(Reply::Done), "{name}");
            each(name, true, world.rows(), rows_max, time);
        }
    }
}

#[test]
fn log_entries_stay_within_the_row_access_limit_at_maximum_fan_out() {
    let mut too_many = Vec::new();
    apply_all(
        &Worlds::new(Traced(true)),
        untimed,
        |name, is_tick, rows, rows_max, _| {
            let what = format!(
                "{name}{}: {rows} rows",
                if is_tick { ", a tick" } else { "" }
            );
            println!("{what}");
            if rows > rows_max + TRACE_ROWS {
                too_many.push(what);
            }
        },
    );
    assert!(too_many.is_empty(), "{too_many:?}");
}

/// Prints timings for the docs. The asserted time limit holds only for a release build.
#[test]
#[ignore = "a measurement, of a release build"]
fn how_long_entries_take_at_maximum_fan_out() {
    for traced in [Traced(false), Traced(true)] {
        let mut longest = Duration::ZERO;
        apply_all(
            &Worlds::new(traced),
            crate::common::on_disk::time,
            |name, is_tick, rows, _, time| {
                let Some(time) = time else { return };
                if !is_tick || time > Duration::from_millis(8) {
                    println!(
                        "{name}{}: {rows} rows in {time:?}",
                        if is_tick { ", a tick" } else { "" }
                    );
                }
                longest = longest.max(time);
            },
        );
        println!(
            "the longest entry {longest:?}, {} a trace",
            if traced.0 { "with" } else { "without" }
        );
        assert!(longest < Duration::from_millis(20), "{longest:?}");
    }
}

#[test]
fn purge_is_rejected_while_too_many_messages_are_leased() {
    let mut world = new_world(keyed(1), QueueSettings::default());
    world
        .run(publish(messages(0, 4096, u64::MAX)))
        .expect("there is room");
    catch_up(&mut world);
    world
        .run(attach(1, "", PURGE_HELD_MAX as u32 + 1))
        .expect("there is room");
    catch_up(&mut world); // leasing them takes several entries
    let purge = || {
        Op::Purge(Purge {
            name: queue(),
            ..Purge::default()
        })
    };
    let refused = world.run(purge()).expect_err("too much is held");
    assert_matches!(
        refused,
        Refusal::LimitReached {
            limit: PURGE_HELD_MAX,
            ..
        },
        "{refused}"
    );
    let Op::Settle(mut settle) = settle(&world, 1, Outcome::Ack) else {
        unreachable!()
    };
    settle.ranges.truncate(1);
    world
        .run(Op::Credit(quorate_machine::command::Credit {
            consumer: 1,
            generation: 1,
            credit: 0,
            away: 0,
        }))
        .expect("it is attached");
    world.run(Op::Settle(settle)).expect("it holds it");
    let (outcome, _) = world.run_timed(purge(), untimed, 0);
    assert_eq!(outcome, Ok(Reply::Done));
    println!("a purge with as many as go along: {} rows", world.rows());
    assert!(world.rows() < 30_000, "{} rows", world.rows());
    let held = read::held(&world.store, 1).expect("it is attached");
    assert_eq!(
        held.leases
            .iter()
            .map(|lease| u64::from(lease.count))
            .sum::<u64>(),
        PURGE_HELD_MAX
    );
}

/// A queue with subscriptions that need many ticks to examine its messages.
fn with_unscanned_backlog(names: [&str; 3]) -> World {
    let mut world = new_world(Settings::default(), QueueSettings::default());
    for from in (0..20_000).step_by(1000) {
        world
            .run(publish(messages(from, 1000, 20_000)))
            .expect("it is published");
    }
    for name in names {
        let start = Start {
            kind: StartKind::Earliest.into(),
            at: 0,
        };
        let create = CreateSub {
            queue: queue(),
            name: name.into(),
            settings: keyed(1),
            start,
            ..CreateSub::default()
        };
        world.run(Op::CreateSub(create)).expect("the name is free");
    }
    world
}

/// Deleting a queue must delete the rows that track its subscriptions' pending scans. Otherwise
/// those rows would accumulate, and one tick would have to visit them all.
#[test]
fn deleting_a_queue_removes_subscriptions_that_are_still_scanning_its_backlog() {
    let mut world = with_unscanned_backlog(["first", "second", "third"]);
    world
        .run(Op::DeleteQueue(DeleteQueue {
            name: queue(),
            ..DeleteQueue::default()
        }))
        .expect("it exists");
    quorate_machine::check::check(&world.store).expect("the state is sound");
}

/// One subscription's large backlog must not starve the scan of another.
#[test]
fn subscriptions_scanning_a_backlog_do_not_starve_each_other() {
    let names = ["first", "second", "third"];
    let mut world = with_unscanned_backlog(names);
    let unseen = |world: &World| {
        names.map(|name| {
            read::stat(&world.store, "", "jobs", name)
                .expect("it is there")
                .unseen
        })
    };
    for _round in 0..3 {
        let before = unseen(&world);
        for _ in names {
            world.run(Op::Tick(Tick {})).expect("a tick is carried out");
        }
        let after = unseen(&world);
        assert!(
            before
                .iter()
                .zip(&after)
                .all(|(before, after)| after < before),
            "{before:?} to {after:?}"
        );
    }
}
