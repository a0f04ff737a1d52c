//! Tests of the status, progress and result of a message with an id, and of its cancellation.

use std::assert_matches;
use std::cell::Cell;

use quorate_machine::command::{
    Cancel, CreateQueue, CreateSub, DeleteSub, Op, Order, Outcome, Pause, Purge, Report,
    SettleLease, SettleRange, SubOptions, Transact,
};
use quorate_machine::message::Message;
use quorate_machine::read::{self, State, Status};
use quorate_machine::store::Read as _;
use quorate_machine::tables::{EventKind, Table};
use quorate_terms::failure;

use crate::batched_rows::Counting;
use crate::common::{BACKOFF_MS, Delivery, World, attach, range};
use crate::limits::{of_tenant, publish, set_options};

const KEEP_MS: u64 = 60_000;

fn with_id(id: impl ToString) -> Message {
    Message {
        id: id.to_string(),
        ..of_tenant('a')
    }
}

fn with_status_tracking() -> World {
    let mut world = World::with_queue(Order::None);
    world
        .run(set_options(
            "jobs",
            SubOptions {
                keep_status_ms: KEEP_MS,
                ..SubOptions::default()
            },
        ))
        .expect("valid");
    world
}

fn status(world: &World, id: &str) -> Option<Status> {
    read::status(&world.store, "default", ("jobs", ""), id).expect("the queue exists")
}

fn settle(queue: &str, range: SettleRange, report: Option<&'static str>) -> Transact {
    let settle = vec![SettleLease {
        queue: queue.into(),
        subscription: String::new(),
        range,
    }];
    let reports = Vec::from_iter(report.map(|value| Report {
        nth: 0,
        value: value.into(),
    }));
    Transact {
        settle,
        reports,
        ..Transact::default()
    }
}

fn cancel(queue: &str, id: &str) -> Op {
    let cancel = vec![Cancel {
        queue: queue.into(),
        id: id.into(),
        in_any_state: true,
        ..Cancel::default()
    }];
    Op::Transact(Transact {
        cancel,
        ..Transact::default()
    })
}

/// Sample commands for the golden files. They leave a row in each table that stores limits or
/// message statuses. Positions and tokens start at `first`.
pub fn sample_ops(first: u64) -> Vec<Op> {
    let options = SubOptions {
        keep_status_ms: KEEP_MS,
        rate: 5,
        rate_period_ms: 2000,
        burst: 3,
        max_concurrency: 2,
        limit_per: "tenant".into(),
    };
    let first = Delivery {
        consumer: 0,
        position: first,
        token: first,
        attempt: 1,
    };
    vec![
        Op::CreateQueue(CreateQueue {
            name: "limited".into(),
            ..CreateQueue::default()
        }),
        set_options("limited", options),
        publish("limited", (1..=5).map(with_id)),
        cancel("limited", "5"),
        attach("limited", 51, 9),
        Op::Pause(Pause {
            queue: "limited".into(),
            paused: true,
            ..Pause::default()
        }),
        Op::Transact(settle(
            "limited",
            range(first, 1, Outcome::Ack),
            Some("paid"),
        )),
    ]
}

#[test]
fn message_status_tracks_progress_and_result_and_then_expires() {
    let mut world = with_status_tracking();
    assert_eq!(status(&world, "1042"), None);
    world
        .run(publish("jobs", [with_id(1042)]))
        .expect("it has room");
    assert_eq!(
        status(&world, "1042").map(|found| found.message.state),
        Some(State::Ready)
    );
    world.attach(1, 1);
    let failed = SettleRange {
        reason: 1,
        ..range(world.deliveries()[0], 1, Outcome::Retry)
    };
    let reasons = vec![failure::join("Timeout: bank", "at charge")];
    world
        .run(Op::Transact(Transact {
            reasons,
            ..settle("jobs", failed, None)
        }))
        .expect("it is held");
    world.advance(BACKOFF_MS).tick();
    let held = world.deliveries()[0];
    world
        .run(Op::Transact(settle(
            "jobs",
            range(held, 1, Outcome::Extend),
            Some("half"),
        )))
        .expect("it is held");
    let running = status(&world, "1042").expect("it is known");
    assert_eq!(
        (running.message.state, &running.progress[..]),
        (State::Leased, &b"half"[..])
    );
    world
        .run(Op::Transact(settle(
            "jobs",
            range(held, 1, Outcome::Ack),
            Some("paid"),
        )))
        .expect("it is held");
    world.advance(KEEP_MS - 1).tick();
    let Status {
        message, finished, ..
    } = status(&world, "1042").expect("it is kept");
    assert_eq!(
        (message.attempt, &*message.failures[0].reason),
        (2, "Timeout: bank")
    );
    assert_eq!(message.failures[0].stack, "at charge");
    assert_eq!(
        finished.map(|it| (it.outcome, it.result)),
        Some((EventKind::Acknowledged, "paid".into()))
    );
    world.advance(1).tick();
    assert_eq!(status(&world, "1042"), None);
}

#[test]
fn cancelling_a_leased_message_revokes_its_lease_and_refuses_its_result() {
    let mut world = with_status_tracking();
    world
        .run(publish("jobs", [with_id(1)]))
        .expect("it has room");
    world.attach(1, 1);
    let held = world.deliveries()[0];
    world.run(cancel("jobs", "1")).expect("it is unfinished");
    assert_eq!(world.revoked(), [held]);
    assert!(
        world
            .run(Op::Transact(settle(
                "jobs",
                range(held, 1, Outcome::Ack),
                Some("paid")
            )))
            .is_err()
    );
    let finished = status(&world, "1")
        .and_then(|found| found.finished)
        .expect("it is kept");
    assert_eq!(
        (finished.outcome, finished.result.len()),
        (EventKind::Cancelled, 0)
    );
    assert!(world.run(cancel("jobs", "1")).is_err(), "it has finished");
}

/// A state that retains the status of the acknowledged message `1`.
fn with_finished_message() -> World {
    let mut world = with_status_tracking();
    world
        .run(publish("jobs", [with_id(1)]))
        .expect("it has room");
    let session = world.attach(1, 1);
    world.settle_one(world.deliveries()[0], Outcome::Ack);
    world.detach(&session).expect("it is attached");
    assert!(status(&world, "1").is_some());
    world
}

#[test]
fn status_of_a_reused_message_id_never_shows_the_earlier_outcome() {
    let mut world = with_finished_message();
    world
        .run(publish("jobs", [with_id(1)]))
        .expect("it has room");
    world
        .run(Op::Purge(Purge {
            name: "jobs".into(),
            ..Purge::default()
        }))
        .expect("it exists");
    assert_eq!(status(&world, "1"), None);
}

#[test]
fn message_statuses_are_deleted_when_tracking_is_disabled_or_the_subscription_is_deleted() {
    let delete = Op::DeleteSub(DeleteSub {
        queue: "jobs".into(),
        name: "default".into(),
        ..DeleteSub::default()
    });
    for op in [set_options("jobs", SubOptions::default()), delete] {
        let mut world = with_finished_message();
        world
            .run(Op::CreateSub(CreateSub {
                queue: "jobs".into(),
                name: "other".into(),
                ..CreateSub::default()
            }))
            .expect("valid");
        world.run(op).expect("it exists");
        world.tick();
        let table = Table::Status as u8;
        assert_eq!(
            world
                .store
                .first(&[table], &[table + 1])
                .expect("memory works"),
            None
        );
    }
}

/// The number of rows read to look up the status of a finished, a leased and a ready message.
fn rows_of_lookups(messages: u64) -> Vec<u64> {
    let mut world = World {
        unchecked: true,
        ..with_status_tracking()
    };
    for first in (0..messages).step_by(1000) {
        world
            .run(publish(
                "jobs",
                (first..messages.min(first + 1000)).map(with_id),
            ))
            .expect("it has room");
    }
    world.attach(1, 1);
    world.settle_one(world.deliveries()[0], Outcome::Ack);
    Vec::from_iter([0, 1, messages - 1].map(|id| {
        let counting = Counting(&mut world.store, Cell::new(0));
        assert_matches!(
            read::status(&counting, "default", ("jobs", ""), &id.to_string()),
            Ok(Some(_))
        );
        counting.1.get()
    }))
}

#[test]
fn status_lookup_cost_is_the_same_for_ten_and_for_thousands_of_messages() {
    assert_eq!(rows_of_lookups(20_000), rows_of_lookups(10));
}

#[test]
#[ignore = "full tier: slow"]
fn status_lookup_cost_is_the_same_for_ten_and_for_a_million_messages() {
    assert_eq!(rows_of_lookups(1_000_000), rows_of_lookups(10));
}
